//! Decides when to compact: when to fold the stored commands into a new stored state.
//!
//! A compaction also measures the size of the state, and takes the samples that nodes compare.

use super::compactor::{Source, Task};
use super::replay::DecodedMachine;
use super::samples::{MIN_INTERVAL, MIN_PERIOD, Sample, Samples, starts_period};
use crate::error::{StoreError, invalid};
use crate::storage::encoded::EncodedMachine;
use std::time::Duration;

/// The minimum size of the stored commands that justifies a compaction.
const MIN_COMMAND_BYTES: usize = 1 << 20;
/// Up to this size, the stored commands hardly slow down a checkpoint, a snapshot or a restart.
const CHEAP_COMMAND_BYTES: usize = 16 << 20;
/// The pause before a compaction that the size of the commands does not call for, as a multiple of the
/// duration of the previous one: after a failure, and on a nearly full volume.
const REST_FACTOR: u32 = 9;
/// The shortest pause after a failed compaction. Each retry replays all commands since the last success.
const MIN_REST_AFTER_FAILURE: Duration = Duration::from_secs(2);
/// The size of state that turns encode per sample, on average. A state of three times this size is encoded
/// for every third sample, and the other samples come from a replay on another thread.
const ROUTINE_LEN: usize = 2 << 20;
/// If the last compaction has measured at most this size, encoding the running state in a turn is far less
/// work than a replay of its commands.
const SMALL_STATE: usize = 64 << 10;
/// One in this many compactions from the served state is checked with a replay. Samples alone would check
/// only the last few commands of a busy store, and so could miss a field that is not serialized.
const CHECKED_ONE_IN: u32 = 8;
/// The largest [`likely_len`] that a turn encodes, unless a backup needs a state that is known to have
/// diverged.
const EXCEPTIONAL_LEN: usize = 32 << 20;
/// The period of the samples doubles when the state reaches twice this size, and again with each further
/// doubling.
const LARGE_STATE: usize = 16 << 20;

/// A compaction that also takes a sample. All nodes choose the same commands for this, so they can compare.
struct Sampling {
    index: u64,
    source: Source,
}

/// What replays have shown about the [cheap copies](super::Machine::cheap_copy) of the running state.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Copies {
    #[default]
    Untested,
    Trusted,
    Distrusted,
}

/// The compaction schedule of a state. It is reset when the state is replaced.
#[derive(Default)]
pub(crate) struct Compaction {
    max_bytes: usize,
    /// The last index that the previous compaction covered, and whether that compaction failed.
    last_index: u64,
    has_failed: bool,
    /// Whether the volume is nearly full. A deletion frees up space on it only after a compaction.
    pub(super) is_short_of_space: bool,
    /// The end of the rest after the previous compaction.
    rests_until: Duration,
    planned: Option<Sampling>,
    next_sample: Duration,
    /// The number of samples since the running state was last encoded. Replays agree with each other even if
    /// they all differ from the running state, so they alone would never reveal a field that is not
    /// serialized.
    replayed_samples: usize,
    /// The number of compactions from the served state since one was checked with a replay.
    unchecked: u32,
    copies: Copies,
    /// The last command, and when to sample the state after it if no other command follows.
    idle: (u64, Option<Duration>),
}

/// Returns the period of the [samples](super::samples) of this state.
pub(crate) fn period(encoded: &EncodedMachine) -> Duration {
    MIN_PERIOD * (1 << (encoded.state_len() / LARGE_STATE).max(1).ilog2())
}

/// Returns the size of the commands at which a state of `len` bytes is compacted, far from its size limit.
///
/// A compaction takes time in proportion to the state, so a limit in proportion to the state makes its cost
/// per command constant. A higher limit lowers that cost, but checkpoints, snapshots and restarts have to
/// handle the commands. So the limit is twice the state while that is cheap, and otherwise the state's size.
fn preferred_limit(len: usize) -> usize {
    len.saturating_mul(2).min(CHEAP_COMMAND_BYTES).max(len)
}

/// Returns the encoded size of the running state, if each command has added its own length.
fn running_len(encoded: &EncodedMachine) -> usize {
    encoded.state_len() + encoded.commands_len()
}

/// Estimates the encoded size of the running state. The commands of a busy store mostly replace data, and
/// counting all of them would keep a state above half of [`EXCEPTIONAL_LEN`] out of samples and backups. The
/// estimate is at least three quarters of [`running_len`].
fn likely_len(encoded: &EncodedMachine) -> usize {
    running_len(encoded) - encoded.commands_len().min(encoded.state_len()) / 2
}

/// Returns whether the running state is small enough for a turn to encode it occasionally.
pub(super) fn can_encode_in_turn(encoded: &EncodedMachine) -> bool {
    likely_len(encoded) <= EXCEPTIONAL_LEN
}

/// Returns whether the running state is small enough for a turn to encode it often.
pub(crate) fn is_routine_to_encode(encoded: &EncodedMachine) -> bool {
    likely_len(encoded) <= ROUTINE_LEN
}

impl Compaction {
    pub(crate) fn new(max_bytes: usize) -> Compaction {
        Compaction { max_bytes, ..Compaction::default() }
    }

    /// Returns the compaction that is due, if any.
    pub(crate) fn next(
        &mut self,
        running: &DecodedMachine,
        encoded: &EncodedMachine,
        samples: &Samples,
        now: Duration,
    ) -> Option<Task> {
        self.plan_if_idle(running, encoded, samples, now);
        // Until a skipped command is folded into the state, snapshots and backups contain it.
        let has_skipped = running.last_skipped > self.last_index.max(encoded.base().index);
        match self.planned.take() {
            Some(Sampling { index, source }) => Some(Task { index, source, takes_sample: true }),
            None if (has_skipped && !self.has_failed) || self.is_due(encoded, now) => {
                let source = self.choose_source(running, encoded);
                Some(Task { index: encoded.last(), source, takes_sample: false })
            }
            None => None,
        }
    }

    /// Returns the source for a compaction that takes no sample. A replay applies every command a second
    /// time, but keeps a larger state out of the turns.
    fn choose_source(&mut self, running: &DecodedMachine, encoded: &EncodedMachine) -> Source {
        if let Some(copy) = self.copy_of(running) {
            let is_checked = self.is_check_due() || self.copies == Copies::Untested;
            return if is_checked { Source::CopyAndReplay(copy) } else { Source::Copy(copy) };
        }
        let is_small = encoded.state_len() <= SMALL_STATE && running_len(encoded) <= ROUTINE_LEN;
        let Some(served) = is_small.then(|| running.encode().ok()).flatten() else { return Source::Replay };
        if self.is_check_due() { Source::ServedAndReplay(served) } else { Source::Served(served) }
    }

    fn is_check_due(&mut self) -> bool {
        self.unchecked = (self.unchecked + 1) % CHECKED_ONE_IN;
        self.unchecked == 0
    }

    /// A failed compaction is retried without a copy, which may have been the cause.
    fn copy_of(&self, running: &DecodedMachine) -> Option<DecodedMachine> {
        (self.copies != Copies::Distrusted && !self.has_failed).then(|| running.cheap_copy())?
    }

    pub(super) fn on_copy_reproduced(&mut self) {
        self.unchecked = 0;
        if self.copies == Copies::Untested {
            self.copies = Copies::Trusted;
        }
    }

    /// Called when a replay has differed. A copy may be the cause, even an earlier one that was stored, so
    /// the next sample encodes the running state itself.
    pub(super) fn distrust_copies(&mut self) {
        if std::mem::replace(&mut self.copies, Copies::Distrusted) != Copies::Distrusted {
            self.idle = (0, None);
        }
    }

    pub(super) fn succeeded(&mut self, index: u64, started: Duration, now: Duration) {
        self.ended(index, started, now);
        self.has_failed = false;
    }

    pub(crate) fn failed(&mut self, index: u64, started: Duration, now: Duration) {
        self.ended(index, started, now);
        self.rests_until = self.rests_until.max(now + MIN_REST_AFTER_FAILURE);
        self.has_failed = true;
    }

    /// Returns whether the last compaction has failed. The commands then pile up until one of them removes
    /// the value that cannot be stored.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns whether those commands have reached the limit of the state.
    fn is_stuck(&self, encoded: &EncodedMachine) -> bool {
        self.has_failed && running_len(encoded) > self.max_bytes
    }

    fn ended(&mut self, index: u64, started: Duration, now: Duration) {
        self.last_index = index;
        self.rests_until = now + REST_FACTOR * (now - started);
    }

    /// Plans a sample if the last command has moved the time from `before` into a new period.
    pub(crate) fn applied(
        &mut self,
        before: Duration,
        running: &DecodedMachine,
        encoded: &EncodedMachine,
        has_diverged: bool,
        now: impl Fn() -> Duration,
    ) {
        if starts_period(before, running.time, period(encoded)) && now() >= self.next_sample {
            let saved_up = ROUTINE_LEN.saturating_mul(self.replayed_samples + 1).min(EXCEPTIONAL_LEN);
            self.plan(running, encoded, if has_diverged { EXCEPTIONAL_LEN } else { saved_up });
            self.next_sample = now() + MIN_INTERVAL;
        }
    }

    /// Plans a sample once no command has arrived for a whole period. Otherwise a divergence in the last
    /// commands would stay unnoticed for as long as the store only serves reads.
    fn plan_if_idle(
        &mut self,
        running: &DecodedMachine,
        encoded: &EncodedMachine,
        samples: &Samples,
        now: Duration,
    ) {
        let last = encoded.last();
        if self.idle.0 != last {
            self.idle = (last, Some(now + period(encoded)));
        }
        if self.idle.1.take_if(|due| now >= *due).is_some() {
            let cannot_improve = |sample: Sample| sample.is_served || !can_encode_in_turn(encoded);
            if !samples.get(last).is_some_and(cannot_improve) {
                self.plan(running, encoded, EXCEPTIONAL_LEN);
            }
        }
    }

    /// The running state itself comes first, because only it shows what every copy leaves out.
    fn plan(&mut self, running: &DecodedMachine, encoded: &EncodedMachine, max_len: usize) {
        let served = (likely_len(encoded) <= max_len).then(|| running.encode().ok()).flatten();
        self.replayed_samples = if served.is_some() { 0 } else { self.replayed_samples + 1 };
        let source = match served {
            Some(served) => Source::ServedAndReplay(served),
            None => self.copy_of(running).map_or(Source::Replay, Source::CopyAndReplay),
        };
        self.planned = Some(Sampling { index: encoded.last(), source });
    }

    /// Returns why timers must not fire, if they must not.
    ///
    /// A full state does not stop them, because expiry is often what frees space. But a repeating timer has
    /// no caller that an error would slow down, so it could grow the state or its log without bound.
    pub(crate) fn why_timers_wait(&self, encoded: &EncodedMachine) -> Option<&'static str> {
        if self.is_stuck(encoded) {
            return Some("the state cannot be stored. See the earlier errors of this node");
        }
        let text = "the state exceeds `MAX_BYTES` by more than half. Free space, or raise the limit";
        (encoded.state_len() > self.max_bytes.saturating_add(self.max_bytes / 2)).then_some(text)
    }

    /// Returns the error for new commands, if the state currently accepts only commands that free up space.
    pub(crate) fn refusal(&self, encoded: &EncodedMachine) -> Option<StoreError> {
        if self.is_stuck(encoded) {
            return Some(invalid::UNSTORABLE_STATE);
        }
        if encoded.state_len() > self.max_bytes {
            return Some(StoreError::Full);
        }
        // Apply backpressure when commands arrive faster than they can be compacted.
        (running_len(encoded) > self.max_bytes / 4 * 5).then_some(StoreError::Busy)
    }

    /// Returns whether the last compaction covered all commands.
    pub(crate) fn is_current(&self, encoded: &EncodedMachine) -> bool {
        encoded.last() <= self.last_index.max(encoded.base().index)
    }

    /// Returns whether to compact: either the commands are large relative to the state, or commands are being
    /// refused and a new measurement may change that.
    ///
    /// A failed compaction is retried after its rest. Without a new command, only a disk that has recovered
    /// can change its outcome, so that retry waits for longer.
    fn is_due(&self, encoded: &EncodedMachine, now: Duration) -> bool {
        let is_resting = now < self.rests_until;
        if self.has_failed {
            return !is_resting && (!self.is_current(encoded) || now >= self.rests_until + period(encoded));
        }
        if self.is_current(encoded) {
            return false;
        }
        let is_large = encoded.commands_len() >= self.command_limit(encoded.state_len());
        is_large || self.refusal(encoded).is_some() || (self.is_short_of_space && !is_resting)
    }

    /// Returns the size of the commands at which a state of `len` bytes is compacted.
    fn command_limit(&self, len: usize) -> usize {
        // Only a compaction measures the state, so one is due before the state can be far past the 80 % at
        // which its size is announced, and again at the limit.
        let mark = if len < self.max_bytes / 5 * 4 { self.max_bytes / 10 * 9 } else { self.max_bytes };
        let headroom = mark.saturating_sub(len);
        // A command can add more than its length, and others arrive during the compaction, so the commands
        // normally get half of the headroom. To keep compactions apart, a large state gets up to all of it.
        let share_of_headroom = (len / 2).clamp(headroom / 2, headroom);
        preferred_limit(len).min(share_of_headroom).max(MIN_COMMAND_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::{Compaction, EncodedMachine, can_encode_in_turn};
    use crate::storage::encoded::BaseState;
    use bytes::Bytes;
    use std::time::Duration;

    const MIB: usize = 1 << 20;

    /// Returns a schedule whose last compaction ran from 0 to 100 ms.
    fn schedule(max_mib: usize) -> Compaction {
        let mut compaction = Compaction::new(max_mib * MIB);
        compaction.succeeded(0, Duration::ZERO, Duration::from_millis(100));
        compaction
    }

    /// Adds commands of 1 MiB to a state, until a compaction is due at `millis`.
    fn fill_until_due(compaction: &Compaction, state_mib: usize, millis: u64) -> EncodedMachine {
        let mut encoded = EncodedMachine::default();
        let state = Bytes::from(vec![0; state_mib * MIB]).into();
        encoded.replace_base(BaseState { state, ..BaseState::default() });
        while !compaction.is_due(&encoded, Duration::from_millis(millis)) {
            encoded.push(encoded.last() + 1, &vec![0; MIB]);
        }
        encoded
    }

    #[test]
    fn compaction_is_due_at_the_size_of_a_large_state_and_at_twice_that_of_a_small_one() {
        for millis in [100, 60_000] {
            let due = |state_mib| fill_until_due(&schedule(256), state_mib, millis).last();
            assert_eq!([0, 2, 11, 20, 50].map(due), [1, 4, 16, 20, 50]);
        }
    }

    #[test]
    fn compaction_is_due_earlier_near_the_size_limit() {
        let due = |state_mib| fill_until_due(&schedule(100), state_mib, 100).last();
        assert_eq!([30, 40, 50, 70, 85, 100].map(due), [30, 25, 25, 20, 15, 1]);
    }

    #[test]
    fn nearly_full_volume_gets_a_compaction_after_the_rest() {
        let compaction = Compaction { is_short_of_space: true, ..schedule(256) };
        assert_eq!([999, 1000].map(|millis| fill_until_due(&compaction, 20, millis).last()), [20, 1]);
    }

    #[test]
    fn busy_state_of_up_to_21_mib_can_be_sampled_and_backed_up_as_it_is_served() {
        let can_encode = |state_mib| can_encode_in_turn(&fill_until_due(&schedule(256), state_mib, 100));
        assert_eq!([21, 22].map(can_encode), [true, false]);
    }
}
