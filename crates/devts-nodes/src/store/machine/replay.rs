//! Makes a state from an earlier one and the commands after it. That takes long for a long state, so it happens beside the turns.

use super::digest::Digest;
use super::format::{Head, Sent, decode, encode, guard};
use super::{At, Machine};
use crate::store::encoded::{Base, Encoded, long};
use bytes::Bytes;
use devts::Codec;
use std::fmt;
use std::time::Duration;

/// A machine after some commands.
#[derive(Default)]
pub(in crate::store) struct Loaded<M> {
    pub(super) state: M,
    /// The time of the last command.
    pub(super) time: Duration,
}

impl<M> fmt::Debug for Loaded<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded").field("time", &self.time).finish_non_exhaustive()
    }
}

/// A command that was applied.
pub(super) struct Done<R> {
    /// The id of its call.
    pub(super) id: u64,
    pub(super) command: Bytes,
    pub(super) at: At,
    pub(super) reply: R,
}

impl<M: Machine> Loaded<M> {
    /// The state with all commands. Fails if this program cannot read the one or apply the others.
    pub(in crate::store) fn of(encoded: &Encoded) -> Result<Loaded<M>, String> {
        if M::NAME.is_empty() && *encoded != Encoded::default() {
            return Err("the data is that of a `Store` with a machine: add `.machine::<..>()`".into());
        }
        Loaded::until(encoded, u64::MAX)
    }

    fn until(encoded: &Encoded, until: u64) -> Result<Loaded<M>, String> {
        let mut loaded = Loaded::read(encoded.base()).map_err(|why| {
            format!("cannot read the state of `{}`, so this node needs another program: {why}", M::NAME)
        })?;
        for (index, value) in encoded.commands().take_while(|(index, _)| *index <= until) {
            loaded.apply(index, value)?;
        }
        Ok(loaded)
    }

    fn read(base: &Base) -> Result<Loaded<M>, String> {
        if base.head.is_empty() {
            return Ok(Loaded::default());
        }
        let Head { state, time } = Codec::Cbor.decode(&base.head).map_err(|error| error.to_string())?;
        Ok(Loaded { state: decode(if state.is_empty() { &base.state } else { &state })?, time })
    }

    /// Applies the value of the entry with this index.
    pub(super) fn apply(&mut self, index: u64, value: &[u8]) -> Result<Done<M::Reply>, String> {
        let applied = guard(|| {
            let Sent::Command { id, time, command } =
                Codec::Cbor.decode(value).map_err(|_| "it is of a later release of devts")?;
            self.time = self.time.max(time);
            let at = At { index, time: self.time, random: id };
            let reply = self.state.apply(decode(&command)?, &mut at.clone());
            Ok(Done { id, command, at, reply })
        });
        applied.map_err(|why| {
            format!(
                "cannot apply the command {index} of `{}`: {why}. The store goes on there once this node has a program that can",
                M::NAME
            )
        })
    }
}

/// The result of [`compact`].
pub(super) struct Compacted {
    pub(super) base: Base,
    pub(super) digest: Digest,
    /// The digest of the state that the commands gave.
    pub(super) replayed: Digest,
}

/// The state with the commands up to this index. `running` is that state as callers have seen it: it counts, if the two differ.
///
/// Each value is dropped before the next one is made, so this needs the memory of a state and of its encoding.
pub(super) fn compact<M: Machine>(
    encoded: &Encoded,
    index: u64,
    running: Option<Bytes>,
) -> Result<Compacted, String> {
    let Loaded { state, time } = Loaded::<M>::until(encoded, index)?;
    let written = into_bytes(state)?;
    let replayed = Digest::of(&written);
    let digest = running.as_ref().map_or(replayed, |running| Digest::of(running));
    let written = running.unwrap_or(written);
    let copy = decode::<M>(&written)?;
    drop(written);
    let state = into_bytes(copy)?;
    if Digest::of(&state).content != digest.content {
        return Err("it is read back as another value".into());
    }
    let head = encode(&Head { time, ..Head::default() })?;
    Ok(Compacted { base: Base { head, state, index }, digest, replayed })
}

fn into_bytes<M: Machine>(state: M) -> Result<Bytes, String> {
    encode(&state).map(long)
}

#[cfg(test)]
mod tests {
    use super::{At, Base, Encoded, Loaded, Machine, Sent, compact, encode};
    use serde::{Deserialize, Serialize};
    use std::time::Duration;

    /// `Twice` is read back as `Once`.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Amount {
        Once(f64),
        Twice(u64),
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Stock {
        tea: u64,
        #[serde(default)]
        rest: Option<Amount>,
    }

    impl Machine for Stock {
        const NAME: &'static str = "stock";
        type Command = u64;
        type Reply = ();

        fn apply(&mut self, boxes: u64, _at: &mut At) {
            self.tea += boxes;
            self.rest = (boxes == 0).then_some(Amount::Twice(1));
        }
    }

    /// A state of 2 boxes after 300 s that is within its head, and these commands.
    fn stored(commands: &[u64]) -> Encoded {
        let head = b"\xa2\x65state\x46\xa1\x63tea\x02\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x00";
        let mut encoded = Encoded::default();
        encoded.replace_base(Base { head: head[..].into(), ..Base::default() });
        for (index, boxes) in (1..).zip(commands) {
            let sent = Sent::Command { id: index, time: Duration::ZERO, command: encode(boxes).unwrap() };
            encoded.push(index, &encode(&sent).unwrap());
        }
        encoded
    }

    #[test]
    fn a_state_is_the_same_after_each_compaction() {
        let mut encoded = stored(&[10, 100, 1000]);
        for index in 1..=3 {
            let Loaded { state, time } = Loaded::<Stock>::of(&encoded).unwrap();
            assert_eq!((state.tea, time.as_secs()), (1112, 300));
            encoded.replace_base(compact::<Stock>(&encoded, index, None).unwrap().base);
        }
        assert_eq!((Loaded::<Stock>::of(&encoded).unwrap().state.tea, encoded.commands_len()), (1112, 0));
    }

    #[test]
    fn a_state_that_would_be_misread_replaces_no_commands() {
        let refused = compact::<Stock>(&stored(&[0]), 1, None).err();
        assert_eq!(refused.as_deref(), Some("it is read back as another value"));
    }
}
