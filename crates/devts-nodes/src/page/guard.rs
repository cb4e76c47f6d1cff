//! Access control for the page: token authentication, and protection against cross-site request forgery
//! (CSRF) and DNS rebinding.
//!
//! Any web site can make a visitor's browser send a request, but the browser identifies that site in headers
//! which scripts cannot forge.

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use devts_store::internal::hash::hash_bytes;
use std::fmt::Write;
use std::net::IpAddr;

/// The name prefix of the cookie that stores the token after the first visit. A hash of the token is
/// appended, because browsers send a host's cookies to all of its ports, and each port may serve a different
/// page.
const COOKIE: &str = "devts_page";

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
    let text = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
    if let Some(site) = text("sec-fetch-site") {
        return !matches!(site, "same-origin" | "none");
    }
    if request.headers().contains_key("x-same-site") {
        return false;
    }
    text("origin").is_some_and(|origin| match origin.split_once("://") {
        Some((_, origin)) => host(request) != Some(origin),
        None => true,
    })
}

/// Middleware that admits only requests addressed to `localhost` or a loopback address, for servers without a
/// login. It prevents DNS rebinding, which [`same_site`] cannot detect.
///
/// A proxy on the same machine may make requests from anywhere look local.
///
/// ```
/// use axum::{Router, middleware::from_fn, routing::get};
///
/// let routes: Router = Router::new()
///     .route("/orders", get(async || "tea"))
///     .layer(from_fn(devts_nodes::page::this_machine));
/// ```
pub async fn this_machine(request: Request, next: Next) -> Response {
    // DNS rebinding only affects browsers, and browsers always send a host.
    let names_none = request.headers().get(header::HOST).is_none() && request.uri().authority().is_none();
    match names_none || host(&request).is_some_and(is_local_host) {
        true => next.run(request).await,
        false => refused(
            "this page can only be opened as localhost: configure a token to allow access from other machines",
        ),
    }
}

/// Returns the host that a request is addressed to. HTTP/2 carries it in the URI instead of the `Host`
/// header.
fn host(request: &Request) -> Option<&str> {
    match request.headers().get(header::HOST) {
        Some(host) => host.to_str().ok(),
        None => request.uri().authority().map(Authority::as_str),
    }
}

/// The token, hex-encoded so that it is valid in any header. With `None`, only local requests are admitted.
#[derive(Clone, Default)]
pub(super) struct Token(Option<String>);

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() { "a token" } else { "no token" })
    }
}

impl Token {
    pub(super) fn new(token: String) -> Token {
        Token(Some(hex(token.as_bytes())))
    }

    /// Returns the cookie that authenticates later requests. `SameSite=Lax` keeps it working when a link on
    /// another site leads here.
    fn cookie(hex: &str) -> String {
        let page = hash_bytes(hex.as_bytes());
        format!("{COOKIE}_{page:x}={hex}; HttpOnly; SameSite=Lax; Path=/")
    }

    /// Compares the token in constant time, to avoid a timing side channel.
    fn matches_token(&self, provided: &str) -> bool {
        let same = |known: &String| {
            let differences = known.bytes().zip(provided.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
            known.len() == provided.len() && differences == 0
        };
        !provided.is_empty() && self.0.as_ref().is_some_and(same)
    }
}

/// Admits requests that carry the token. If no token is configured, admits only local requests.
pub(super) async fn authorize(State(token): State<Token>, request: Request, next: Next) -> Response {
    if token.0.is_none() {
        return this_machine(request, next).await;
    }
    let provided = parameter(request.uri(), "token").map(|provided| hex(&provided));
    if let Some(provided) = provided.filter(|provided| token.matches_token(provided)) {
        return ([(header::SET_COOKIE, Token::cookie(&provided))], next.run(request).await).into_response();
    }
    let is_known = cookies(request.headers()).any(|known| token.matches_token(known));
    match is_known {
        true => next.run(request).await,
        false => refused("this page needs its token: add ?token=... to the address"),
    }
}

/// Returns the tokens in the request's cookies.
fn cookies(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.filter(|(name, _)| name.starts_with(COOKIE)).map(|(_, value)| value)
}

fn is_local_host(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or("");
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

fn refused(why: &str) -> Response {
    (StatusCode::FORBIDDEN, format!("{why}\n")).into_response()
}

/// Hex-encodes a token. A plus sign is treated as a space, because that is what it means in a query string.
fn hex(token: &[u8]) -> String {
    token.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{:02x}", if *byte == b'+' { b' ' } else { *byte });
        text
    })
}

/// Returns the decoded value of a query parameter.
pub(super) fn parameter(address: &Uri, name: &str) -> Option<Vec<u8>> {
    let mut parts = address.query()?.split('&').filter_map(|part| part.split_once('='));
    parts.find(|(known, _)| *known == name).map(|(_, value)| decoded(value))
}

/// Percent-decodes a value from a query string.
fn decoded(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, more @ ..] = rest {
        let hex = more.get(..2).and_then(|hex| std::str::from_utf8(hex).ok());
        let byte = hex.filter(|_| *first == b'%').and_then(|hex| u8::from_str_radix(hex, 16).ok());
        bytes.push(byte.unwrap_or(if *first == b'+' { b' ' } else { *first }));
        rest = if byte.is_some() { &more[2..] } else { more };
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    #[test]
    fn only_localhost_and_loopback_addresses_are_local() {
        for host in ["localhost", "LOCALHOST:80", "127.0.0.1:8080", "127.1.2.3", "[::1]:1", "[::1]"] {
            assert!(is_local_host(host), "{host}");
        }
        for host in ["", "localhost.example", "10.0.0.1", "[::2]:1", "127.0.0.1.example:80"] {
            assert!(!is_local_host(host), "{host}");
        }
    }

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

    #[test]
    fn token_can_contain_any_character() {
        let token = Token::new("a b;%ü".into());
        assert!(token.matches_token(&hex(&decoded("a+b%3B%25%C3%BC"))));
        assert!(!token.matches_token(&hex(b"a b")) && !token.matches_token(""));
        assert!(!Token::default().matches_token(""));
        assert!(!Token::new(String::new()).matches_token(""), "an empty token must reject every request");
        let base64 = Token::new("x+/y==".into());
        assert!(
            ["x+/y==", "x%2B%2Fy%3D%3D"]
                .iter()
                .all(|provided| base64.matches_token(&hex(&decoded(provided))))
        );
    }
}
