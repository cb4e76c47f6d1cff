//! The token of a page, and the cookie that stores it after the first visit.

use super::locality::foreign_sign;
use super::request::{header_text, parameter};
use axum::extract::Request;
use axum::http::header;
use devts_store::internal::hash::hash_bytes;
use std::fmt::{self, Write};

/// The name prefix of the cookie. A hash of the token is appended, because browsers send a host's cookies to
/// all of its ports, and each port may serve a different page.
const COOKIE: &str = "devts_page";

/// A token, hex-encoded so that it is valid in any header.
#[derive(Clone)]
pub(super) struct Token(String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a token")
    }
}

impl Token {
    pub(super) fn new(text: &str) -> Token {
        Token(hex(text.as_bytes()))
    }

    pub(super) fn is_in_query(&self, request: &Request) -> bool {
        parameter(request.uri(), "token").is_some_and(|provided| self.matches(&hex(&provided)))
    }

    pub(super) fn is_in_cookie(&self, request: &Request) -> bool {
        request.headers().get_all(header::COOKIE).iter().any(|header| {
            // The header also has the cookies of other applications, which can contain any bytes.
            let cookies = String::from_utf8_lossy(header.as_bytes());
            let mut cookies = cookies.split(';').filter_map(|cookie| cookie.trim().split_once('='));
            cookies.any(|(name, value)| name.starts_with(COOKIE) && self.matches(value))
        })
    }

    /// Returns the cookie that authenticates the requests after this one. `SameSite=Lax` keeps it working
    /// when a link on another site leads here.
    pub(super) fn cookie(&self, request: &Request) -> String {
        let page = hash_bytes(self.0.as_bytes());
        let secure = if uses_https(request) { "; Secure" } else { "" };
        format!("{COOKIE}_{page:x}={}{secure}; HttpOnly; SameSite=Lax; Path=/", self.0)
    }

    /// Compares the token in constant time, to avoid a timing side channel.
    fn matches(&self, provided: &str) -> bool {
        let differences = self.0.bytes().zip(provided.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
        !provided.is_empty() && self.0.len() == provided.len() && differences == 0
    }
}

/// Returns whether the client has sent the request over HTTPS. A client that forges the headers only changes
/// its own cookie.
fn uses_https(request: &Request) -> bool {
    let first_hop = |name| header_text(request, name)?.split(',').next();
    let forwarded = first_hop("forwarded")
        .and_then(|hop| hop.split(';').find_map(|field| field.trim().strip_prefix("proto=")));
    match first_hop("x-forwarded-proto").or(forwarded).or(request.uri().scheme_str()) {
        Some(scheme) => scheme.trim_matches([' ', '"']).eq_ignore_ascii_case("https"),
        // Browsers send `Sec-Fetch-Site` only over HTTPS and to their own machine.
        None => request.headers().contains_key("sec-fetch-site") && foreign_sign(request).is_some(),
    }
}

/// Hex-encodes a token. A plus sign is treated as a space, because that is what it means in a query string.
fn hex(token: &[u8]) -> String {
    token.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{:02x}", if *byte == b'+' { b' ' } else { *byte });
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    fn accepts(token: &str, provided: &str) -> bool {
        let request = Request::builder().uri(format!("/?token={provided}")).body(Body::empty()).unwrap();
        Token::new(token).is_in_query(&request)
    }

    #[test]
    fn token_can_contain_any_character() {
        assert!(accepts("a b;%ü", "a+b%3B%25%C3%BC"));
        assert!(!accepts("a b;%ü", "a+b") && !accepts("a b;%ü", ""));
        assert!(!accepts("", ""), "an empty token must reject every request");
        assert!(accepts("x+/y==", "x+/y==") && accepts("x+/y==", "x%2B%2Fy%3D%3D"));
    }
}
