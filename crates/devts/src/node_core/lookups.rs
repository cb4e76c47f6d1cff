//! Resolves the host names of seed addresses. A lookup outlives the dial that started it, so slow DNS delays
//! a join but does not prevent it.

use crate::error;
use crate::node_core::Core;
use crate::sync::{lock, within};
use devts_proto::sorted::SortedMap;
use devts_rt::BoxFuture;
use futures_util::FutureExt;
use futures_util::future::Shared;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The timeout for a name without cached addresses. Resolvers fall back to their second server after 5 s, and
/// the name of a machine that is booting may not resolve for several seconds.
const FIRST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a dial waits for a fresh lookup before it uses the cached addresses.
const REPEATED_TIMEOUT: Duration = Duration::from_millis(500);

/// The maximum number of previously dialled addresses to remember per name. Successive lookups may return
/// different subsets.
const MAX_REMEMBERED: usize = 1024;

type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;
type Lookup = Shared<BoxFuture<Answer>>;

/// The lookup state of one host name.
#[derive(Default)]
struct NameState {
    /// The time at which the name was first looked up, on the runtime's clock.
    since: Duration,
    /// The addresses from the last successful lookup. They are used while DNS is failing.
    known: Vec<SocketAddr>,
    /// The addresses that earlier dials connected to, most recent last.
    connected_to: Vec<SocketAddr>,
    pending: Option<Lookup>,
    /// The error of the last lookup.
    failure: Option<String>,
}

/// The lookup state of all seed names.
#[derive(Default)]
pub(crate) struct Lookups(Mutex<SortedMap<String, NameState>>);

impl std::fmt::Debug for Lookups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Lookups")
    }
}

impl Lookups {
    /// Returns the lookup error for `name`, if any.
    pub(crate) fn failure(&self, name: &str) -> Option<String> {
        lock(&self.0).get(name).and_then(|name| name.failure.clone())
    }

    /// Returns the pending lookup, starting one if necessary, and the timeout for it.
    fn begin(&self, core: &Core, name: &str) -> (Lookup, Duration) {
        let mut names = lock(&self.0);
        let state = names
            .entry(name.to_string())
            .or_insert_with(|| NameState { since: core.runtime.now(), ..NameState::default() });
        let lookup = state.pending.get_or_insert_with(|| {
            let answer = core.transport.resolve(name.to_string());
            answer.map(|answer| answer.map_err(Arc::new)).boxed().shared()
        });
        let timeout = if state.known.is_empty() { first_timeout(core) } else { REPEATED_TIMEOUT };
        (lookup.clone(), timeout)
    }

    /// Records that a dial of `name` connected to `address`.
    pub(crate) fn note_dialled(&self, name: &str, address: SocketAddr) {
        if let Some(name) = lock(&self.0).get_mut(name) {
            name.connected_to.retain(|known| *known != address);
            name.connected_to.push(address);
            let excess = name.connected_to.len().saturating_sub(MAX_REMEMBERED);
            name.connected_to.drain(..excess);
        }
    }

    /// Sorts the addresses so that those that were connected to most recently come last. Untried addresses
    /// get priority because the nodes that were already reached may be unable to admit this node.
    pub(crate) fn sort_untried_first(&self, name: &str, addresses: &mut [SocketAddr]) {
        if let Some(name) = lock(&self.0).get(name) {
            addresses.sort_by_key(|address| name.connected_to.iter().position(|known| known == address));
        }
    }

    /// Returns whether `name` was first looked up so recently that it is still worth waiting for it to
    /// resolve.
    pub(crate) fn is_awaited(&self, core: &Core, name: &str) -> bool {
        let age = |name: &NameState| core.runtime.now().saturating_sub(name.since);
        lock(&self.0).get(name).is_some_and(|name| age(name) < first_timeout(core))
    }

    /// Records the result and returns the addresses to dial.
    fn end(&self, core: &Core, name: &str, answer: Option<Answer>) -> Vec<SocketAddr> {
        let mut names = lock(&self.0);
        let state = names.entry(name.to_string()).or_default();
        if answer.is_some() {
            state.pending = None;
        }
        let failure = match answer {
            Some(Ok(addresses)) if !addresses.is_empty() => {
                state.known = addresses;
                None
            }
            Some(Ok(_)) => Some("the name has no address".to_string()),
            Some(Err(error)) => Some(error::line(&error)),
            None if state.known.is_empty() => Some(no_answer().to_string()),
            None => state.failure.clone(),
        };
        state.failure.clone_from(&failure);
        let known = state.known.clone();
        drop(names);
        if let Some(why) = failure {
            let text = format!("cannot resolve seed address `{name}`: {why}; still trying");
            core.log_problem(log::Level::Warn, "devts", &text, &text);
        }
        known
    }
}

fn first_timeout(core: &Core) -> Duration {
    FIRST_TIMEOUT.min(core.config.join_timeout / 2)
}

/// Resolves a seed address. Returns an empty list if its name does not resolve in time.
pub(crate) async fn resolve(core: &Core, name: &str) -> Vec<SocketAddr> {
    if let Ok(address) = name.parse() {
        return vec![address];
    }
    let (lookup, timeout) = core.lookups.begin(core, name);
    let answer = within(&*core.runtime, timeout, lookup).await;
    core.lookups.end(core, name, answer)
}

/// Returns the error for a lookup that timed out.
pub(crate) fn no_answer() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the name service does not answer")
}
