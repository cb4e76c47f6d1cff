//! Middleware against cross-site request forgery (CSRF), DNS rebinding and visitors from other machines.
//!
//! Any web site can make a visitor's browser send a request, but the browser identifies that site in headers
//! which scripts cannot forge.

use super::locality::{Locality, locality};
use super::request::{header_text, host};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::sync::Once;

pub(super) const LOG_TARGET: &str = "devts_nodes::page";

/// Middleware that protects state-changing routes against cross-site request forgery (CSRF). Clients other
/// than browsers are not affected.
///
/// Behind a proxy without TLS, make your own scripts send the header `X-Same-Site`. Browsers omit
/// `Sec-Fetch-Site` there, and the proxy may rewrite the host that `Origin` is compared with. Other sites can
/// send the header only if this server allows it through CORS.
///
/// Use it for `POST`, `PUT` and `DELETE`. It cannot protect a `GET` route that browsers reach over plain HTTP
/// at a non-loopback address: for `<img src="http://10.0.0.1/order">` they send neither `Sec-Fetch-Site` nor
/// `Origin`.
///
/// ```
/// use axum::{Router, middleware::from_fn, routing::post};
///
/// let routes: Router = Router::new()
///     .route("/order", post(async || "thanks"))
///     .layer(from_fn(devts_nodes::page::same_site));
/// ```
pub async fn same_site(request: Request, next: Next) -> Response {
    match is_cross_site(&request) {
        true => refused("cross-site request rejected: it came from another web site, so nothing was changed"),
        false => next.run(request).await,
    }
}

/// Returns whether the request came from another site. `Sec-Fetch-Site` takes precedence if it is present.
fn is_cross_site(request: &Request) -> bool {
    if let Some(site) = header_text(request, "sec-fetch-site") {
        return !matches!(site, "same-origin" | "none");
    }
    if request.headers().contains_key("x-same-site") {
        return false;
    }
    header_text(request, "origin").is_some_and(|origin| match origin.split_once("://") {
        Some((_, origin)) => host(request) != Some(origin),
        None => true,
    })
}

/// Middleware that admits only clients on this machine, for servers without a login.
///
/// It refuses a request that comes from an address other than loopback, or that shows a sign of a proxy. It
/// also requires the host to be `localhost` or a loopback address. That prevents DNS rebinding, which
/// [`same_site`] cannot detect.
///
/// The server must [provide the peer's address](super#access). Without it, the middleware can only check
/// headers, which any client can forge, and logs a warning. Such a server must listen on loopback only.
///
/// ```
/// use axum::{Router, middleware::from_fn, routing::get};
///
/// let routes: Router = Router::new()
///     .route("/orders", get(async || "tea"))
///     .layer(from_fn(devts_nodes::page::this_machine));
/// ```
pub async fn this_machine(request: Request, next: Next) -> Response {
    match locality(&request) {
        Locality::Local => {}
        Locality::UnknownPeer => warn_of_unknown_peers(),
        Locality::Foreign(reason) => {
            return refused(&format!("this page can only be opened on its own machine, but {reason}"));
        }
    }
    next.run(request).await
}

#[expect(clippy::disallowed_macros, reason = "the middleware has no node, and logs only once")]
fn warn_of_unknown_peers() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        log::warn!(
            target: LOG_TARGET,
            "`this_machine` cannot keep out other machines, because the server does not provide the peer's \
             address. Listen on loopback only, or enable the feature `axum` of devts-nodes and serve \
             `router.into_make_service_with_connect_info::<SocketAddr>()`"
        );
    });
}

pub(super) fn refused(why: &str) -> Response {
    (StatusCode::FORBIDDEN, format!("{why}\n")).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    /// Builds a request with these headers.
    fn request(address: &str, headers: &[(&str, &str)]) -> Request {
        let mut request = Request::builder().uri(address);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(Body::empty()).expect("a valid request")
    }

    #[test]
    fn host_is_taken_from_the_header_or_the_uri() {
        assert_eq!(host(&request("/", &[("host", "a:80")])), Some("a:80"));
        assert_eq!(host(&request("https://a:80/", &[])), Some("a:80")); // HTTP/2
        assert_eq!(host(&request("/", &[])), None);
    }

    #[test]
    fn cross_site_requests_are_detected_over_http_2() {
        let from = |origin| is_cross_site(&request("https://a:80/", &[("origin", origin)]));
        assert!(!from("https://a:80"));
        assert!(from("https://b:80") && from("https://a") && from("null"));
    }
}
