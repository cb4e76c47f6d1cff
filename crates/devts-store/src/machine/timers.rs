//! The pending timers of a state machine. They are replicated state: only applying a log entry changes them.

use super::digest::Digest;
use crate::support::hash::{hash_bytes, hash_words};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

// These limits decide what a command does, so all releases must have the same ones.
pub(crate) const MAX_TIMERS: usize = 100_000;
const MAX_KEY_LEN: usize = 1 << 10;
const MAX_COMMAND_LEN: usize = 64 << 10;

/// The reason why a timer was not set. An earlier timer with the same key is unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimerError {
    /// 100 000 timers are pending. Replacing one of them still works.
    Full,
    /// The key exceeds 1 KiB, or the encoded command exceeds 64 KiB.
    TooLarge,
    /// The command cannot be encoded, or changes when it is decoded.
    Invalid {
        /// The error of the encoder.
        message: String,
    },
}

impl fmt::Display for TimerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot set a timer: ")?;
        match self {
            TimerError::Full => write!(
                f,
                "{MAX_TIMERS} timers are pending. Cancel some, or keep the deadlines in the state and set one \
                 timer for the earliest"
            ),
            TimerError::TooLarge => f.write_str(
                "its key exceeds 1 KiB or its command exceeds 64 KiB. Keep the data in the state, and refer to \
                 it by an id",
            ),
            TimerError::Invalid { message } => write!(f, "its command cannot be encoded: {message}"),
        }
    }
}

impl std::error::Error for TimerError {}

/// The timers that one command could not set. Nodes report them, because the reply of a fired command has no
/// caller.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refusals {
    pub(super) count: u64,
    pub(super) last: Option<TimerError>,
}

impl Refusals {
    pub(crate) fn record(&mut self, error: &TimerError) {
        self.count += 1;
        self.last = Some(error.clone());
    }
}

/// A command that waits for its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Timer {
    pub(crate) due: Duration,
    /// The user's command, encoded as CBOR.
    pub(crate) command: Bytes,
}

/// The timers that have neither fired nor been cancelled.
///
/// They move into the [`At`](super::At) of every command, so they are only a pointer, which is `None` without
/// timers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PendingTimers(Option<Box<Indexes>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Indexes {
    by_key: BTreeMap<Arc<str>, Timer>,
    /// The order in which the timers fire.
    by_due: BTreeSet<(Duration, Arc<str>)>,
}

impl PendingTimers {
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |timers| timers.by_key.len())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Timer> {
        self.0.as_ref()?.by_key.get(key)
    }

    /// Returns the timers with their keys, in the order in which they fire.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Timer)> {
        self.0.iter().flat_map(|timers| timers.by_due.iter().map(|(_, key)| (&**key, &timers.by_key[key])))
    }

    /// Adds or replaces a timer, if it is within the limits.
    pub(crate) fn set(&mut self, key: &str, timer: Timer) -> Result<(), TimerError> {
        if key.len() > MAX_KEY_LEN || timer.command.len() > MAX_COMMAND_LEN {
            return Err(TimerError::TooLarge);
        }
        if self.remove(key).is_none() && self.len() >= MAX_TIMERS {
            return Err(TimerError::Full);
        }
        let key = Arc::<str>::from(key);
        let timers = self.0.get_or_insert_default();
        timers.by_due.insert((timer.due, key.clone()));
        timers.by_key.insert(key, timer);
        Ok(())
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Timer> {
        let timers = self.0.as_mut()?;
        let (key, timer) = timers.by_key.remove_entry(key)?;
        timers.by_due.remove(&(timer.due, key));
        self.0.take_if(|timers| timers.by_key.is_empty());
        Some(timer)
    }

    /// Removes the first timer if it is due at `time`, and returns its command.
    pub(super) fn take_due(&mut self, time: Duration) -> Option<Bytes> {
        let (_, key) = self.0.as_ref()?.by_due.first().filter(|(due, _)| *due <= time)?.clone();
        self.remove(&key).map(|timer| timer.command)
    }

    /// Extends the digest of a state with these timers. Without timers it is unchanged, so that it can be
    /// compared with the digest of a release that has none.
    ///
    /// The commands are left out, because two binaries can encode equal commands differently, for example if
    /// a command contains a `HashMap`. A difference between commands shows once they are applied.
    pub(super) fn extend_digest(&self, state: Digest) -> Digest {
        self.0.iter().flat_map(|timers| &timers.by_due).fold(state, |digest, (due, key)| {
            let hash = hash_words(&[hash_bytes(key.as_bytes()), due.as_secs(), due.subsec_nanos().into()]);
            digest.then(Digest { content: hash, order: hash })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timer(due: u64, command: &'static str) -> Timer {
        Timer { due: Duration::from_secs(due), command: command.into() }
    }

    #[test]
    fn timers_are_taken_once_by_due_time_and_then_by_key() {
        let mut timers = PendingTimers::default();
        for (key, due) in [("c", 1), ("d", 2), ("b", 2), ("a", 1), ("a", 3), ("e", 4)] {
            timers.set(key, timer(due, key)).unwrap();
        }
        let taken: Vec<Bytes> = std::iter::from_fn(|| timers.take_due(Duration::from_secs(3))).collect();
        assert_eq!(taken, ["c", "b", "d", "a"]);
        assert_eq!(timers.iter().collect::<Vec<_>>(), [("e", &timer(4, "e"))]);
    }

    #[test]
    fn limits_refuse_new_timers_and_keep_the_pending_ones() {
        let mut timers = PendingTimers::default();
        (0..MAX_TIMERS).for_each(|key| timers.set(&key.to_string(), timer(1, "")).unwrap());
        assert_eq!(timers.set("new", timer(1, "")), Err(TimerError::Full));
        assert_eq!(timers.set("7", timer(2, "replaced")), Ok(()));
        let large = Timer { due: Duration::ZERO, command: vec![0; MAX_COMMAND_LEN + 1].into() };
        assert_eq!(timers.set("7", large), Err(TimerError::TooLarge));
        assert_eq!(timers.get("7"), Some(&timer(2, "replaced")));
        timers.take_due(Duration::MAX).unwrap();
        assert_eq!(timers.set(&"k".repeat(MAX_KEY_LEN + 1), timer(1, "")), Err(TimerError::TooLarge));
        assert_eq!(timers.set("new", timer(1, "")), Ok(()));
    }

    /// Nodes of different releases compare digests, and a node whose digest differs would stop.
    #[test]
    fn digest_matches_golden_values() {
        let state = Digest { content: 1, order: 2 };
        let mut timers = PendingTimers::default();
        assert_eq!(timers.extend_digest(state), state);
        timers.set("tea", timer(300, "")).unwrap();
        assert_eq!(
            timers.extend_digest(state),
            Digest { content: 0x6330_3e0b_5d13_ad6d, order: 0x9777_1aa2_045a_8b4b }
        );
    }
}
