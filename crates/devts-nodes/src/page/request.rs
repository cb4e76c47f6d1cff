//! Reads the host, the headers and the query parameters of a request.

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{Uri, header};
use percent_encoding::percent_decode_str;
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
    let (_, value) = parts.find(|(known, _)| *known == name)?;
    Some(percent_decode_str(&value.replace('+', " ")).collect())
}
