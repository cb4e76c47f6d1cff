//! Logout races through axum and `SessionManagerLayer`, on three instances that replicate over TCP.

use axum::Router;
use axum::body::Body;
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{Request, StatusCode};
use axum::response::Response;
use axum::routing::get;
use devts::{NodeHandle, Result};
use devts_nodes::Kv;
use devts_nodes::sessions::SessionStore;
use futures_util::future::{join_all, join3};
use std::time::Duration;
use tower_service::Service;
use tower_sessions::{Session, SessionManagerLayer};

const BROWSERS: usize = 20;
const RACES_PER_BROWSER: usize = 50;

async fn log_in(session: Session) {
    session.insert("user", "Ada").await.unwrap();
}

async fn log_out(session: Session) {
    session.flush().await.unwrap();
}

async fn read(session: Session) -> StatusCode {
    match session.get::<String>("user").await.unwrap() {
        Some(_) => StatusCode::OK,
        None => StatusCode::UNAUTHORIZED,
    }
}

async fn change(session: Session) -> StatusCode {
    let status = read(session.clone()).await;
    if status == StatusCode::OK {
        session.insert("cart", 1).await.unwrap();
    }
    status
}

fn app(node: &NodeHandle<Kv>) -> Router {
    let sessions = SessionManagerLayer::new(SessionStore::new(node.clone().into())).with_always_save(true);
    Router::new()
        .route("/login", get(log_in))
        .route("/logout", get(log_out))
        .route("/read", get(read))
        .route("/change", get(change))
        .layer(sessions)
}

async fn call(app: &Router, path: &str, cookie: &str) -> Response {
    let request = Request::get(path).header(COOKIE, cookie).body(Body::empty()).unwrap();
    let response = app.clone().call(request).await.unwrap();
    assert!(!response.status().is_server_error(), "{path} failed");
    response
}

/// Logs in, and then logs out on one instance while the other two serve requests for the session. Returns
/// whether the changing request was still logged in when it started.
async fn race(apps: &[Router], first: usize) -> bool {
    let app = |offset: usize| &apps[(first + offset) % 3];
    let login = call(app(0), "/login", "").await;
    let cookie = login.headers()[SET_COOKIE].to_str().unwrap().split(';').next().unwrap();
    assert_eq!(call(app(1), "/read", cookie).await.status(), StatusCode::OK, "the login is not visible");
    let (_, changed, _) = join3(
        call(app(0), "/logout", cookie),
        call(app(1), "/change", cookie),
        call(app(2), "/read", cookie),
    )
    .await;
    for app in apps {
        let status = call(app, "/read", cookie).await.status();
        assert_eq!(status, StatusCode::UNAUTHORIZED, "a logout was undone");
    }
    changed.status() == StatusCode::OK
}

#[test]
#[ignore = "slow"]
fn no_logout_is_undone_in_a_thousand_races() -> Result {
    devts::block_on(async {
        let mut nodes = vec![devts::join((), Kv::default()).await?];
        for _ in 0..2 {
            nodes.push(devts::join(nodes[0].address(), Kv::default()).must_join().await?);
        }
        while nodes.iter().any(|node| node.view().iter().filter(|member| member.ready).count() < 3) {
            nodes[0].sleep(Duration::from_millis(5)).await;
        }
        let apps: Vec<Router> = nodes.iter().map(app).collect();
        let browse = async |_| {
            let mut overlaps = 0;
            for round in 0..RACES_PER_BROWSER {
                overlaps += usize::from(race(&apps, round).await);
            }
            overlaps
        };
        let overlaps: usize = join_all((0..BROWSERS).map(browse)).await.into_iter().sum();
        assert!(overlaps > 0, "no change overlapped with a logout");
        for node in &nodes {
            assert_eq!(node.with(|kv, _| kv.store().scan("").count()).await?, 0);
        }
        for node in nodes {
            node.stop().await?;
        }
        Ok(())
    })
}
