//! [`ClientAddress`], and how it is found for a request.

use super::proxies::TrustedProxies;
use crate::peer_address::peer_address;
use http::StatusCode;
use http::request::Parts;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;

type Key = [u8; 10];

// The tags that say which kind of address a key contains.
const IPV4: u8 = 4;
const LOCAL_NAT64: u8 = 5;
const IPV6: u8 = 6;

/// The status and the body of a response.
pub(super) type Rejection = (StatusCode, &'static str);

pub(super) const NO_PEER: Rejection = (
    StatusCode::INTERNAL_SERVER_ERROR,
    "cannot find the client's address, because the request does not carry that of its connection. With axum, \
     enable the feature `axum` of devts-nodes and serve \
     `router.into_make_service_with_connect_info::<SocketAddr>()`. With another server, insert the peer's \
     `SocketAddr` into the extensions of each request",
);

/// The IP address of a request's client, also behind [trusted proxies](TrustedProxies).
///
/// Pass it to a [`RateLimiter`](crate::rate_limit::RateLimiter) as the key. All IPv6 addresses of a /64
/// network are one key, because a client can choose the rest of its address. NAT64, Teredo and 6to4
/// addresses have a key for each IPv4 address that they embed. The key differs from every string.
///
/// The NAT64 prefixes are `64:ff9b::/96` and `64:ff9b:1::/48`. Behind a translator with another prefix,
/// derive the [key](crate::rate_limit::RateLimitLayer::key) from [`ip`](ClientAddress::ip).
///
/// [`RateLimitLayer`](crate::rate_limit::RateLimitLayer) inserts it into the extensions of the request. With
/// the feature `axum` it is an extractor, which also works without that layer. It then takes the
/// `TrustedProxies` from the extensions, and responds with 500 if the peer's address is missing.
///
/// # Examples
///
/// ```
/// use axum::{Extension, Router, routing::get};
/// use devts_nodes::rate_limit::{ClientAddress, TrustedProxies};
///
/// let app: Router = Router::new()
///     .route("/ip", get(async |client: ClientAddress| client.to_string()))
///     .layer(Extension("10.0.0.0/8".parse::<TrustedProxies>()?));
/// # devts::Result::Ok(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClientAddress {
    ip: IpAddr,
    key: Key,
}

impl ClientAddress {
    /// Returns the complete address. An IPv4-mapped address is returned as IPv4.
    pub fn ip(&self) -> IpAddr {
        self.ip
    }

    /// Finds the client of a request. Without `proxies`, it uses what an outer layer has provided.
    pub(super) fn of(request: &Parts, proxies: Option<&TrustedProxies>) -> Option<ClientAddress> {
        static NO_PROXIES: LazyLock<TrustedProxies> = LazyLock::new(TrustedProxies::default);
        if let (None, Some(address)) = (proxies, request.extensions.get::<ClientAddress>()) {
            return Some(*address);
        }
        let proxies = proxies.or_else(|| request.extensions.get()).unwrap_or(&NO_PROXIES);
        Some(proxies.client(peer_address(&request.extensions)?.ip(), &request.headers).into())
    }
}

impl From<IpAddr> for ClientAddress {
    fn from(ip: IpAddr) -> ClientAddress {
        let ip = ip.to_canonical();
        let key = match ip {
            IpAddr::V4(ip) => key(IPV4, &ip.octets()),
            IpAddr::V6(ip) => ipv6_key(ip),
        };
        ClientAddress { ip, key }
    }
}

/// Where an address embeds an IPv4 address, its /64 network does not identify a client: all clients of a
/// translator or a Teredo server share one network, and a 6to4 client has 65 536 of them.
fn ipv6_key(ip: Ipv6Addr) -> Key {
    let octets = ip.octets();
    match ip.segments() {
        // NAT64 with the well-known prefix (RFC 6052).
        [0x64, 0xff9b, 0, 0, 0, 0, ..] => key(IPV4, &octets[12..]),
        // NAT64 with a local-use prefix (RFC 8215). Under a prefix of less than 96 bits, the address ends in
        // zeros and the position of the IPv4 address is unknown, so the key covers all positions.
        [0x64, 0xff9b, 1, ..] if octets[13..] == [0; 3] => key(LOCAL_NAT64, &octets[6..13]),
        [0x64, 0xff9b, 1, ..] => key(IPV4, &octets[12..]),
        // Teredo (RFC 4380) inverts the client's address.
        [0x2001, 0, ..] => key(IPV4, &(!ip).octets()[12..]),
        // 6to4 (RFC 3056).
        [0x2002, ..] => key(IPV4, &octets[2..6]),
        _ => key(IPV6, &octets[..8]),
    }
}

/// UTF-8 never contains 0xff, and a header value never contains a tag. A client that chooses its own key
/// therefore cannot use up the limit of an address. If two releases produce different bytes for a client, it
/// has two limits during the upgrade.
fn key(tag: u8, address: &[u8]) -> Key {
    let mut key = [0xff, tag, 0, 0, 0, 0, 0, 0, 0, 0];
    key[2..][..address.len()].copy_from_slice(address);
    key
}

impl AsRef<[u8]> for ClientAddress {
    fn as_ref(&self) -> &[u8] {
        &self.key
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ip.fmt(f)
    }
}

impl fmt::Debug for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientAddress").field(&self.ip).finish()
    }
}

#[cfg(feature = "axum")]
#[cfg_attr(docsrs, doc(cfg(feature = "axum")))]
impl<S: Sync> axum::extract::FromRequestParts<S> for ClientAddress {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<ClientAddress, Rejection> {
        ClientAddress::of(request, None).ok_or(NO_PEER)
    }
}
