//! Warns when all clients seem to share the address of a proxy, and therefore one rate limit.

use super::network::PRIVATE;
use devts_store::__private::sync::lock;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// How many suspicious requests in a row show a pattern. Single ones are normal: any client can send the
/// header, and a load balancer's health checks come without it.
const STREAK: u64 = 100;
/// A shorter streak suffices if it names this many clients, so that the warning precedes most denials.
const CLIENTS: usize = 5;

/// Why the address that a request was attributed to may be that of a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// The address is not trusted, but claims to forward for another.
    Untrusted {
        /// A client can forge this address, so it may lead to a warning, but never to a key.
        forwards_for: Option<IpAddr>,
        /// The configured number of proxies, or 0 if they are listed by address.
        hops: usize,
    },
    /// The address is that of a trusted proxy, which has not named a client.
    NoClient,
}

#[derive(Debug, Default)]
pub(super) struct Suspicions {
    streak: AtomicU64,
    /// Up to [`CLIENTS`] addresses that untrusted senders have forwarded for during the streak.
    clients: Mutex<BTreeSet<IpAddr>>,
    /// The causes are counted separately, so that the health checks of an idle service hide no other warning.
    untrusted_alarms: AtomicU64,
    no_client_alarms: AtomicU64,
}

impl Suspicions {
    #[expect(clippy::disallowed_macros, reason = "an extractor has no node, and `is_due` bounds the lines")]
    pub(super) fn record(&self, address: IpAddr, suspicion: Option<Suspicion>) {
        let Some(suspicion) = suspicion else { return self.end_streak() };
        let is_long_streak = self.streak.fetch_add(1, Relaxed) + 1 >= STREAK;
        let should_warn = match suspicion {
            Suspicion::Untrusted { forwards_for, .. } => {
                let is_private = PRIVATE.iter().any(|network| network.contains(address));
                let is_proxy = is_long_streak || is_private || self.count_client(forwards_for) == CLIENTS;
                is_proxy && is_due(&self.untrusted_alarms)
            }
            Suspicion::NoClient => is_long_streak && is_due(&self.no_client_alarms),
        };
        if should_warn {
            log::warn!(
                target: "devts::hub",
                "all clients behind {address} share one rate limit: it {suspicion}"
            );
        }
    }

    fn end_streak(&self) {
        if self.streak.swap(0, Relaxed) > 0 {
            lock(&self.clients).clear();
        }
    }

    /// Adds a client to the streak, and returns the number of distinct clients.
    fn count_client(&self, client: Option<IpAddr>) -> usize {
        let mut clients = lock(&self.clients);
        if clients.len() < CLIENTS {
            clients.extend(client);
        }
        clients.len()
    }
}

impl fmt::Display for Suspicion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Suspicion::Untrusted { hops: 0, .. } => f.write_str(
                "forwards requests, but is not trusted. If it is your proxy, add it to `TrustedProxies`",
            ),
            Suspicion::Untrusted { hops, .. } => write!(
                f,
                "forwards requests, but is not trusted. If it is your proxy or the public address of your \
                 load balancer, count it with `TrustedProxies::hops({})`. Otherwise change nothing, because \
                 clients could then choose their own addresses",
                hops + 1
            ),
            Suspicion::NoClient => f.write_str(
                "is a trusted proxy, but names no client. Configure it to append to `X-Forwarded-For`",
            ),
        }
    }
}

/// Counts an occurrence, and returns whether to log it. That is the case for the 1st, 16th, 256th and so on,
/// which limits the log without a node or a clock.
fn is_due(occurrences: &AtomicU64) -> bool {
    let count = occurrences.fetch_add(1, Relaxed) + 1;
    count.is_power_of_two() && count.trailing_zeros().is_multiple_of(4)
}
