//! Makes a state from an earlier one and the commands after it. That takes long for a long state, so it happens beside the turns.

use super::digest::Digest;
use super::fields::{FieldSet, FieldUsage};
use super::filter::Field;
use super::format::{Head, Sent, decode, decode_hiding, encode, guard};
use super::{At, Machine};
use crate::store::encoded::{Base, Encoded, long};
use bytes::Bytes;
use devts::Codec;
use std::cell::RefCell;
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
    /// Replays all commands. Fails if this binary cannot read the state or apply a command.
    ///
    /// The state must not depend on the defaults of the running binary. So if `encoded` has no initial state, or
    /// its base is missing fields of `M`, the base is replaced, and the caller must persist it.
    pub(in crate::store) fn of(encoded: &mut Encoded) -> Result<Loaded<M>, String> {
        if M::NAME.is_empty() {
            return match *encoded == Encoded::default() {
                true => Ok(Loaded::default()),
                false => Err("the data is that of a `Store` with a machine: add `.machine::<..>()`".into()),
            };
        }
        if !encoded.has_base() {
            let (base, _) =
                guard(|| to_base::<M>(encode(&M::default())?, Duration::ZERO, 0, FieldSet::default()))
                    .map_err(|why| format!("cannot store the initial state of `{}`: {why}", M::NAME))?;
            encoded.replace_base(base);
        }
        let (mut loaded, in_use) = Loaded::read(encoded.base())?;
        if let Some(base) = loaded.base_with_new_fields(encoded.base(), in_use) {
            encoded.replace_base(base);
        }
        loaded.replay(encoded, u64::MAX)?;
        Ok(loaded)
    }

    /// A replacement for the base from which `self` was read, if reading it has filled in any field.
    ///
    /// If the state cannot be stored, this returns `None`, and the next compaction reports the reason.
    fn base_with_new_fields(&self, base: &Base, in_use: FieldSet) -> Option<Base> {
        let written = encode(&self.state).ok()?;
        // The common case is an unchanged type, which must not cost further passes over a large state.
        if written.len() == base.state.len() {
            return None;
        }
        let head: Head = Codec::Cbor.decode(&base.head).ok()?;
        let (_, stored) = decode_with_fields::<M>(head.state_or(&base.state), true).ok()?;
        let (_, current) = decode_with_fields::<M>(&written, false).ok()?;
        if current.iter().all(|field| stored.contains(field)) {
            return None;
        }
        to_base::<M>(written, self.time, base.index, in_use).ok().map(|(base, _)| base)
    }

    /// Applies the commands after the base, up to this index.
    fn replay(&mut self, encoded: &Encoded, until: u64) -> Result<(), String> {
        for (index, value) in encoded.commands().take_while(|(index, _)| *index <= until) {
            self.apply(index, value)?;
        }
        Ok(())
    }

    /// The state in a base, and the fields that it is known to use.
    fn read(base: &Base) -> Result<(Loaded<M>, FieldSet), String> {
        Loaded::decode(base).map_err(|why| {
            format!(
                "cannot read the stored state of `{}`: {why}. Run a binary whose state type can hold this data",
                M::NAME
            )
        })
    }

    fn decode(base: &Base) -> Result<(Loaded<M>, FieldSet), String> {
        let head: Head = Codec::Cbor.decode(&base.head).map_err(|error| error.to_string())?;
        let bytes = head.state_or(&base.state);
        let (state, in_use) = match &head.fields {
            Some(FieldUsage { defaults, in_use }) => {
                (decode_hiding(bytes, &|field| !field.is_known && defaults.contains(field))?, in_use.clone())
            }
            None => decode_with_fields(bytes, false)?,
        };
        Ok((Loaded { state, time: head.time }, in_use))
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
                "cannot apply command {index} of `{}`: {why}. The store resumes at this command once the node runs a \
                 binary that can apply it",
                M::NAME
            )
        })
    }
}

/// The result of [`compact`].
pub(super) struct Compacted {
    pub(super) base: Base,
    pub(super) digest: Digest,
    /// The digest of the replayed state, if the base was made of the served state instead.
    pub(super) replayed: Option<Digest>,
}

/// Folds the commands up to this index into a new base. If `served` is given, it is the encoding of the running
/// state at that index, and takes precedence over the replay.
pub(super) fn compact<M: Machine>(
    encoded: &Encoded,
    index: u64,
    served: Option<Bytes>,
) -> Result<Compacted, String> {
    let (mut loaded, in_use) = Loaded::<M>::read(encoded.base())?;
    loaded.replay(encoded, index)?;
    let Loaded { state, time } = loaded;
    let written = into_bytes(state)?;
    let replayed = served.is_some().then(|| Digest::of(&written));
    let (base, digest) = to_base::<M>(served.unwrap_or(written), time, index, in_use)?;
    Ok(Compacted { base, digest, replayed })
}

/// Makes a base of an encoded state, after checking that the state survives a round trip.
///
/// Each value is dropped before the next one is made, to keep the peak memory low.
pub(super) fn to_base<M: Machine>(
    written: Bytes,
    time: Duration,
    index: u64,
    in_use: FieldSet,
) -> Result<(Base, Digest), String> {
    let digest = Digest::of(&written);
    let (copy, present) = decode_with_fields::<M>(&written, false)?;
    drop(written);
    let state = into_bytes(copy)?;
    if Digest::of(&state).content != digest.content {
        return Err("it is read back as another value".into());
    }
    let fields = FieldUsage::of::<M>(&state, digest, &present, in_use);
    let head = encode(&Head { state: Bytes::new(), time, fields: Some(fields) })?;
    Ok((Base { head, state, index }, digest))
}

/// Decodes a state, and collects the fields that occur in it.
fn decode_with_fields<M: Machine>(bytes: &[u8], drops_unknown: bool) -> Result<(M, FieldSet), String> {
    let present = RefCell::new(FieldSet::default());
    let collect = |field: Field<'_>| {
        present.borrow_mut().insert(field);
        drops_unknown && !field.is_known
    };
    let state = decode_hiding(bytes, &collect)?;
    Ok((state, present.into_inner()))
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
            let Loaded { state, time } = Loaded::<Stock>::of(&mut encoded).unwrap();
            assert_eq!((state.tea, time.as_secs()), (1112, 300));
            encoded.replace_base(compact::<Stock>(&encoded, index, None).unwrap().base);
        }
        assert_eq!((Loaded::<Stock>::of(&mut encoded).unwrap().state.tea, encoded.commands_len()), (1112, 0));
    }

    #[test]
    fn a_state_that_would_be_misread_replaces_no_commands() {
        let refused = compact::<Stock>(&stored(&[0]), 1, None).err();
        assert_eq!(refused.as_deref(), Some("it is read back as another value"));
    }
}
