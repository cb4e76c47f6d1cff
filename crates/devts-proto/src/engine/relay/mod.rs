//! Tunnels, which connect two members through other members when they cannot dial each other.
//!
//! [`paths`] chooses routes, [`tunnels`] implements the endpoints, and [`forward`] relays for other nodes.

pub(super) mod forward;
pub(super) mod paths;
pub(super) mod tunnels;

use paths::Paths;
use tunnels::Tunnels;

/// The tunnels that end at this node, and the state for routing them.
#[derive(Debug, Default)]
pub(super) struct Relay {
    pub(super) tunnels: Tunnels,
    pub(super) paths: Paths,
}

#[cfg(test)]
mod tests;
