//! One instance of an axum service with sessions and a rate limit. It runs on `Services` as the README sets
//! it up, or on Redis. Both variants have the same handlers.

mod redis_store;

use super::server::connect;
use crate::Result;
use crate::child::end_with_parent;
use crate::flags::{Flags, Subcommand};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use devts::Process;
use devts_nodes::rate_limit::RateLimiter;
use devts_nodes::{Limits, Services};
use futures_util::future::try_join_all;
use redis::Script;
use redis::aio::MultiplexedConnection;
use redis_store::RedisStore;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use time::OffsetDateTime;
use tokio::net::TcpListener;
use tower_sessions::session::{Id, Record};
use tower_sessions::{Expiry, Session, SessionManagerLayer, SessionStore, session_store};

/// The subcommand that starts an instance.
pub(crate) const SUBCOMMAND: Subcommand = Subcommand::member("service", run);

/// The variable with the address to serve HTTP on.
pub(super) const HTTP_ADDRESS: &str = "HTTP_ADDRESS";
/// The variable that selects Redis instead of devts. Its name is unusual, so that no instance inherits the
/// URL of the user's own server.
pub(super) const REDIS_URL: &str = "FLEET_REDIS_URL";
/// The variable with the number of sessions that must fit, if the default capacity is too small.
pub(super) const SESSION_CAPACITY: &str = "FLEET_SESSION_CAPACITY";

pub(super) const TTL: Duration = Duration::from_mins(30);
/// The requests per user and period. No benchmark reaches it.
const LIMIT: u32 = 1_000_000;
const PERIOD: Duration = Duration::from_secs(60);
/// A fixed window, which is the cheapest of the usual rate limits on Redis.
const COUNT_SCRIPT: &str = "\
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end
return count";

const USER: &str = "user";
const VISITS: &str = "visits";

type Response = Result<String, (StatusCode, String)>;

#[derive(Clone)]
enum Limiter {
    Devts(RateLimiter),
    Redis(MultiplexedConnection, Arc<Script>),
}

/// Runs an instance with the settings in the environment, until it receives SIGTERM.
fn run(_: &Flags) -> Result {
    end_with_parent()?;
    devts_tokio::block_on(async {
        let listener = TcpListener::bind(std::env::var(HTTP_ADDRESS)?).await?;
        match std::env::var(REDIS_URL) {
            Ok(url) => serve_on_redis(listener, &url).await,
            Err(_) => serve_on_devts(listener).await,
        }
    })?
}

async fn serve_on_devts(listener: TcpListener) -> Result {
    let process = Process::from_env()?;
    // The cluster lasts for one benchmark, which loses no volume, so this can replace `devts init`.
    let mut services = Services::builder().bootstrap(true);
    if let Ok(entries) = std::env::var(SESSION_CAPACITY) {
        services = services.session_capacity(Limits { entries: entries.parse()?, bytes: usize::MAX });
    }
    let services = services.start(&process).await?;
    let probes = Router::new()
        .route("/ready", get(async |State(process): State<Process>| process.can_serve().map_err(unavailable)))
        .route("/ready/all", get(async |State(process): State<Process>| process.ready().map_err(unavailable)))
        .with_state(process.clone());
    let limiter = Limiter::Devts(services.rate_limiter("api", LIMIT, PERIOD));
    let routes = routes(services.sessions(), limiter).merge(probes);
    let server = axum::serve(listener, routes).with_graceful_shutdown(process.shutdown_signal());
    Ok(process.run_until(server).await?)
}

async fn serve_on_redis(listener: TcpListener, url: &str) -> Result {
    let connection = connect(&redis::Client::open(url)?).await?;
    let limiter = Limiter::Redis(connection.clone(), Arc::new(Script::new(COUNT_SCRIPT)));
    let routes = routes(RedisStore(connection), limiter).route("/ready/all", get(async || ()));
    Ok(axum::serve(listener, routes).await?)
}

fn routes<S: SessionStore + Clone>(store: S, limiter: Limiter) -> Router {
    let expiry = Expiry::OnInactivity(time::Duration::ZERO + TTL);
    let sessions = SessionManagerLayer::new(store.clone()).with_expiry(expiry).with_secure(false);
    Router::new()
        .route("/login", get(log_in))
        .route("/login/again", get(log_in_again))
        .route("/logout", get(log_out))
        .route("/read", get(current_user))
        .route("/limited", get(limited).with_state(limiter))
        .route("/change", get(count_visit))
        .layer(sessions.clone())
        .route("/sliding", get(current_user).layer(sessions.with_always_save(true)))
        .route("/plain", get(async || "hello"))
        .route("/fill/{count}/{idle}", get(fill::<S>).with_state(store))
}

/// Returns the data of a new user's session, which has 200 B when it is stored as JSON.
fn login_data(user: Id) -> [(&'static str, String); 2] {
    [(USER, format!("{user}@example.com")), ("csrf_token", "7".repeat(130))]
}

/// Returns the session of a user who has just logged in.
pub(super) fn new_session(user: Id) -> Record {
    let data = login_data(user).into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect();
    Record { id: user, data, expiry_date: OffsetDateTime::now_utc() + TTL }
}

async fn log_in(session: Session) -> Response {
    session.cycle_id().await.map_err(unavailable)?;
    for (key, value) in login_data(Id::default()) {
        session.insert(key, value).await.map_err(unavailable)?;
    }
    Ok(String::new())
}

/// Fails without a session, so that the benchmark cannot measure the cheaper login by mistake.
async fn log_in_again(session: Session) -> Response {
    current_user(session.clone()).await?;
    log_in(session).await
}

async fn log_out(session: Session) -> Response {
    current_user(session.clone()).await?;
    session.flush().await.map_err(unavailable)?;
    Ok(String::new())
}

async fn current_user(session: Session) -> Response {
    let user = session.get(USER).await.map_err(unavailable)?;
    user.ok_or_else(|| (StatusCode::UNAUTHORIZED, "the session is unknown".into()))
}

async fn limited(State(limiter): State<Limiter>, session: Session) -> Response {
    let user = current_user(session).await?;
    let is_allowed = match limiter {
        Limiter::Devts(limiter) => limiter.check(&user).await.map_err(unavailable)?.is_allowed(),
        Limiter::Redis(mut connection, script) => {
            let mut call = script.key(&user);
            let count = call.arg(PERIOD.as_secs()).invoke_async::<u32>(&mut connection).await;
            count.map_err(unavailable)? <= LIMIT
        }
    };
    if is_allowed { Ok(user) } else { Err((StatusCode::TOO_MANY_REQUESTS, "the limit is reached".into())) }
}

/// Changes the session, and responds with the number of its changes.
async fn count_visit(session: Session) -> Response {
    current_user(session.clone()).await?;
    let visits = session.get::<u64>(VISITS).await.map_err(unavailable)?.unwrap_or(0) + 1;
    session.insert(VISITS, visits).await.map_err(unavailable)?;
    Ok(visits.to_string())
}

/// Creates sessions that were last used `idle` seconds ago. It does so concurrently, which is faster than
/// logins. Responds with one cookie per line.
async fn fill<S: SessionStore>(State(store): State<S>, Path((count, idle)): Path<(u64, u64)>) -> Response {
    let store = &store;
    let create = |_| async move {
        let mut session = new_session(Id::default());
        session.expiry_date -= Duration::from_secs(idle);
        store.create(&mut session).await?;
        if idle > 0 {
            store.load(&session.id).await?; // devts records the first use of a session with a write
        }
        session_store::Result::Ok(format!("id={}\n", session.id))
    };
    Ok(try_join_all((0..count).map(create)).await.map_err(unavailable)?.concat())
}

fn unavailable(error: impl Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
