//! The token of a page, and the cookie that stores it after the first visit.

use super::request::{header_text, loopback_host, parameter};
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use devts_store::__private::hash::hash_bytes;
use std::fmt::{self, Write};

/// The name prefix of the cookie. A hash of the token is appended, because browsers send a host's cookies to
/// all of its ports, and each port may serve a different page.
const COOKIE: &str = "devts_page";
/// How many cookies of other tokens a browser keeps. Each start of a program may generate a token, and
/// servers refuse a request whose headers have grown too large.
const MAX_OTHER_COOKIES: usize = 15;

/// Returns a token of 128 random bits from the operating system, for [`Page::token`](super::Page::token) and
/// [`require_token`](super::require_token). It needs no escaping in an address.
///
/// # Panics
///
/// Panics if the operating system provides no random numbers.
pub fn generate_token() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("a system that runs a node has a random number generator");
    format!("{:032x}", u128::from_le_bytes(bytes))
}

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

    pub(super) fn is_in(&self, request: &Request) -> bool {
        self.is_in_query(request) || page_cookies(request).iter().any(|(_, value)| self.matches(value))
    }

    fn is_in_query(&self, request: &Request) -> bool {
        parameter(request.uri(), "token").is_some_and(|provided| self.matches(&hex(&provided)))
    }

    /// Returns the `Set-Cookie` headers for a request that has this token. `SameSite=Lax` keeps the cookie
    /// working when a link on another site leads here.
    pub(super) fn cookies_to_set(&self, request: &Request) -> Vec<HeaderValue> {
        // A proxy can hide HTTPS on the first visit. The cookie then becomes `Secure` with the next request.
        let is_secure = uses_https(request);
        if !is_secure && !self.is_in_query(request) {
            return Vec::new();
        }
        let name = format!("{COOKIE}_{:x}", hash_bytes(self.0.as_bytes()));
        let secure = if is_secure { "; Secure" } else { "" };
        let cookie = format!("{name}={}{secure}; HttpOnly; SameSite=Lax; Path=/", self.0);
        // Browsers list the oldest cookie first.
        let others = page_cookies(request).into_iter().rev().filter(|(other, _)| *other != name);
        let expired = others.skip(MAX_OTHER_COOKIES).map(|(other, _)| format!("{other}=; Max-Age=0; Path=/"));
        std::iter::once(cookie).chain(expired).filter_map(|cookie| cookie.try_into().ok()).collect()
    }

    /// Compares the token in constant time, to avoid a timing side channel.
    fn matches(&self, provided: &str) -> bool {
        let differences = self.0.bytes().zip(provided.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
        !provided.is_empty() && self.0.len() == provided.len() && differences == 0
    }
}

/// Returns the names and values of the cookies that any page has set.
fn page_cookies(request: &Request) -> Vec<(&str, &str)> {
    let headers = request.headers().get_all(header::COOKIE).iter();
    // The header also has the cookies of other applications, which can contain any bytes.
    let cookies = headers.flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    let cookies = cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='));
    cookies.filter(|(name, _)| name.starts_with(COOKIE)).collect()
}

/// Returns whether the client has sent the request over HTTPS. A client that forges the headers only changes
/// its own cookie.
fn uses_https(request: &Request) -> bool {
    let first_hop = |name| header_text(request, name)?.split(',').next();
    let forwarded = first_hop("forwarded")
        .and_then(|hop| hop.split(';').find_map(|field| field.trim().strip_prefix("proto=")));
    let site = header_text(request, "sec-fetch-site");
    let own_page = header_text(request, "referer").filter(|_| site == Some("same-origin"));
    let own_scheme = own_page.and_then(|address| address.split(':').next());
    match own_scheme.or(first_hop("x-forwarded-proto")).or(forwarded).or(request.uri().scheme_str()) {
        Some(scheme) => scheme.trim_matches([' ', '"']).eq_ignore_ascii_case("https"),
        // Browsers send `Sec-Fetch-Site` only over HTTPS and to their own machine.
        None => site.is_some() && loopback_host(request).is_none(),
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
