//! Resolves the names of seed addresses. A lookup continues after the dial that began it, so a slow name service delays a node but does not
//! keep it out.

use crate::error;
use crate::node_core::Core;
use crate::sync::lock;
use crate::sync::within;
use devts_rt::BoxFuture;
use futures_util::FutureExt;
use futures_util::future::Shared;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a node waits for a name without known addresses. Resolvers ask their second server after 5 s, and the names of machines that start
/// are unknown for some seconds.
const FIRST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a dial waits before it uses the known addresses.
const REPEATED_TIMEOUT: Duration = Duration::from_millis(500);

/// How many addresses of a name are remembered for the order of dials. A lookup can return some of them, and others the next time.
const MAX_REMEMBERED: usize = 1024;

type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;
type Lookup = Shared<BoxFuture<Answer>>;

/// The state of one name.
#[derive(Default)]
struct Name {
    /// When it was first looked up, on the runtime's clock.
    since: Duration,
    /// The addresses of the last successful lookup, which are dialled while the name service fails.
    known: Vec<SocketAddr>,
    /// The addresses to which dials have led, the last one at the end.
    led_to: Vec<SocketAddr>,
    pending: Option<Lookup>,
    /// Why the name does not resolve.
    failure: Option<String>,
}

/// All names of this node's seed addresses.
#[derive(Default)]
pub(crate) struct Lookups(Mutex<BTreeMap<String, Name>>);

impl std::fmt::Debug for Lookups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Lookups")
    }
}

impl Lookups {
    /// Why this name does not resolve, if so.
    pub(crate) fn failure(&self, name: &str) -> Option<String> {
        lock(&self.0).get(name).and_then(|name| name.failure.clone())
    }

    /// The pending lookup or a new one, and how long to wait for it.
    fn begin(&self, core: &Core, name: &str) -> (Lookup, Duration) {
        let mut names = lock(&self.0);
        let state = names
            .entry(name.to_string())
            .or_insert_with(|| Name { since: core.runtime.now(), ..Name::default() });
        let lookup = state.pending.get_or_insert_with(|| {
            let answer = core.transport.resolve(name.to_string());
            answer.map(|answer| answer.map_err(Arc::new)).boxed().shared()
        });
        let timeout = if state.known.is_empty() { first_timeout(core) } else { REPEATED_TIMEOUT };
        (lookup.clone(), timeout)
    }

    /// A dial of this name has led to this address.
    pub(crate) fn note_dialled(&self, name: &str, address: SocketAddr) {
        if let Some(name) = lock(&self.0).get_mut(name) {
            name.led_to.retain(|known| *known != address);
            name.led_to.push(address);
            let excess = name.led_to.len().saturating_sub(MAX_REMEMBERED);
            name.led_to.drain(..excess);
        }
    }

    /// Sorts the addresses of a name, so that a dial leads to those again last to which earlier ones have led. The nodes there may not admit this one.
    pub(crate) fn put_last(&self, name: &str, addresses: &mut [SocketAddr]) {
        if let Some(name) = lock(&self.0).get(name) {
            addresses.sort_by_key(|address| name.led_to.iter().position(|known| known == address));
        }
    }

    /// Whether a name without known addresses may still resolve soon.
    pub(crate) fn is_awaited(&self, core: &Core, name: &str) -> bool {
        let age = |name: &Name| core.runtime.now().saturating_sub(name.since);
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

/// The addresses of a seed. Empty if its name does not resolve in time.
pub(crate) async fn resolve(core: &Core, name: &str) -> Vec<SocketAddr> {
    if let Ok(address) = name.parse() {
        return vec![address];
    }
    let (lookup, timeout) = core.lookups.begin(core, name);
    let answer = within(&*core.runtime, timeout, lookup).await;
    core.lookups.end(core, name, answer)
}

/// The error of a lookup that does not end.
pub(crate) fn no_answer() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the name service does not answer")
}
