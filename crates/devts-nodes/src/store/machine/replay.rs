//! Makes a state from an earlier one and the commands after it. That takes long for a long state, so it happens beside the turns.

use super::At;
use super::digest::Digest;
use super::erased::{AnyMachine, AnyReply, MachineType};
use super::fields::{FieldSet, FieldUsage};
use super::filter::Field;
use super::format::{Sent, encode, guard};
use crate::store::storage::encoded::{Base, Encoded, long};
use bytes::Bytes;
use devts::Codec;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

/// The head of a stored state. Later fields need `#[serde(default)]`, and earlier releases skip them.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// Only read: the state, unless it has an entry of its own.
    pub(crate) state: Bytes,
    /// The time of the last command.
    pub(crate) time: Duration,
    /// Missing in states that earlier releases wrote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fields: Option<FieldUsage>,
}

/// A decoded state machine.
pub(crate) struct Loaded {
    machine_type: MachineType,
    pub(crate) state: Box<dyn AnyMachine>,
    /// The time of the last command.
    pub(crate) time: Duration,
}

impl fmt::Debug for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded").field("time", &self.time).finish_non_exhaustive()
    }
}

/// A command that was applied.
pub(crate) struct Done {
    /// The id of its call.
    pub(crate) id: u64,
    pub(crate) command: Bytes,
    pub(crate) at: At,
    pub(crate) reply: Box<dyn AnyReply>,
}

impl Loaded {
    /// The default state, before any command.
    pub(crate) fn initial(machine_type: MachineType) -> Loaded {
        Loaded { machine_type, state: (machine_type.default)(), time: Duration::ZERO }
    }

    /// Replays all commands. Fails if this binary cannot read the state or apply a command.
    ///
    /// If `encoded` has no initial state, it gets `M::default()`, and the caller must persist that. From then on the
    /// state no longer depends on the `Default` of the running binary.
    pub(crate) fn of(machine_type: MachineType, encoded: &mut Encoded) -> Result<Loaded, String> {
        if machine_type.is_none() {
            return match *encoded == Encoded::default() {
                true => Ok(Loaded::initial(machine_type)),
                false => Err("the data is that of a `Store` with a machine: add `.machine::<..>()`".into()),
            };
        }
        if !encoded.has_base() {
            let (base, _) = guard(|| {
                to_base(
                    machine_type,
                    (machine_type.default)().encode()?,
                    Duration::ZERO,
                    0,
                    FieldSet::default(),
                )
            })
            .map_err(|why| format!("cannot store the initial state of `{}`: {why}", machine_type.name))?;
            encoded.replace_base(base);
        }
        Ok(Loaded::until(machine_type, encoded, u64::MAX)?.0)
    }

    /// The state after the commands up to this index, and the fields that the base is known to use.
    fn until(machine_type: MachineType, encoded: &Encoded, until: u64) -> Result<(Loaded, FieldSet), String> {
        let (mut loaded, in_use) = Loaded::read(machine_type, encoded.base()).map_err(|why| {
            format!(
                "cannot read the stored state of `{}`: {why}. Run a binary whose state type can hold this data",
                machine_type.name
            )
        })?;
        for (index, value) in encoded.commands().take_while(|(index, _)| *index <= until) {
            loaded.apply(index, value)?;
        }
        Ok((loaded, in_use))
    }

    fn read(machine_type: MachineType, base: &Base) -> Result<(Loaded, FieldSet), String> {
        let head: Head = Codec::Cbor.decode(&base.head).map_err(|error| error.to_string())?;
        let bytes = if head.state.is_empty() { &base.state } else { &head.state };
        let (state, in_use) = match head.fields {
            Some(FieldUsage { defaults, in_use }) => {
                ((machine_type.decode)(bytes, &|field| !field.is_known && defaults.contains(field))?, in_use)
            }
            None => decode_with_fields(machine_type, bytes)?,
        };
        Ok((Loaded { machine_type, state, time: head.time }, in_use))
    }

    /// Applies the value of the entry with this index.
    pub(crate) fn apply(&mut self, index: u64, value: &[u8]) -> Result<Done, String> {
        let applied = guard(|| {
            let Sent::Command { id, time, command } =
                Codec::Cbor.decode(value).map_err(|_| "it is of a later release of devts")?;
            self.time = self.time.max(time);
            let at = At { index, time: self.time, random: id };
            let reply = self.state.apply_encoded(&command, &mut at.clone())?;
            Ok(Done { id, command, at, reply })
        });
        applied.map_err(|why| {
            format!(
                "cannot apply command {index} of `{}`: {why}. The store resumes at this command once the node runs a \
                 binary that can apply it", self.machine_type.name
            )
        })
    }
}

/// The result of [`compact`].
pub(crate) struct Compacted {
    pub(crate) base: Base,
    pub(crate) digest: Digest,
    /// The digest of the replayed state, if the base was made of the served state instead.
    pub(crate) replayed: Option<Digest>,
}

/// Folds the commands up to this index into a new base. If `served` is given, it is the encoding of the running
/// state at that index, and takes precedence over the replay.
pub(super) fn compact(
    machine_type: MachineType,
    encoded: &Encoded,
    index: u64,
    served: Option<Bytes>,
) -> Result<Compacted, String> {
    let (Loaded { state, time, .. }, in_use) = Loaded::until(machine_type, encoded, index)?;
    let written = into_bytes(state)?;
    let replayed = served.is_some().then(|| Digest::of(&written));
    let (base, digest) = to_base(machine_type, served.unwrap_or(written), time, index, in_use)?;
    Ok(Compacted { base, digest, replayed })
}

/// Makes a base of an encoded state, after checking that the state survives a round trip.
///
/// Each value is dropped before the next one is made, to keep the peak memory low.
pub(crate) fn to_base(
    machine_type: MachineType,
    written: Bytes,
    time: Duration,
    index: u64,
    in_use: FieldSet,
) -> Result<(Base, Digest), String> {
    let digest = Digest::of(&written);
    let (copy, present) = decode_with_fields(machine_type, &written)?;
    drop(written);
    let state = into_bytes(copy)?;
    if Digest::of(&state).content != digest.content {
        return Err("it is read back as another value".into());
    }
    let fields = FieldUsage::of(machine_type, &state, digest, &present, in_use);
    let head = encode(&Head { state: Bytes::new(), time, fields: Some(fields) })?;
    Ok((Base { head, state, index }, digest))
}

/// Decodes a state, and collects the fields that occur in it.
fn decode_with_fields(
    machine_type: MachineType,
    bytes: &[u8],
) -> Result<(Box<dyn AnyMachine>, FieldSet), String> {
    let present = RefCell::new(FieldSet::default());
    let collect = |field: Field<'_>| {
        present.borrow_mut().insert(field);
        false
    };
    let state = (machine_type.decode)(bytes, &collect)?;
    Ok((state, present.into_inner()))
}

/// Encodes a state and frees it.
fn into_bytes(state: Box<dyn AnyMachine>) -> Result<Bytes, String> {
    state.encode().map(long)
}

#[cfg(test)]
mod tests {
    use super::{At, Base, Encoded, Loaded, MachineType, Sent, compact, encode};
    use crate::store::Machine;
    use crate::store::machine::erased::downcast_state;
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
        let stock = MachineType::of::<Stock>();
        let tea = |loaded: &Loaded| downcast_state::<Stock>(&*loaded.state).tea;
        let mut encoded = stored(&[10, 100, 1000]);
        for index in 1..=3 {
            let loaded = Loaded::of(stock, &mut encoded).unwrap();
            assert_eq!((tea(&loaded), loaded.time.as_secs()), (1112, 300));
            encoded.replace_base(compact(stock, &encoded, index, None).unwrap().base);
        }
        assert_eq!((tea(&Loaded::of(stock, &mut encoded).unwrap()), encoded.commands_len()), (1112, 0));
    }

    #[test]
    fn a_state_that_would_be_misread_replaces_no_commands() {
        let refused = compact(MachineType::of::<Stock>(), &stored(&[0]), 1, None).err();
        assert_eq!(refused.as_deref(), Some("it is read back as another value"));
    }
}
