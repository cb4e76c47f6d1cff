//! Identifies the client of a request by its IP address, also behind reverse proxies.

use super::App;
use super::http::HttpError;
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// The address of a client, as the key of a rate limit.
///
/// For IPv6 it is the /64 network, because a client can choose the rest of its address.
pub(super) struct ClientAddress(pub(super) IpAddr);

impl FromRequestParts<App> for ClientAddress {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<ClientAddress, HttpError> {
        let ConnectInfo(peer) = ConnectInfo::<SocketAddr>::from_request_parts(parts, app).await?;
        let address = forwarded_for(&parts.headers, app.settings.proxies).unwrap_or(peer.ip());
        Ok(ClientAddress(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
            address => address,
        }))
    }
}

/// Returns the address from which the outermost of `proxies` proxies has received the request.
///
/// Each proxy appends one entry to `X-Forwarded-For`. Any entries before those come from the client, and may
/// be forged or not even be text.
fn forwarded_for(headers: &HeaderMap, proxies: usize) -> Option<IpAddr> {
    let lines = headers.get_all("x-forwarded-for").iter();
    let mut entries = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let entry = entries.nth_back(proxies.checked_sub(1)?)?;
    str::from_utf8(entry).ok()?.trim().parse().ok()
}
