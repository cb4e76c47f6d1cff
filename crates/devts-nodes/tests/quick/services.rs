//! Tests the handlers of a small axum application on `Services`, as its author would: on tokio with a
//! temporary process, and in the simulator.
//!
//! The manual tells users to copy this file, so it must use no fixtures.

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{Request, StatusCode};
use axum::routing::post;
use devts::sim::{Run, Shared, Sim, seeds};
use devts::{FeedItem, Node, Process, Result};
use devts_nodes::Services;
use devts_nodes::sessions::SessionStore;
use std::collections::BTreeSet;
use std::time::Duration;
use tower_service::Service;
use tower_sessions::{Session, SessionManagerLayer};

const SECOND: Duration = Duration::from_secs(1);
const LOGINS_PER_HOUR: u32 = 2;

// ---- the application ----

fn app(services: &Services, sessions: SessionStore) -> Router {
    Router::new()
        .route("/login", post(log_in))
        .route("/order", post(order))
        .layer(SessionManagerLayer::new(sessions))
        .with_state(services.clone())
}

async fn log_in(State(services): State<Services>, session: Session, user: String) -> StatusCode {
    match services.rate_limiter("login", LOGINS_PER_HOUR, 3600 * SECOND).check(&user).await {
        Ok(decision) if decision.is_allowed() => status(session.insert("user", user).await),
        Ok(_) => StatusCode::TOO_MANY_REQUESTS,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

async fn order(State(services): State<Services>, session: Session, item: String) -> StatusCode {
    match session.get::<String>("user").await {
        Ok(Some(user)) => status(services.queue("receipts").push(format!("{item} for {user}")).await),
        Ok(None) => StatusCode::UNAUTHORIZED,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn status<T, E>(result: std::result::Result<T, E>) -> StatusCode {
    if result.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// A client that keeps its session cookie.
#[derive(Default)]
struct Client {
    cookie: String,
}

impl Client {
    async fn post(&mut self, mut app: Router, path: &str, body: &str) -> StatusCode {
        let request = Request::post(path).header(COOKIE, &self.cookie).body(Body::from(body.to_owned()));
        let response = app.call(request.unwrap()).await.unwrap();
        if let Some(cookie) = response.headers().get(SET_COOKIE) {
            self.cookie = cookie.to_str().unwrap().split(';').next().unwrap().into();
        }
        response.status()
    }
}

// ---- on tokio ----

#[tokio::test]
async fn handlers_run_on_a_temporary_process() -> Result {
    let process = Process::temporary()?;
    let services = Services::start(&process).await?;
    let app = app(&services, services.sessions());
    let publisher = services.clone();
    services.queue::<String>("receipts").workers(1, async move |text| publisher.publish("sent", text).await);
    let mut sent = services.subscribe::<String>("sent");

    let mut client = Client::default();
    assert_eq!(client.post(app.clone(), "/order", "tea").await, StatusCode::UNAUTHORIZED);
    for _ in 0..LOGINS_PER_HOUR {
        assert_eq!(client.post(app.clone(), "/login", "ada").await, StatusCode::OK);
    }
    assert_eq!(client.post(app.clone(), "/login", "ada").await, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(client.post(app, "/order", "tea").await, StatusCode::OK);
    assert!(matches!(sent.next().await, Some(FeedItem::Item(text)) if text == "tea for ada"));

    let _online = services.presence("shop").track("ada", &()).await?;
    assert!(services.presence("shop").list::<()>().await?.contains_key("ada"));
    process.stop().await
}

// ---- in the simulator ----

/// Gives the workload access to an instance's routes.
struct Web {
    routes: Router,
}

#[devts::node("web")]
impl Node for Web {}

#[test]
#[ignore = "slow"]
fn every_accepted_order_gets_a_receipt_under_random_faults() {
    let total = Shared::<usize>::default();
    seeds(3).check(|sim: &mut Sim<Web>| {
        let accepted = Shared::<BTreeSet<String>>::default();
        let sent = Shared::<BTreeSet<String>>::default();
        let outbox = sent.clone();
        sim.processes(3, move |process, place| {
            let outbox = outbox.clone();
            async move {
                let services = Services::start(&process).await?;
                let send = async move |receipt| _ = outbox.with(|sent| sent.insert(receipt));
                services.queue::<String>("receipts").workers(2, send);
                let routes = app(&services, services.sessions().ids_from(place.runtime()));
                Ok(process.join(Web { routes }))
            }
        });
        sim.lasting(30 * SECOND);
        let orders = accepted.clone();
        let total = total.clone();
        sim.workload(async move |run| {
            place_orders(&run, &orders).await;
            total.with(|total| *total += orders.get().len());
            Ok(())
        });
        sim.eventually("every accepted order has a receipt", 120 * SECOND, move || {
            accepted.get().is_subset(&sent.get())
        });
    });
    assert!(total.get() > 20, "too little coverage: only {} orders", total.get());
}

/// Logs in on one instance and orders on another, as a load balancer might arrange it.
async fn place_orders(run: &Run<Web>, accepted: &Shared<BTreeSet<String>>) {
    let any_instance = async || run.pick()?.with(|web, _| web.routes.clone()).await.ok();
    for number in (0_u64..).take_while(|_| !run.is_over()) {
        run.sleep(SECOND / 2).await;
        let Some((first, second)) = any_instance().await.zip(any_instance().await) else { continue };
        let user = format!("user {number}");
        let mut client = Client::default();
        if client.post(first, "/login", &user).await == StatusCode::OK
            && client.post(second, "/order", "tea").await == StatusCode::OK
        {
            accepted.with(|accepted| accepted.insert(format!("tea for {user}")));
        }
    }
}
