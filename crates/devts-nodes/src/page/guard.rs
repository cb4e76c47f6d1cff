//! Middleware against cross-site request forgery (CSRF).
//!
//! Any web site can make a visitor's browser send a request, but the browser identifies that site in headers
//! which scripts cannot forge.

use super::request::{header_text, host};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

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
