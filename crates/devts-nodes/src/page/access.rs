//! Admits only the visitors who have a token, and logs a generated token for the operator.

use super::guard::refused;
use super::request::loopback_host;
use super::token::{Token, generate_token};
use axum::extract::{NestedPath, Request, State};
use axum::http::header;
use axum::middleware::Next;
use axum::response::Response;
use devts::Cluster;
use devts::toolkit::log_line;
use devts_store::__private::sync::lock;
use log::Level;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::page";
/// The shortest time between two log lines with the generated token. Any visitor can cause one.
const LOG_INTERVAL: Duration = Duration::from_mins(10);

const NEEDS_TOKEN: &str = "this page needs its token: add ?token=... to the address";
const NEEDS_GENERATED_TOKEN: &str = "this page needs its token: open the address with ?token=... that the \
                                     server has logged. Each process generates its own token, so instances \
                                     behind a load balancer need `Page::token`";

/// Middleware that admits only the visitors who have this token, for routes without a login.
///
/// A visitor adds `?token=...` to the address, and a cookie then admits the browser's further requests. A
/// [`Page`](super::Page) with the same token shares that cookie. An empty token rejects every request.
///
/// Browsers send the cookie on behalf of the other ports of a host too, so routes that change something also
/// need [`same_site`](super::same_site).
///
/// ```
/// use axum::{Router, middleware::from_fn_with_state, routing::get};
/// use devts_nodes::page::{generate_token, require_token};
///
/// let token = generate_token();
/// println!("open http://127.0.0.1:8080/orders?token={token}");
/// let routes: Router = Router::new()
///     .route("/orders", get(async || "tea"))
///     .layer(from_fn_with_state(token, require_token));
/// ```
pub async fn require_token(State(token): State<String>, request: Request, next: Next) -> Response {
    let token = Token::new(&token);
    if token.is_in(&request) { admit(&token, request, next).await } else { refused(NEEDS_TOKEN) }
}

/// The token of a page.
pub(super) struct Access {
    token: Token,
    /// `None` if the program has set the token.
    generated: Option<GeneratedToken>,
}

impl Access {
    pub(super) fn new(cluster: &Cluster, configured: Option<Token>) -> Access {
        if let Some(token) = configured {
            return Access { token, generated: None };
        }
        let generated = GeneratedToken {
            text: generate_token(),
            cluster: cluster.clone(),
            next_log_at: Mutex::default(),
        };
        Access { token: Token::new(&generated.text), generated: Some(generated) }
    }
}

/// A random token, which the operator learns from the log.
struct GeneratedToken {
    text: String,
    cluster: Cluster,
    next_log_at: Mutex<Duration>,
}

impl GeneratedToken {
    /// Logs the address of the page, which only a request reveals. `warn_throttled` would also show the token
    /// to everyone who runs `why`.
    fn log_address(&self, request: &Request) {
        let now = self.cluster.now();
        let mut next_log_at = lock(&self.next_log_at);
        if now < *next_log_at {
            return;
        }
        *next_log_at = now + LOG_INTERVAL;
        drop(next_log_at);
        // The visitor chooses the host. A link to any other one could lead the operator, and with them the
        // token, to a server of that visitor.
        let origin = loopback_host(request).map(|host| format!("http://{host}")).unwrap_or_default();
        let path = request.extensions().get::<NestedPath>().map_or("/", NestedPath::as_str);
        let line = format!(
            "the live page has refused a visitor without its token. To open the page of this process, go to \
             {origin}{path}?token={} (set `Page::token` to have one lasting token for all instances)",
            self.text
        );
        if log::log_enabled!(target: LOG_TARGET, Level::Warn) {
            log_line(&self.cluster, Level::Warn, LOG_TARGET, line);
        } else {
            // A program that logs no warnings would otherwise have a page that cannot be opened.
            let _ = writeln!(std::io::stderr(), "{line}");
        }
    }
}

pub(super) async fn authorize(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    if access.token.is_in(&request) {
        return admit(&access.token, request, next).await;
    }
    let Some(generated) = &access.generated else { return refused(NEEDS_TOKEN) };
    generated.log_address(&request);
    refused(NEEDS_GENERATED_TOKEN)
}

async fn admit(token: &Token, request: Request, next: Next) -> Response {
    let cookies = token.cookies_to_set(&request);
    let mut response = next.run(request).await;
    for cookie in cookies {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}
