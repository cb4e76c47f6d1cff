//! Keeps the node's address in sync with its advertised host name.
//!
//! The name can resolve to another address at any time: a DHCP lease changes, or DNS still points to the
//! host that this one replaced.

use super::listen::best;
use crate::node_core::Core;
use crate::sync::oneshot::{Receiver, Sender, oneshot};
use crate::sync::{lock, within};
use crate::text::address::is_link_local;
use log::Level;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The minimum time between two lookups, however many links close.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The bounds of the exponential backoff between lookups while no link closes.
const FIRST_BACKOFF: Duration = Duration::from_secs(4);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The driver's handle to the task that resolves the advertised name.
#[derive(Clone, Default)]
pub(super) struct NameWatcher {
    wake: Arc<Mutex<Option<Sender<()>>>>,
}

impl NameWatcher {
    /// Starts the task, if the node advertises a host name.
    pub(super) fn start(&self, core: &Arc<Core>) {
        if lock(&core.addresses.advertised_name).is_some() {
            core.tasks.spawn(self.clone().run(core.clone()));
        }
    }

    /// Triggers an early lookup. A host that changes its address loses its connections, so a closed link is
    /// the first sign of the change.
    pub(super) fn link_closed(&self) {
        let wake = lock(&self.wake).take();
        if let Some(wake) = wake {
            wake.send(());
        }
    }

    fn next_closed_link(&self) -> Receiver<()> {
        let (sender, receiver) = oneshot();
        *lock(&self.wake) = Some(sender);
        receiver
    }

    async fn run(self, core: Arc<Core>) {
        let mut backoff = FIRST_BACKOFF;
        let mut link_closed = self.next_closed_link();
        loop {
            core.runtime.sleep(MIN_INTERVAL).await;
            backoff = match within(&*core.runtime, backoff, link_closed).await {
                Some(_) => FIRST_BACKOFF,
                None => MAX_BACKOFF.min(backoff * 2),
            };
            // Subscribe before the lookup, so that a link that closes during it triggers another one.
            link_closed = self.next_closed_link();
            let Some((name, bound)) = lock(&core.addresses.advertised_name).clone() else { return };
            let answer = within(&*core.runtime, LOOKUP_TIMEOUT, core.transport.resolve(name.clone())).await;
            let resolved = answer.and_then(Result::ok).unwrap_or_default();
            let current = core.address();
            if let Some(address) = replacement(current, bound, &resolved)
                && core.set_resolved_address(address)
            {
                let text = format!("`{name}` now resolves to {address}: advertising it instead of {current}");
                core.log_line(Level::Info, "devts::membership", text);
            }
        }
    }
}

/// Returns the address to advertise instead of `current`, if any.
fn replacement(current: SocketAddr, bound: SocketAddr, resolved: &[SocketAddr]) -> Option<SocketAddr> {
    // If the node is bound to exactly the address that it advertises, it does not listen on any other
    // address. A different DNS result then means that the name has been given to another host.
    if resolved.contains(&current) || current == bound {
        return None;
    }
    // While DNS or the network is down, many systems resolve their own name to a loopback or link-local
    // address.
    let is_local = |address: &SocketAddr| address.ip().is_loopback() || is_link_local(address.ip());
    best(resolved, bound).filter(|address| !is_local(address) || is_local(&current))
}
