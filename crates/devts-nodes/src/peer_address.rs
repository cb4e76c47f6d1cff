//! Finds the address from which the connection of an HTTP request comes.

use http::Extensions;
use std::net::SocketAddr;

/// Returns the address in axum's `ConnectInfo`, or the `SocketAddr` that another server has inserted.
pub(crate) fn peer_address(extensions: &Extensions) -> Option<SocketAddr> {
    #[cfg(feature = "axum")]
    {
        use axum::extract::connect_info::{ConnectInfo, MockConnectInfo};
        let connected = extensions.get().map(|ConnectInfo::<SocketAddr>(peer)| *peer);
        let mocked = || extensions.get().map(|MockConnectInfo::<SocketAddr>(peer)| *peer);
        if let Some(peer) = connected.or_else(mocked) {
            return Some(peer);
        }
    }
    extensions.get().copied()
}
