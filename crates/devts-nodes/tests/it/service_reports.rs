//! Bugs that were reported against other job queues, session stores and rate limiters, tried against
//! `Services` on three simulated instances. Each test links to its report.

use crate::instances::Instances;
use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::http::header::{COOKIE, RETRY_AFTER, SET_COOKIE};
use axum::http::{Request, StatusCode};
use axum::response::Response;
use axum::routing::get;
use devts::sim::{Fault, MachineId, Shared};
use devts::{Cluster, Result};
use devts_fixtures::SECOND;
use devts_nodes::queue::{Queue, Retry, Selection};
use devts_nodes::rate_limit::RateLimitLayer;
use devts_nodes::sessions::SessionStore;
use std::cell::RefCell;
use std::net::SocketAddr;
use tower_service::Service;
use tower_sessions::{Session, SessionManagerLayer};

fn node(instances: &Instances, at: usize) -> Cluster {
    (*instances.cluster.node(at).expect("the instance is running")).clone()
}

// ---- queues ----

async fn jobs(instances: &Instances, at: usize) -> Result<Queue<u32>> {
    Ok(instances.services(at).await?.queue("jobs"))
}

/// What the handlers of a test have done.
#[derive(Clone, Default)]
struct Runs {
    started: Vec<u32>,
    running: u32,
    peak: u32,
}

/// Stands in for the work of a job.
async fn work(runs: &Shared<Runs>, node: &Cluster, job: u32, seconds: u32) {
    runs.with(|runs| {
        runs.started.push(job);
        runs.running += 1;
        runs.peak = runs.peak.max(runs.running);
    });
    node.sleep(seconds * SECOND).await;
    runs.with(|runs| runs.running -= 1);
}

/// <https://github.com/timgit/pg-boss/pull/536>
#[test]
fn retry_and_successor_with_one_key_run_in_turn_and_block_no_other_job() {
    Instances::run(1, 3, async |instances| {
        let keyed = Shared::<Runs>::default();
        let others = Shared::<Runs>::default();
        for at in 0..3 {
            let keyed = keyed.clone();
            let others = others.clone();
            let node = node(instances, at);
            let queue = jobs(instances, at).await?.backoff(SECOND, SECOND);
            queue.workers_with(2, async move |job, attempt| {
                work(if job < 10 { &keyed } else { &others }, &node, job, 3).await;
                if job == 1 && attempt.number == 1 { Err("the first attempt fails") } else { Ok(()) }
            });
        }
        let queue = jobs(instances, 0).await?;
        queue.push(1).dedup_key("account").await?;
        instances.world.sleep(SECOND).await;
        assert!(!queue.push(2).delay(SECOND).dedup_key("account").await?.is_duplicate);

        // The retry is now due, and waits for the successor.
        instances.world.sleep(SECOND * 7 / 2).await;
        queue.push(10).dedup_key("another account").await?;
        instances.world.sleep(SECOND / 2).await;
        assert_eq!((keyed.get().started, others.get().started), (vec![1, 2], vec![10]));

        instances.world.sleep(5 * SECOND).await;
        assert_eq!((keyed.get().started, keyed.get().peak), (vec![1, 2, 1], 1));
        assert_eq!(queue.stats().await?.completed, 3);
        Ok(())
    });
}

/// <https://github.com/sidekiq/sidekiq/issues/5917>
#[test]
fn deleting_a_job_frees_its_key() {
    Instances::run(1, 3, async |instances| {
        let queue = jobs(instances, 0).await?;
        let operator = instances.services(1).await?;
        let push = || queue.push(1).dedup_key("report");
        let ready = push().await?;
        assert!(push().await?.is_duplicate);
        assert_eq!(operator.queues().delete_waiting("jobs", ready.id).await?, 1);

        // The next job is deleted during its backoff.
        assert!(!push().await?.is_duplicate);
        let failing = jobs(instances, 2).await?.backoff(60 * SECOND, 60 * SECOND);
        failing.workers(1, async |_| Err::<(), _>("the report is not ready"));
        instances.world.sleep(SECOND).await;
        assert_eq!(queue.stats().await?.failures, 1);
        assert!(push().await?.is_duplicate);
        assert_eq!(operator.queues().delete_waiting("jobs", Selection::All).await?, 1);
        assert!(!push().await?.is_duplicate);
        Ok(())
    });
}

/// <https://github.com/oban-bg/oban/issues/476>
#[test]
fn postponements_do_not_lengthen_the_backoff_of_a_later_failure() {
    Instances::run(1, 3, async |instances| {
        let starts = Shared::<Vec<_>>::default();
        let recorded = starts.clone();
        let node = node(instances, 0);
        let queue = jobs(instances, 0).await?.max_attempts(2).backoff(4 * SECOND, 3600 * SECOND);
        queue.workers(1, async move |_| -> Result {
            recorded.with(|starts| starts.push(node.now()));
            match recorded.get().len() {
                ..=8 => Err(Retry::after(SECOND).into()),
                9 => Err(devts::Error::msg("the provider is down")),
                _ => Ok(()),
            }
        });
        queue.push(1).await?;
        instances.world.sleep(15 * SECOND).await;
        assert_eq!(queue.stats().await?.completed, 1);
        let backoff = starts.get()[9] - starts.get()[8];
        assert!((2 * SECOND..5 * SECOND).contains(&backoff), "the first backoff was {backoff:?}");
        Ok(())
    });
}

/// <https://github.com/rails/solid_queue/issues/478>
#[test]
fn backlog_of_a_key_is_released_when_a_deployment_removes_its_limit() {
    Instances::run(1, 3, async |instances| {
        let limited = Shared::<Runs>::default();
        let unlimited = Shared::<Runs>::default();
        let runs = limited.clone();
        let old = node(instances, 0);
        let queue = jobs(instances, 0).await?.concurrency_per_key(1);
        queue.workers(8, async move |job| work(&runs, &old, job, 1).await);
        queue.push_all(0..40).concurrency_key(|_| "tenant".into()).await?;
        instances.world.sleep(3 * SECOND).await;
        assert_eq!(limited.get().peak, 1);

        let runs = unlimited.clone();
        let new = node(instances, 1);
        instances.cluster.process(0).unwrap().stop().await?;
        let queue = jobs(instances, 1).await?;
        queue.workers(8, async move |job| work(&runs, &new, job, 1).await);
        instances.world.sleep(8 * SECOND).await;
        assert_eq!(unlimited.get().peak, 8);
        let mut started = [limited.get().started, unlimited.get().started].concat();
        started.sort_unstable();
        assert_eq!(started, Vec::from_iter(0..40));
        assert_eq!(queue.stats().await?.completed, 40);
        Ok(())
    });
}

/// <https://github.com/rails/solid_queue/issues/546>
#[test]
fn key_of_a_job_on_a_killed_instance_is_released_and_keeps_its_limit() {
    Instances::run(1, 3, async |instances| {
        let doomed = jobs(instances, 0).await?.concurrency_per_key(1);
        doomed.workers(4, async |_| std::future::pending::<()>().await);
        doomed.push_all(1..=3).concurrency_key(|_| "tenant".into()).await?;
        instances.world.sleep(SECOND).await;
        let runs = Shared::<Runs>::default();
        for at in 1..3 {
            let runs = runs.clone();
            let node = node(instances, at);
            let queue = jobs(instances, at).await?.concurrency_per_key(1);
            queue.workers(4, async move |job| work(&runs, &node, job, 1).await);
        }
        instances.world.sleep(SECOND).await;
        assert!(runs.get().started.is_empty());

        instances.cluster.apply(&Fault::kill(MachineId(0)))?;
        instances.world.sleep(20 * SECOND).await;
        assert_eq!((runs.get().started, runs.get().peak), (vec![1, 2, 3], 1));
        Ok(())
    });
}

// ---- sessions ----

/// Returns a site with sliding expiry, on which a login ends the user's other sessions.
async fn site(instances: &Instances, at: usize) -> Result<Router> {
    let store = instances.services(at).await?.sessions().ids_from(instances.cluster.machine(at).unwrap());
    let log_in = async |State(store): State<SessionStore>, session: Session| {
        session.cycle_id().await.unwrap();
        session.insert("user", "ada").await.unwrap();
        store.end_others("user", "ada", &session).await.unwrap();
    };
    let log_out = async |session: Session| {
        session.flush().await.unwrap();
        session.insert("flash", "goodbye").await.unwrap();
    };
    let user = async |session: Session| session.get::<String>("user").await.unwrap().unwrap_or_default();
    let flash = async |session: Session| session.remove::<String>("flash").await.unwrap().unwrap_or_default();
    Ok(Router::new()
        .route("/form", get(async |session: Session| session.insert("csrf", 7).await.unwrap()))
        .route("/login", get(log_in))
        .route("/logout", get(log_out))
        .route("/user", get(user))
        .route("/flash", get(flash))
        .layer(SessionManagerLayer::new(store.clone()).with_always_save(true))
        .with_state(store))
}

/// Keeps the cookie of the latest response that has set one.
#[derive(Clone, Default)]
struct Browser(RefCell<String>);

impl Browser {
    async fn get(&self, site: &Router, path: &str) -> String {
        let request = Request::get(path).header(COOKIE, self.0.borrow().clone()).body(Body::empty());
        let (response, body) = site.clone().call(request.unwrap()).await.unwrap().into_parts();
        assert_eq!(response.status, StatusCode::OK);
        if let Some(cookie) = response.headers.get(SET_COOKIE) {
            self.0.replace(cookie.to_str().unwrap().split(';').next().unwrap().into());
        }
        String::from_utf8(axum::body::to_bytes(body, 4096).await.unwrap().into()).unwrap()
    }
}

/// <https://github.com/expressjs/session/issues/832>
#[test]
fn login_can_end_the_other_sessions_whatever_cookie_it_starts_with() {
    Instances::run(1, 3, async |instances| {
        let sites = [site(instances, 0).await?, site(instances, 1).await?, site(instances, 2).await?];
        let browsers = [Browser::default(), Browser::default()];
        browsers[1].get(&sites[0], "/form").await;
        // The logins have no cookie, an anonymous one, an ended one and a valid one.
        for (round, current) in [0, 1, 0, 0].into_iter().enumerate() {
            browsers[current].get(&sites[round % 3], "/login").await;
            for site in &sites {
                assert_eq!(browsers[current].get(site, "/user").await, "ada", "round {round}");
                assert_eq!(browsers[1 - current].clone().get(site, "/user").await, "", "round {round}");
            }
        }
        Ok(())
    });
}

/// <https://github.com/ueberauth/guardian/issues/412>
#[test]
fn flash_message_of_a_logout_is_shown_once() {
    Instances::run(1, 3, async |instances| {
        let sites = [site(instances, 0).await?, site(instances, 1).await?, site(instances, 2).await?];
        let browser = Browser::default();
        // The second login sends the cookie of the session that showing the message has emptied.
        for _ in 0..2 {
            browser.get(&sites[0], "/login").await;
            assert_eq!(browser.get(&sites[2], "/user").await, "ada");
            let before_logout = browser.clone();
            browser.get(&sites[1], "/logout").await;
            assert_eq!(before_logout.get(&sites[2], "/user").await, "");
            assert_eq!(browser.get(&sites[0], "/user").await, "");
            assert_eq!(browser.get(&sites[2], "/flash").await, "goodbye");
            assert_eq!(browser.clone().get(&sites[0], "/flash").await, "");
        }
        Ok(())
    });
}

// ---- rate limits ----

/// Returns an API behind proxies that allows seven permits per minute.
async fn api(instances: &Instances, at: usize, cost: u32) -> Result<Router> {
    let limiter = instances.services(at).await?.rate_limiter("api", 7, 60 * SECOND);
    let layer = RateLimitLayer::new(limiter).trusted_proxies("10.0.0.0/8".parse()?).cost(move |_| cost);
    Ok(Router::new().route("/", get(async || "ok")).layer(layer))
}

async fn call_through_proxy(mut api: Router, client: &str) -> Response {
    let proxy = ConnectInfo(SocketAddr::from(([10, 0, 0, 1], 4000)));
    let request = Request::get("/").header("x-forwarded-for", client).extension(proxy);
    api.call(request.body(Body::empty()).unwrap()).await.unwrap()
}

/// <https://github.com/express-rate-limit/express-rate-limit/issues/234>
#[test]
fn client_has_one_limit_if_the_proxy_appends_its_port() {
    Instances::run(1, 3, async |instances| {
        for client in ["203.0.113.7", "203.0.113.8", "[2001:db8:1::7]", "[2001:db8:2::7]"] {
            for request in 0..9 {
                let entries = format!("{client}:{}, 10.0.0.2:{}", 50_000 + request, 40_000 + request);
                let response = call_through_proxy(api(instances, request % 3, 1).await?, &entries).await;
                assert_eq!(response.status().as_u16(), if request < 7 { 200 } else { 429 }, "{entries}");
            }
        }
        Ok(())
    });
}

/// <https://github.com/brandur/redis-cell/issues/56>
#[test]
#[ignore = "slow"]
fn costly_request_is_allowed_after_its_retry_after_and_not_much_earlier() {
    Instances::run(1, 3, async |instances| {
        let call = async |at, cost| {
            Result::<_>::Ok(call_through_proxy(api(instances, at, cost).await?, "192.0.2.7").await)
        };
        assert_eq!(call(0, 7).await?.status(), StatusCode::OK);
        for cost in [1, 3, 2] {
            let denied = call(0, cost).await?;
            let seconds: u32 = denied.headers()[RETRY_AFTER].to_str()?.parse()?;
            instances.world.sleep(seconds * SECOND - SECOND * 11 / 10).await;
            assert_eq!(call(1, cost).await?.status(), StatusCode::TOO_MANY_REQUESTS);
            instances.world.sleep(SECOND * 11 / 10).await;
            assert_eq!(call(2, cost).await?.status(), StatusCode::OK);
        }
        Ok(())
    });
}

/// <https://github.com/rails/solid_queue/pull/761>
#[test]
fn late_completion_does_not_free_the_key_while_the_next_attempt_runs() {
    Instances::run(1, 3, async |instances| {
        let cut_off = node(instances, 0);
        let queue = jobs(instances, 0).await?.concurrency_per_key(1);
        queue.workers(1, async move |job| cut_off.sleep(if job == 1 { 25 * SECOND } else { SECOND }).await);
        queue.push_all(1..=4).concurrency_key(|_| "tenant".into()).await?;
        instances.world.sleep(SECOND).await;
        // Only the runs on the instances that stay connected are counted.
        let runs = Shared::<Runs>::default();
        for at in 1..3 {
            let runs = runs.clone();
            let node = node(instances, at);
            let queue = jobs(instances, at).await?.concurrency_per_key(1);
            queue.workers(4, async move |job| work(&runs, &node, job, if job == 1 { 40 } else { 1 }).await);
        }
        instances.cluster.apply(&Fault::isolate(MachineId(0), 3))?;
        instances.world.sleep(15 * SECOND).await;
        assert_eq!(runs.get().started, [1]);
        instances.cluster.heal();
        instances.world.sleep(20 * SECOND).await;

        let stats = jobs(instances, 1).await?.stats().await?;
        assert_eq!(runs.get().running, 1, "the second attempt of job 1 still runs");
        assert_eq!(stats.ready, 3, "other jobs with its key have started: {stats:?}");
        Ok(())
    });
}
