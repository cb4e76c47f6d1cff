//! Compaction: a later state takes the place of the stored one and its commands. It also tells how long the state is, and gives the digest that nodes
//! compare.

use super::Machine;
use super::digest::Digest;
use super::format::encode;
use super::replay::{Compacted, Loaded, compact};
use crate::store::encoded::Encoded;
use crate::store::error::StoreError;
use crate::store::node::Store;
use crate::store::perform::discard;
use bytes::Bytes;
use devts::__private::{on_disk, warn};
use devts::Context;
use std::collections::VecDeque;
use std::time::Duration;

/// Fewer bytes of commands are not worth a compaction.
const LEAST: usize = 1 << 20;
/// A turn can encode a state of this length.
const SHORT: usize = 2 << 20;
/// All nodes look at the state after the first command of each minute, by the time that commands have.
const LOOK: u64 = 60;
/// The time between two looks doubles with twice this length of the state, and with each further doubling.
const LONG: usize = 16 << 20;
/// The least time between two looks. After a restart a node may apply the commands of many minutes at once.
const PAUSE: Duration = Duration::from_secs(1);
/// So many digests are kept for nodes that are a little behind.
const DIGESTS: usize = 64;

/// The compactions of a state. They begin anew if it is replaced. A *look* is one at the same command on all nodes, which keeps the digest.
#[derive(Default)]
pub(super) struct Compaction {
    /// The index up to which the last one went, and whether it failed.
    tried: u64,
    fails: bool,
    /// After a failure the next one begins no earlier.
    rests: Duration,
    /// The command after which the next one looks at the state, with the running state there, if that is short.
    look: Option<(u64, Option<Bytes>)>,
    next_look: Duration,
    /// The digests of the last looks, with the indexes of their commands.
    digests: VecDeque<(u64, Digest)>,
}

impl Compaction {
    /// The index of the last look at the state.
    pub(super) fn last_look(&self) -> Option<u64> {
        self.digests.front().map(|(index, _)| *index)
    }

    /// The digest of the state after this command, if this node has looked at it.
    pub(super) fn digest(&self, index: u64) -> Option<Digest> {
        self.digests.iter().find(|(at, _)| *at == index).map(|(_, digest)| *digest)
    }

    /// The last command has moved the time of the machine on from `before`. Plans a look, if all nodes do so there.
    pub(super) fn applied<M: Machine>(
        &mut self,
        (before, after): (Duration, &Loaded<M>),
        encoded: &Encoded,
        now: impl Fn() -> Duration,
    ) {
        let period = LOOK << (encoded.state_len() / LONG).max(1).ilog2();
        if after.time.as_secs() / period > before.as_secs() / period && now() >= self.next_look {
            let is_short = encoded.state_len() + encoded.commands_len() <= SHORT;
            self.look = Some((encoded.last(), is_short.then(|| encode(&after.state).ok()).flatten()));
            self.next_look = now() + PAUSE;
        }
    }

    /// Why the state takes only commands that make room.
    pub(super) fn refusal<M: Machine>(&self, encoded: &Encoded) -> Option<StoreError> {
        if self.fails {
            return Some(StoreError::Invalid { text: "the state cannot be stored: the log has the reason" });
        }
        if encoded.state_len() > M::MAX_BYTES {
            return Some(StoreError::Full);
        }
        // Commands can come faster than a compaction ends.
        (encoded.state_len() + encoded.commands_len() > M::MAX_BYTES / 4 * 5).then_some(StoreError::Busy)
    }

    /// Whether the last one has seen all commands.
    pub(super) fn is_current(&self, encoded: &Encoded) -> bool {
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
    pub(in crate::store) fn begin_compaction(&mut self, cx: &mut Context<Store<M>>) {
        let (machine, begun) = (&mut self.machine, cx.now());
        let Some(replica) = self.replica.as_ref().filter(|_| !machine.compacts) else { return };
        let (encoded, look) = (&replica.map().machine, machine.compaction.look.take());
        let is_look = look.is_some();
        if !is_look && !machine.compaction.is_due::<M>(encoded, begun) {
            return;
        }
        let (index, running) = look.unwrap_or((encoded.last(), None));
        let (encoded, restores) = (encoded.clone(), machine.restores);
        machine.compacts = true;
        cx.then(on_disk(cx, move || compact::<M>(&encoded, index, running)), move |store, cx, compacted| {
            store.machine.compacts = false;
            if store.machine.restores != restores {
                return discard(cx, compacted);
            }
            let compaction = &mut store.machine.compaction;
            (compaction.tried, compaction.fails) = (index, compacted.is_err());
            match compacted {
                Ok(compacted) => store.compacted(compacted, is_look, cx),
                Err(why) => {
                    compaction.rests = cx.now() + 9 * (cx.now() - begun);
                    let text = format_args!(
                        "cannot store the state of `{}`, so it takes no commands: {why}",
                        M::NAME
                    );
                    warn(cx, module_path!(), "state", text);
                }
            }
        });
    }

    fn compacted(&mut self, compacted: Compacted, is_look: bool, cx: &mut Context<Store<M>>) {
        let Compacted { base, digest, replayed } = compacted;
        if is_look {
            self.machine.compaction.digests.truncate(DIGESTS - 1);
            self.machine.compaction.digests.push_front((base.index, digest));
        }
        if digest.content != replayed.content {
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
            let text = format_args!(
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
