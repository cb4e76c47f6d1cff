//! Tracks how long ago each departed process terminated, which is called its *age*.
//!
//! A departed process *expires* at the age of `forget_after`, when its events are dropped. It is *forgotten*
//! at twice that age, when it is removed from the event history.
//!
//! A node passes the ages on across its own restarts, and to peers that adopt its positions. Otherwise every
//! restart and every join would reset the retention period, and a cluster with daily restarts would never
//! forget a process.

use super::EventDelivery;
use crate::engine::env::Env;
use crate::id::{Life, LinkId};
use crate::session::MAX_BODYLESS_MESSAGE;
use crate::time::Instant;
use crate::wire::Hint;
use alloc::vec::Vec;
use core::time::Duration;

/// Maximum number of ages buffered from peers. Far above any real cluster, it bounds the memory that a
/// malicious peer can consume.
const MAX_RECEIVED_AGES: usize = 1 << 16;
/// How long a received age is buffered while waiting for the position or membership claim of its process,
/// which may never arrive.
const POSITION_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum number of departed processes to remember. A snapshot's version vector must be able to hold them,
/// along with the members and the table of forgotten processes.
const MAX_DEPARTED: usize = 1 << 15;
/// Each entry of a version vector takes at most 26 bytes.
const _: () = assert!(
    (MAX_DEPARTED + 2000 + 4096) * 26 <= MAX_BODYLESS_MESSAGE,
    "the version vector of a snapshot must fit into one message"
);

/// The age of a process, received from a peer before the position or membership claim of that process.
#[derive(Debug)]
pub(crate) struct ReceivedAge {
    /// When the process is to be forgotten.
    until: Instant,
    since: Instant,
}

impl EventDelivery {
    /// Returns how long ago `origin` departed. A process that is not in the history counts as old enough to
    /// be forgotten.
    pub(crate) fn age(&self, env: &Env, origin: Life) -> Duration {
        let unnoted = if self.history.knows(origin) { Duration::ZERO } else { env.config.forget_after * 2 };
        self.recorded_age(env, origin).unwrap_or(unnoted)
    }

    /// Returns how long ago `origin` departed, if this node saw the departure or a peer has reported it.
    pub(crate) fn recorded_age(&self, env: &Env, origin: Life) -> Option<Duration> {
        let until = self.departed.get(&origin).or_else(|| Some(&self.received_ages.get(&origin)?.until))?;
        Some((env.config.forget_after * 2).saturating_sub(until.since(env.now)))
    }

    /// Records a process that is outside the view and whose departure this node did not see.
    ///
    /// If no peer has reported its age, the process counts as expired, unless this node holds events of it.
    pub(crate) fn record_departed(&mut self, env: &Env, origin: Life) {
        let announced = self.received_ages.remove(&origin).map(|life| life.until);
        let least = if self.holds_events(origin) { Duration::ZERO } else { env.config.forget_after };
        self.departed.entry(origin).or_insert(announced.unwrap_or(env.forget_at(least)));
    }

    /// Calls [`Self::record_departed`] for every origin in the history that is not in the view.
    pub(crate) fn record_all_departed(&mut self, env: &Env) {
        for origin in self.history.vector().into_keys() {
            if !env.members.is_alive(origin) {
                self.record_departed(env, origin);
            }
        }
    }

    /// Enforces [`MAX_DEPARTED`] by treating excess processes as older than they are. Processes without
    /// events, such as CLI invocations, are chosen first, and then the oldest ones.
    ///
    /// Processes beyond the limit are forgotten. Processes beyond half of the limit expire, so their
    /// positions are no longer announced. This margin is needed because other nodes may have forgotten
    /// slightly more processes, and must not receive the positions of those again.
    pub(super) fn expire_excess_departed(&mut self, env: &Env) {
        if self.departed.len() <= MAX_DEPARTED / 2 {
            return;
        }
        let history = &self.history;
        let ended = self.departed.iter_mut();
        let mut ended: Vec<(bool, &mut Instant)> =
            ended.map(|(origin, until)| (history.position(*origin) > 0, until)).collect();
        ended.sort_unstable_by(|a, b| b.cmp(a));
        for (place, (_, until)) in ended.into_iter().enumerate().skip(MAX_DEPARTED / 2) {
            let left = if place < MAX_DEPARTED { env.config.forget_after } else { Duration::ZERO };
            *until = (env.now + left).min(*until);
        }
    }

    /// Sends the ages of the departed processes among `lives`. The caller then sends the positions or
    /// membership claims of those processes.
    pub(crate) fn send_ages(&self, env: &mut Env, to: LinkId, lives: impl Iterator<Item = Life>) {
        let ended = lives.filter(|origin| !env.members.is_alive(*origin));
        let ages: Vec<(Life, u64)> = ended.map(|origin| (origin, self.age(env, origin).as_secs())).collect();
        if let Some(link) = env.links.get_mut(&to).filter(|_| !ages.is_empty()) {
            link.push_hint(&Hint::Ended(ages));
            env.request_control_write(to);
        }
    }

    /// Buffers ages received from a peer, in seconds.
    pub(crate) fn learn_ages(&mut self, env: &Env, ages: Vec<(Life, u64)>) {
        let capacity = MAX_RECEIVED_AGES.saturating_sub(self.received_ages.len());
        for (origin, age) in ages.into_iter().take(capacity) {
            if !self.departed.contains_key(&origin) {
                let until = env.forget_at(Duration::from_secs(age));
                self.received_ages.insert(origin, ReceivedAge { until, since: env.now });
            }
        }
    }

    /// Drops the buffered ages of processes for which no position has arrived, for example because this node
    /// has already forgotten the process.
    pub(super) fn drop_unused_ages(&mut self, env: &Env) {
        self.received_ages.retain(|_, life| env.now.since(life.since) < POSITION_TIMEOUT);
    }
}
