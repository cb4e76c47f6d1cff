//! Compaction: a later state takes the place of the stored one and its commands. It also tells how long the state is, and gives the digest that nodes
//! compare.

use super::Machine;
use super::digest::Sample;
use super::format::encode;
use super::replay::{Compacted, Loaded, compact};
use crate::store::api::node::Store;
use crate::store::error::StoreError;
use crate::store::server::apply::discard;
use crate::store::storage::encoded::Encoded;
use bytes::Bytes;
use devts::__private::{on_disk, warn};
use devts::Context;
use std::collections::VecDeque;
use std::time::Duration;

/// Fewer bytes of commands are not worth a compaction.
const LEAST: usize = 1 << 20;
/// The largest state that a turn encodes routinely. A larger one is sampled from a replay on another thread.
const ROUTINE_LEN: usize = 2 << 20;
/// The largest state that a turn encodes when the store is idle, or after states were found to differ.
const EXCEPTIONAL_LEN: usize = 32 << 20;
/// All nodes sample the state after the first command of each such period, by the commands' timestamps.
const PERIOD: Duration = Duration::from_secs(60);
/// The period doubles at twice this length of the state, and with each further doubling.
const LONG: usize = 16 << 20;
/// The least time between two samples. After a restart a node may apply the commands of many minutes at once.
const PAUSE: Duration = Duration::from_secs(1);
/// How many samples are kept for nodes that are a little behind.
const SAMPLES: usize = 64;

/// A compaction that also takes a sample. All nodes choose the same commands for this, so they can compare.
struct Sampling {
    index: u64,
    /// The encoding of the running state after that command, unless the state is too large.
    served: Option<Bytes>,
}

/// The compactions of a state. This is reset when the state is replaced.
#[derive(Default)]
pub(crate) struct Compaction {
    /// The index up to which the last one went, and whether it failed.
    tried: u64,
    fails: bool,
    /// After a failure the next one begins no earlier.
    rests: Duration,
    planned: Option<Sampling>,
    next_sample: Duration,
    /// The last command, and when to sample the state after it if no other command follows.
    idle: (u64, Option<Duration>),
    /// The last samples with the indexes of their commands, newest first.
    samples: VecDeque<(u64, Sample)>,
}

fn period(encoded: &Encoded) -> Duration {
    PERIOD * (1 << (encoded.state_len() / LONG).max(1).ilog2())
}

/// An estimate of the running state's encoded length.
fn running_len(encoded: &Encoded) -> usize {
    encoded.state_len() + encoded.commands_len()
}

impl Compaction {
    /// The command after which the newest sample was taken.
    pub(crate) fn last_sampled(&self) -> Option<u64> {
        self.samples.front().map(|(index, _)| *index)
    }

    /// The sample of the state after this command, if this node has taken one.
    pub(crate) fn sample(&self, index: u64) -> Option<Sample> {
        self.samples.iter().find(|(at, _)| *at == index).map(|(_, sample)| *sample)
    }

    /// Plans a sample if the last command has moved the time from `before` into a new period.
    pub(crate) fn applied<M: Machine>(
        &mut self,
        before: Duration,
        running: &Loaded<M>,
        encoded: &Encoded,
        has_diverged: bool,
        now: impl Fn() -> Duration,
    ) {
        let period = period(encoded).as_secs();
        if running.time.as_secs() / period > before.as_secs() / period && now() >= self.next_sample {
            self.plan(running, encoded, if has_diverged { EXCEPTIONAL_LEN } else { ROUTINE_LEN });
            self.next_sample = now() + PAUSE;
        }
    }

    /// Plans a sample once no command has arrived for a whole period. Otherwise a divergence in the last commands
    /// would stay unnoticed for as long as the store only serves reads.
    fn plan_if_idle<M: Machine>(&mut self, running: &Loaded<M>, encoded: &Encoded, now: Duration) {
        let last = encoded.last();
        if self.idle.0 != last {
            self.idle = (last, Some(now + period(encoded)));
        }
        if self.idle.1.take_if(|due| now >= *due).is_some() {
            let cannot_improve = |sample: Sample| sample.is_served || running_len(encoded) > EXCEPTIONAL_LEN;
            if !self.sample(last).is_some_and(cannot_improve) {
                self.plan(running, encoded, EXCEPTIONAL_LEN);
            }
        }
    }

    fn plan<M: Machine>(&mut self, running: &Loaded<M>, encoded: &Encoded, max_len: usize) {
        let served = (running_len(encoded) <= max_len).then(|| encode(&running.state).ok()).flatten();
        self.planned = Some(Sampling { index: encoded.last(), served });
    }

    /// Why the state takes only commands that make room.
    pub(crate) fn refusal<M: Machine>(&self, encoded: &Encoded) -> Option<StoreError> {
        if self.fails {
            return Some(StoreError::Invalid { text: "the state cannot be stored: the log has the reason" });
        }
        if encoded.state_len() > M::MAX_BYTES {
            return Some(StoreError::Full);
        }
        // Commands can come faster than a compaction ends.
        (running_len(encoded) > M::MAX_BYTES / 4 * 5).then_some(StoreError::Busy)
    }

    /// Whether the last one has seen all commands.
    pub(crate) fn is_current(&self, encoded: &Encoded) -> bool {
        encoded.last() <= self.tried.max(encoded.base().index)
    }

    /// Whether the commands are long beside the state, or may change whether it takes others.
    fn is_due<M: Machine>(&self, encoded: &Encoded, now: Duration) -> bool {
        let len = encoded.state_len();
        let is_long = encoded.commands_len() >= (len / 2).min(M::MAX_BYTES.saturating_sub(len)).max(LEAST);
        (is_long || self.refusal::<M>(encoded).is_some()) && !self.is_current(encoded) && now >= self.rests
    }
}

impl<M: Machine> Store<M> {
    /// Begins a compaction, if one is due and none runs.
    pub(crate) fn begin_compaction(&mut self, cx: &mut Context<Store<M>>) {
        let (machine, begun) = (&mut self.machine, cx.now());
        let Some(replica) = self.replica.as_ref().filter(|_| !machine.compacts) else { return };
        let encoded = &replica.map().machine;
        machine.compaction.plan_if_idle(&machine.running, encoded, begun);
        let planned = machine.compaction.planned.take();
        let takes_sample = planned.is_some();
        if !takes_sample && !machine.compaction.is_due::<M>(encoded, begun) {
            return;
        }
        let Sampling { index, served } = planned.unwrap_or(Sampling { index: encoded.last(), served: None });
        let (encoded, restores) = (encoded.clone(), machine.restores);
        machine.compacts = true;
        cx.then(on_disk(cx, move || compact::<M>(&encoded, index, served)), move |store, cx, compacted| {
            store.machine.compacts = false;
            if store.machine.restores != restores {
                return discard(cx, compacted);
            }
            let compaction = &mut store.machine.compaction;
            (compaction.tried, compaction.fails) = (index, compacted.is_err());
            match compacted {
                Ok(compacted) => store.compacted(compacted, takes_sample, cx),
                Err(why) => {
                    compaction.rests = cx.now() + 9 * (cx.now() - begun);
                    let text =
                        format!("cannot store the state of `{}`, so it takes no commands: {why}", M::NAME);
                    warn(cx, module_path!(), "state", text);
                }
            }
        });
    }

    fn compacted(&mut self, compacted: Compacted, takes_sample: bool, cx: &mut Context<Store<M>>) {
        let Compacted { base, digest, replayed } = compacted;
        if takes_sample {
            let samples = &mut self.machine.compaction.samples;
            samples.truncate(SAMPLES - 1);
            samples.push_front((base.index, Sample { digest, is_served: replayed.is_some() }));
        }
        if replayed.is_some_and(|replayed| replayed.content != digest.content) {
            self.machine.has_diverged = true;
            let text = format!(
                "the stored state of `{}` and the commands up to {} give another state than the one that runs, so a restart would change it. `apply` must \
                 follow from the state and the command alone, and each field that it needs must be serialized",
                M::NAME,
                base.index
            );
            warn(cx, module_path!(), "replay", &text);
            self.machine.check.iter().for_each(|check| check.fail(&text));
        }
        if base.state.len() > M::MAX_BYTES {
            let text = format!(
                "the state of `{}` has {} bytes, and its `MAX_BYTES` are {}: it takes only commands that make room",
                M::NAME,
                base.state.len(),
                M::MAX_BYTES
            );
            warn(cx, module_path!(), "full", text);
        }
        if let Some(replica) = &mut self.replica {
            discard(cx, replica.replace_base(base));
        }
    }
}
