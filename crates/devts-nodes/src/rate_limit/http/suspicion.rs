//! Warns when all clients seem to share the address of a proxy, and therefore one rate limit.

use super::network::PRIVATE;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// How many suspicious requests in a row show a pattern. Single ones are normal: any client can send the
/// header, and a load balancer's health checks come without it.
const STREAK: u64 = 100;

/// Why the address that a request was attributed to may be that of a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// The address is not trusted, but claims to forward for another.
    Untrusted,
    /// The address is that of a trusted proxy, which has not named a client.
    NoClient,
}

#[derive(Debug, Default)]
pub(super) struct Suspicions {
    streak: AtomicU64,
    alarms: AtomicU64,
}

impl Suspicions {
    #[expect(clippy::disallowed_macros, reason = "an extractor has no node, and `is_due` bounds the lines")]
    pub(super) fn record(&self, address: IpAddr, suspicion: Option<Suspicion>) {
        let Some(suspicion) = suspicion else { return self.streak.store(0, Relaxed) };
        let is_certain =
            suspicion == Suspicion::Untrusted && PRIVATE.iter().any(|network| network.contains(address));
        if self.streak.fetch_add(1, Relaxed) + 1 < STREAK && !is_certain {
            return;
        }
        if !is_due(&self.alarms) {
            return;
        }
        let cause = match suspicion {
            Suspicion::Untrusted => {
                "forwards requests, but is not trusted. If it is your proxy, add it to `TrustedProxies`"
            }
            Suspicion::NoClient => {
                "is a trusted proxy, but names no client. Configure it to append to `X-Forwarded-For`"
            }
        };
        log::warn!(target: "devts::hub", "all clients behind {address} share one rate limit: it {cause}");
    }
}

/// Counts an occurrence, and returns whether to log it. That is the case for the 1st, 16th, 256th and so on,
/// which limits the log without a node or a clock.
fn is_due(occurrences: &AtomicU64) -> bool {
    let count = occurrences.fetch_add(1, Relaxed) + 1;
    count.is_power_of_two() && count.trailing_zeros().is_multiple_of(4)
}
