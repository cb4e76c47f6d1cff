//! [`ClientAddress`], and how it is found for a request.

use super::proxies::TrustedProxies;
use crate::peer_address::peer_address;
use http::StatusCode;
use http::request::Parts;
use std::fmt;
use std::net::IpAddr;
use std::sync::LazyLock;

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
/// network are one key, because a client can choose the rest of its address. The key differs from every
/// string.
///
/// [`RateLimitLayer`](crate::rate_limit::RateLimitLayer) inserts it into the extensions of the request. With
/// the feature `axum` it is an extractor, which also works without that layer. It then takes the
/// `TrustedProxies` from the extensions, and responds with 500 if `ConnectInfo` is missing.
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
    key: [u8; 10],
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
        // UTF-8 never contains 0xff, and a header value never contains 4 or 6. A client that chooses its own
        // key therefore cannot use up the limit of an address. All releases must produce the same bytes.
        let mut key = [0xff, if ip.is_ipv4() { 4 } else { 6 }, 0, 0, 0, 0, 0, 0, 0, 0];
        match ip {
            IpAddr::V4(ip) => key[2..6].copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => key[2..].copy_from_slice(&ip.octets()[..8]),
        }
        ClientAddress { ip, key }
    }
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
