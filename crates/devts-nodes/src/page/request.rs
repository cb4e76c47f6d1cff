//! Reads the host, the headers and the query parameters of a request.

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{Uri, header};
use std::net::IpAddr;

/// Returns the host that a request is addressed to. HTTP/2 carries it in the URI instead of the `Host`
/// header.
pub(super) fn host(request: &Request) -> Option<&str> {
    match request.headers().get(header::HOST) {
        Some(host) => host.to_str().ok(),
        None => request.uri().authority().map(Authority::as_str),
    }
}

/// Returns the host of a request, with its port, if that is `localhost` or a loopback address. A client can
/// name any host, so this says nothing about where the client is.
pub(super) fn loopback_host(request: &Request) -> Option<String> {
    let authority: Authority = host(request)?.parse().ok()?;
    let name = authority.host();
    let is_loopback = name.eq_ignore_ascii_case("localhost")
        || name.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let port = authority.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
    is_loopback.then(|| format!("{name}{port}"))
}

/// Returns the first value of a header, if it is ASCII.
pub(super) fn header_text<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    request.headers().get(name)?.to_str().ok()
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
