//! Decides whether the client of a request is on this machine.
//!
//! Only the peer's address can show that, because a client chooses its own headers. Headers can only speak
//! against it: a loopback peer may be a proxy, or a browser that a web site has misled by DNS rebinding.

use super::request::{header_text, host};
use crate::peer_address::peer_address;
use axum::extract::Request;
use axum::http::{Version, header};
use std::net::IpAddr;

/// The beginnings of the header names that proxies, tunnels and sidecars add.
const PROXY_HEADERS: [&str; 9] = [
    "cdn-loop",
    "cf-connecting-ip",
    "forwarded",
    "true-client-ip",
    "via",
    "x-client-ip",
    "x-envoy-",
    "x-forwarded-",
    "x-real-ip",
];

pub(super) enum Locality {
    Local,
    /// The headers look local, but the server does not provide the peer's address.
    UnknownPeer,
    /// The client may be anywhere, for this reason.
    Foreign(&'static str),
}

pub(super) fn locality(request: &Request) -> Locality {
    match (peer_address(request.extensions()), foreign_sign(request)) {
        (Some(peer), _) if !peer.ip().to_canonical().is_loopback() => {
            Locality::Foreign("the request does not come from a loopback address")
        }
        (_, Some(sign)) => Locality::Foreign(sign),
        (Some(_), None) => Locality::Local,
        (None, None) => Locality::UnknownPeer,
    }
}

/// Returns what shows that the client has addressed another host than localhost, or has gone through a proxy.
pub(super) fn foreign_sign(request: &Request) -> Option<&'static str> {
    // Browsers and proxies always name a host. Only a hand-written request has none.
    let has_host = request.headers().contains_key(header::HOST) || request.uri().authority().is_some();
    if has_host && !host(request).is_some_and(is_local_host) {
        Some("the request is not addressed to localhost")
    } else if has_proxy_header(request) {
        Some("the request has a header that proxies add")
    } else if has_host && request.version() == Version::HTTP_10 {
        Some("the request uses HTTP/1.0, as proxies do")
    } else if has_rewritten_connection(request) {
        Some("the `Connection` header of the request looks like that of a proxy")
    } else {
        None
    }
}

fn has_proxy_header(request: &Request) -> bool {
    request.headers().keys().any(|name| PROXY_HEADERS.iter().any(|prefix| name.as_str().starts_with(prefix)))
}

/// Returns whether `Connection` differs from what the client itself sends.
///
/// nginx adds no header unless it is configured to, but every proxy replaces this hop-by-hop header. `close`
/// alone proves nothing, because many HTTP libraries send it.
fn has_rewritten_connection(request: &Request) -> bool {
    if request.version() != Version::HTTP_11 {
        return false;
    }
    let connection = header_text(request, "connection").unwrap_or_default().to_ascii_lowercase();
    let agent = header_text(request, "user-agent").unwrap_or_default();
    if connection.contains("upgrade") {
        !request.headers().contains_key(header::UPGRADE)
    } else if agent.starts_with("Mozilla/") {
        connection != "keep-alive"
    } else {
        agent.starts_with("curl/") && connection == "close"
    }
}

fn is_local_host(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    let name = name.unwrap_or("");
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_localhost_and_loopback_addresses_are_local() {
        for host in ["localhost", "LOCALHOST:80", "127.0.0.1:8080", "127.1.2.3", "[::1]:1", "[::1]"] {
            assert!(is_local_host(host), "{host}");
        }
        for host in ["", "localhost.example", "10.0.0.1", "[::2]:1", "127.0.0.1.example:80"] {
            assert!(!is_local_host(host), "{host}");
        }
    }
}
