//! A live web page about a node's cluster, for any axum application. It shows the members and their links as
//! a graph, membership changes as they happen, and the contents of a [`Kv`](crate::Kv).
//!
//! ```
//! use axum::Router;
//! use devts_nodes::{Kv, KvHandle, page::Page};
//!
//! # fn main() -> devts::Result { devts::block_on(async {
//! let process = devts::Process::temporary()?;
//! let node = process.join(Kv::default()).await?;
//! let page = Page::new(&node).store(KvHandle::from(node.clone()));
//! let application: Router = Router::new().nest_service("/cluster", page.router());
//! # drop(application); process.stop().await }) }
//! ```
//!
//! A section whose figures are older than five seconds, or whose last update has failed, says that it is out
//! of date.
//!
//! # Access
//!
//! Every visitor needs the token of the page, also on the same machine: `/cluster?token=...`.
//!
//! Unless you [set a token](Page::token), each process generates one. The page logs its address with that
//! token when it refuses a visitor, at most every ten minutes. If the program logs no warnings, the line goes
//! to standard error. To print the address at the start instead, pass the result of [`generate_token`].
//!
//! Instances behind a load balancer need the same token, so set it from a secret that they share.

mod access;
mod entries;
mod guard;
mod live;
mod queues;
mod request;
mod streams;
mod token;

pub use access::require_token;
pub use guard::same_site;
pub use token::generate_token;

use crate::format::redact::HIDDEN_PREFIX;
use crate::{KvError, KvHandle};
use access::Access;
use axum::Router;
use axum::body::Bytes;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, put};
use devts::{Cluster, NodeId};
use entries::Rows;
use live::Changes;
use std::fmt::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use token::Token;

const HTML: &str = include_str!("page/page.html");
const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = concat!(
    include_str!("page/script/common.js"),
    include_str!("page/script/members.js"),
    include_str!("page/script/picture.js"),
    include_str!("page/script/rates.js"),
    include_str!("page/script/stores.js"),
    include_str!("page/script/map.js"),
    include_str!("page/script/start.js"),
);
/// The Content Security Policy: the page loads no external resources, and cannot be embedded in a frame.
const POLICY: &str = "default-src 'none'; connect-src 'self'; img-src data:; script-src 'unsafe-inline'; \
                      style-src 'unsafe-inline'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";
/// How long a response waits for a busy node.
const BUSY_TIMEOUT: Duration = Duration::from_millis(500);

/// A builder for the live page. Finish it with [`Page::router`].
#[derive(Clone, Debug)]
#[must_use = "call `router` to serve the page"]
pub struct Page {
    cluster: Cluster,
    store: Option<KvHandle>,
    queues: Option<crate::queue::QueuesHandle>,
    streams: Option<crate::streams::Streams>,
    token: Option<Token>,
    changes: Arc<Mutex<Changes>>,
}

impl Page {
    /// Creates a page about the cluster that this node belongs to.
    pub fn new(cluster: &Cluster) -> Page {
        let changes = Arc::new(Mutex::new(Changes::new(cluster)));
        Page { cluster: cluster.clone(), store: None, queues: None, streams: None, token: None, changes }
    }

    /// Also shows the contents of a [`Kv`](crate::Kv), and lets visitors edit them. A page shows one map,
    /// with its [name](devts::Builder::name) in the heading.
    pub fn store(mut self, store: KvHandle) -> Page {
        self.store = Some(store);
        self
    }

    /// Sets the token that every visitor needs, in place of a [generated one](self#access):
    /// `https://host/cluster?token=...`.
    ///
    /// The page does not encrypt the connection, so serve it behind a proxy with TLS. An empty token rejects
    /// every request.
    pub fn token(mut self, token: impl Into<String>) -> Page {
        self.token = Some(Token::new(&token.into()));
        self
    }

    /// Returns the routes of the page, which are all relative to where they are mounted.
    /// `nest_service("/cluster", ..)` serves the page at `/cluster` and `/cluster/`, and `merge` serves it at
    /// `/`.
    pub fn router(self) -> Router {
        let access = Arc::new(Access::new(&self.cluster, self.token.clone()));
        let changes = Router::new()
            .route("/page/store", put(put_value).delete(delete_value))
            .route("/page/store/{key}", put(put_value).delete(delete_value))
            .layer(from_fn(same_site));
        Router::new()
            .route("/", get(index))
            .route("/page/live", get(live::live))
            .route("/page/why/{node}", get(why))
            .merge(changes)
            .merge(queues::routes())
            .merge(streams::routes())
            .route_layer(from_fn_with_state(access, access::authorize))
            .with_state(self)
    }
}

/// Renders the static page. If JavaScript is enabled, the script then keeps it up to date.
async fn index(State(page): State<Page>) -> Result<Response, HttpError> {
    let mut members = String::new();
    let mut entries = String::new();
    for member in page.cluster.view().iter() {
        let kind = escape(&member.kind);
        let id = member.id;
        let address = member.address;
        let _ = write!(members, "<tr><th scope=row>{id}<td>{kind}<td>{address}");
    }
    if let Some(store) = &page.store
        && let Rows::Changed(rows) = entries::rows(store, &mut None).await?
    {
        for (key, value, _) in rows {
            let key = escape(&key);
            let value = escape(&value);
            let _ = write!(entries, "<tr><th scope=row>{key}<td>{value}");
        }
    }
    // The unnamed map has the plain heading.
    let name = page.store.as_ref().and_then(|store| store.node().kind().split_once('#'));
    let name = name.map(|(_, name)| format!(" {}", escape(name))).unwrap_or_default();
    let parts = [
        ("style", STYLE),
        ("queues", queues::section(&page)),
        ("streams", streams::section(&page)),
        ("script", SCRIPT),
        ("map", &name),
        ("members", &members),
        ("entries", &entries),
    ];
    let fill = |html: String, (name, part): (&str, &str)| html.replace(&format!("<!--{name}-->"), part);
    let html = parts.into_iter().fold(HTML.to_owned(), fill);
    Ok(([(header::CONTENT_SECURITY_POLICY, POLICY)], Html(html)).into_response())
}

async fn why(State(page): State<Page>, Path(node): Path<String>) -> Result<String, HttpError> {
    let id = node.parse::<NodeId>().ok();
    let id = id.ok_or_else(|| HttpError(StatusCode::BAD_REQUEST, format!("{node:?} is not a node id")))?;
    Ok(page.cluster.why(id).await.map_err(unavailable)?.to_string())
}

async fn put_value(State(page): State<Page>, Key(key): Key, value: Bytes) -> Result<(), HttpError> {
    refuse_hidden(&key)?;
    Ok(page.shown_store()?.put(key, value).await?)
}

async fn delete_value(State(page): State<Page>, Key(key): Key) -> Result<(), HttpError> {
    refuse_hidden(&key)?;
    page.shown_store()?.delete(&key).await?;
    Ok(())
}

/// A row with a hidden session id does not have the real key, so a write would miss the session.
fn refuse_hidden(key: &str) -> Result<(), HttpError> {
    if key.starts_with(HIDDEN_PREFIX) {
        let text =
            "cannot change this session, because its id is hidden. Retry once the upgrade has hashed it";
        return Err(HttpError(StatusCode::BAD_REQUEST, text.into()));
    }
    Ok(())
}

/// The key of an entry, from the query parameter `key` or else from the path. The parameter exists because
/// browsers normalize `.` and `..` in a path.
struct Key(String);

impl<S: Send + Sync> FromRequestParts<S> for Key {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Key, Response> {
        let Some(key) = request::parameter(&parts.uri, "key") else {
            let key = Path::from_request_parts(parts, state).await;
            return key.map(|Path(key)| Key(key)).map_err(IntoResponse::into_response);
        };
        let refused = |_| HttpError(StatusCode::BAD_REQUEST, "the key is not UTF-8".into()).into_response();
        String::from_utf8(key).map(Key).map_err(refused)
    }
}

impl Page {
    fn shown_store(&self) -> Result<&KvHandle, HttpError> {
        self.store.as_ref().ok_or_else(|| HttpError(StatusCode::NOT_FOUND, "this page shows no store".into()))
    }
}

/// An error response: an HTTP status and a message.
struct HttpError(StatusCode, String);

/// Returns a 503 response, for calls that fail because the node is stopping.
fn unavailable(error: impl ToString) -> HttpError {
    HttpError(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

impl From<KvError> for HttpError {
    fn from(error: KvError) -> HttpError {
        let status = match &error {
            KvError::Write(_) => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        HttpError(status, error.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.0, self.1 + "\n").into_response()
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
