//! [`Shared`], the state of a hub that its clients use without a turn.

use super::rate_limit::shortcut::Shortcut;
use devts::Cluster;
use devts::parts::{Encoded, Subscriptions};
use devts::toolkit::extension;
use std::sync::{Arc, OnceLock};

/// The hub fills it when it joins, which is before it has handles.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) shortcut: Shortcut,
    #[cfg(feature = "tower")]
    pub(crate) fallback: std::sync::Mutex<super::rate_limit::fallback::Fallback>,
    /// Lets a subscription take effect at once.
    pub(super) subscriptions: OnceLock<Subscriptions<Encoded>>,
}

impl Shared {
    pub(crate) fn of(hub: &Cluster) -> Arc<Shared> {
        extension(hub)
    }
}
