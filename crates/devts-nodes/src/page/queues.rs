//! The section about job queues: their depth, age and failures, and their dead letters.

use super::{HttpError, Page, guard, request, unavailable};
use crate::queue::{DeadJob, JobId, QueueStats, QueuesHandle, Selection};
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use axum::middleware::from_fn;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use serde::Serialize;

const HTML: &str = include_str!("queues.html");

impl Page {
    /// Also shows the [job queues](crate::queue), and lets visitors retry and delete dead letters.
    ///
    /// Visitors see the errors of dead letters, but not the contents of any job.
    ///
    /// ```no_run
    /// # fn example(queues: devts_nodes::queue::QueuesHandle) {
    /// let page = devts_nodes::page::Page::new(queues.store().node()).queues(queues.clone());
    /// let application: axum::Router = axum::Router::new().nest_service("/cluster", page.router());
    /// # }
    /// ```
    pub fn queues(mut self, queues: QueuesHandle) -> Page {
        self.queues = Some(queues);
        self
    }

    fn shown_queues(&self) -> Result<&QueuesHandle, HttpError> {
        self.queues
            .as_ref()
            .ok_or_else(|| HttpError(StatusCode::NOT_FOUND, "this page shows no queues".into()))
    }
}

/// Returns the markup of the section, with its style and script.
pub(super) fn section(page: &Page) -> &'static str {
    if page.queues.is_some() { HTML } else { "" }
}

/// Returns the routes of the section. The caller adds the check of the token.
pub(super) fn routes() -> Router<Page> {
    Router::new()
        .route("/page/queues/dead/{job}/retry", post(retry))
        .route("/page/queues/dead/{job}", delete(remove))
        .layer(from_fn(guard::same_site))
        .route("/page/queues", get(list))
        .route("/page/queues/dead", get(dead))
}

/// A dead letter without its payload. The id is a string, because it can exceed the integers of JavaScript.
#[derive(Serialize)]
struct DeadRow {
    id: String,
    died_millis: u64,
    attempts: u32,
    error: String,
}

async fn list(State(page): State<Page>) -> Result<Json<Vec<QueueStats>>, HttpError> {
    Ok(Json(page.shown_queues()?.stats().await.map_err(unavailable)?))
}

async fn dead(State(page): State<Page>, address: Uri) -> Result<Json<Vec<DeadRow>>, HttpError> {
    let jobs = page.shown_queues()?.dead_jobs(&queue(&address)?, None).await.map_err(unavailable)?;
    let row = |DeadJob { id, died, attempts, error, .. }| DeadRow {
        id: id.to_string(),
        died_millis: died.as_millis() as u64,
        attempts,
        error,
    };
    Ok(Json(jobs.into_iter().map(row).collect()))
}

async fn retry(
    State(page): State<Page>,
    Path(job): Path<String>,
    address: Uri,
) -> Result<Json<u64>, HttpError> {
    let count = page.shown_queues()?.retry_dead(&queue(&address)?, selection(&job)?).await;
    Ok(Json(count.map_err(unavailable)?))
}

async fn remove(
    State(page): State<Page>,
    Path(job): Path<String>,
    address: Uri,
) -> Result<Json<u64>, HttpError> {
    let count = page.shown_queues()?.delete_dead(&queue(&address)?, selection(&job)?).await;
    Ok(Json(count.map_err(unavailable)?))
}

/// The name is a query parameter, because browsers normalize `.` and `..` in a path.
fn queue(address: &Uri) -> Result<String, HttpError> {
    let name = request::parameter(address, "queue").and_then(|name| String::from_utf8(name).ok());
    name.ok_or_else(|| {
        HttpError(StatusCode::BAD_REQUEST, "the parameter `queue` is missing or not UTF-8".into())
    })
}

fn selection(job: &str) -> Result<Selection, HttpError> {
    match job.parse::<JobId>() {
        Ok(id) => Ok(id.into()),
        Err(_) if job == "all" => Ok(Selection::All),
        Err(_) => Err(HttpError(StatusCode::BAD_REQUEST, format!("{job:?} is neither a job id nor `all`"))),
    }
}

#[cfg(test)]
mod tests {
    use super::Page;
    use crate::queue::{Queues, QueuesHandle};
    use axum::Router;
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use devts_store::Store;
    use std::time::Duration;

    /// Calls the router without a socket, and returns the status and the body.
    async fn call(router: &Router, method: &str, address: &str, site: &str) -> (u16, String) {
        let request = Request::builder().method(method).uri(address).header("sec-fetch-site", site);
        let response =
            tower_service::Service::call(&mut router.clone(), request.body(Body::empty()).unwrap());
        let response = response.await.unwrap();
        let status = response.status().as_u16();
        (status, String::from_utf8(to_bytes(response.into_body(), usize::MAX).await.unwrap().into()).unwrap())
    }

    #[test]
    fn dead_letters_change_only_with_the_token_and_from_the_same_site() {
        devts::sim::block_on(1, async |runtime| {
            let store = Store::on(runtime.disk("store".as_ref()).unwrap()).machine::<Queues>();
            let node = devts::join((), store).expect(1).runtime(runtime).await.unwrap();
            let queues = QueuesHandle::from(node.clone());
            let queue = queues.queue::<String>("a/b").max_attempts(1);
            let workers = queue.workers(1, async |_| Err::<(), _>("refused"));
            let id = queue.push("secret".into()).await.unwrap().id;
            queue.push("secret".into()).await.unwrap();
            node.sleep(Duration::from_secs(1)).await;
            workers.stop().await;
            let router = Page::new(&node).queues(queues).token("t").router();
            let own = async |method, address: &str| call(&router, method, address, "same-origin").await;

            assert!(own("GET", "/?token=t").await.1.contains("id=\"queues\""));
            let (_, list) = own("GET", "/page/queues?token=t").await;
            assert!(list.contains("\"dead\":2") && list.contains("\"running_age\":{\"secs\":0"), "{list}");
            let (_, dead) = own("GET", "/page/queues/dead?queue=a%2Fb&token=t").await;
            assert!(dead.contains("refused") && !dead.contains("payload"), "{dead}");
            assert_eq!(own("GET", "/page/queues").await.0, 403);
            let retry = format!("/page/queues/dead/{id}/retry?queue=a%2Fb");
            for (method, address) in [("POST", &*retry), ("DELETE", "/page/queues/dead/all?queue=a%2Fb")] {
                assert_eq!(own(method, address).await.0, 403);
                let address = format!("{address}&token=t");
                assert_eq!(call(&router, method, &address, "cross-site").await.0, 403);
                assert_eq!(own(method, &address).await, (200, "1".into()));
            }
            assert_eq!(own("DELETE", "/page/queues/dead/x?queue=a&token=t").await.0, 400);
            let stats = queue.stats().await.unwrap();
            assert_eq!((stats.ready, stats.dead), (1, 0));
        });
    }
}
