//! Type erasure for the state machine. All other code reaches the user's `Machine` through this file.

use super::filter::Field;
use super::format::{decode, visit_names};
use super::state_writer::write_in_memory;
use super::{At, Machine, state_codec};
use crate::storage::archive::STORE;
use crate::storage::blob::Blob;
use crate::support::sync::lock;
use bytes::Bytes;
use devts::__private::schema_of;
use devts::Cluster;
use devts_codec::encode::CborNotes;
use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Mutex;
use std::time::Duration;

/// The reply to a command. Only the caller knows its type.
pub(crate) trait AnyReply: Any + fmt::Debug + Send {}

impl<T: Any + fmt::Debug + Send> AnyReply for T {}

/// How a state encodes types such as `IpAddr`, for which serde has two representations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Representation {
    Compact,
    /// Only for a state that cannot be decoded from the compact one.
    HumanReadable,
}

/// An instance of a state machine.
pub(crate) trait AnyMachine: Any + Send {
    /// Decodes a command and applies it.
    fn apply_encoded(&mut self, command: &[u8], at: &mut At) -> Result<Box<dyn AnyReply>, String>;

    fn encode(&self) -> Result<Bytes, String>;

    /// Encodes the state in pieces. If it is format sensitive, the caller must check that the result decodes.
    fn write(&self, representation: Representation, out: &mut dyn FnMut(&[u8])) -> Result<CborNotes, String>;

    fn cheap_copy(&self) -> Option<Box<dyn AnyMachine>>;

    fn publish_gauges(&self, node: &Cluster, time: Duration);

    fn query(&self, query: &[u8], time: Duration) -> Option<Vec<u8>>;
}

impl<M: Machine> AnyMachine for M {
    fn apply_encoded(&mut self, command: &[u8], at: &mut At) -> Result<Box<dyn AnyReply>, String> {
        at.command_type = Some(TypeId::of::<M::Command>());
        Ok(Box::new(self.apply(decode(command)?, at)))
    }

    fn encode(&self) -> Result<Bytes, String> {
        Ok(write_in_memory(MachineType::of::<M>(), self)?.bytes)
    }

    fn write(&self, representation: Representation, out: &mut dyn FnMut(&[u8])) -> Result<CborNotes, String> {
        state_codec::write(self, representation == Representation::HumanReadable, out)
    }

    fn cheap_copy(&self) -> Option<Box<dyn AnyMachine>> {
        Some(Box::new(Machine::cheap_copy(self)?))
    }

    fn publish_gauges(&self, node: &Cluster, time: Duration) {
        Machine::publish_gauges(self, node, time);
    }

    fn query(&self, query: &[u8], time: Duration) -> Option<Vec<u8>> {
        Machine::query(self, query, time)
    }
}

/// Recovers the type of a node's state.
pub(crate) fn downcast_state<M: Machine>(state: &dyn AnyMachine) -> &M {
    let state: &dyn Any = state;
    state.downcast_ref().expect("the node runs a machine of this type")
}

/// Decodes a state, ignoring the fields for which the closure returns true.
type DecodeState = fn(&Blob, &dyn Fn(Field<'_>) -> bool) -> Result<Box<dyn AnyMachine>, String>;

/// Shows the fields and variants of a command to the closure.
type VisitCommand = fn(&[u8], &dyn Fn(Field<'_>));

/// The constants and constructors of a [`Machine`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct MachineType {
    /// Empty for a store without a state machine.
    pub(crate) name: &'static str,
    /// The kind of the store's nodes. Once a node has joined, this includes the name under which it did.
    pub(crate) kind: &'static str,
    pub(crate) max_bytes: usize,
    pub(crate) max_command_bytes: usize,
    /// The `LOG_BYTES` of a disk machine, or `None` for any other.
    pub(crate) log_bytes: Option<u64>,
    pub(crate) default: fn() -> Box<dyn AnyMachine>,
    pub(crate) decode: DecodeState,
    /// Whether a command only removes data, or `None` if this binary cannot decode it.
    pub(crate) makes_room: fn(&[u8]) -> Option<bool>,
    pub(super) visit_command: VisitCommand,
    pub(crate) encode_reply: fn(Box<dyn Any>) -> Vec<u8>,
    /// The schemas of the commands and of the state.
    pub(crate) schemas: fn() -> [String; 2],
}

impl MachineType {
    pub(crate) fn of<M: Machine>() -> MachineType {
        MachineType {
            name: M::NAME,
            kind: Kind::<M>::NAME,
            max_bytes: M::MAX_BYTES,
            max_command_bytes: M::MAX_COMMAND_BYTES,
            log_bytes: M::DISK_MACHINE_LOG_BYTES,
            default: || Box::new(M::default()),
            decode: |bytes, hides| Ok(Box::new(state_codec::read::<M>(bytes, hides)?)),
            makes_room: |command| decode(command).ok().map(|command| M::makes_room(&command)),
            visit_command: visit_names::<M::Command>,
            encode_reply: |reply| {
                M::encode_reply(*reply.downcast().expect("the node runs a machine of this type"))
            },
            schemas: || match M::NAME {
                "" => Default::default(),
                _ => [schema_of::<M::Command>(), schema_of::<M>()],
            },
        }
    }

    /// Adopts the kind of a running node, which differs if the node was joined under a name.
    pub(crate) fn set_kind(&mut self, kind: &str) {
        // Interning keeps this type `Copy`. It costs one string for each name that the process ever uses.
        static NAMED_KINDS: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
        if self.kind != kind {
            let mut kinds = lock(&NAMED_KINDS);
            self.kind = kinds.get(kind).copied().unwrap_or_else(|| Box::leak(Box::<str>::from(kind)));
            kinds.insert(self.kind);
        }
    }

    /// Returns whether this binary can decode a command.
    pub(crate) fn can_decode(self, command: &[u8]) -> bool {
        (self.makes_room)(command).is_some()
    }

    pub(crate) fn is_on_disk(self) -> bool {
        self.log_bytes.is_some()
    }

    /// Returns whether this is `()`, which stands for a store without a state machine.
    pub(crate) fn is_none(self) -> bool {
        self.name.is_empty()
    }
}

const NAME_MAX: usize = 200;

/// Concatenates `raft-store/` and the name of a state machine into a padded buffer.
const fn with_name(name: &str) -> [u8; STORE.len() + 1 + NAME_MAX] {
    assert!(name.len() <= NAME_MAX, "the `NAME` of a `Machine` must not exceed 200 bytes");
    let mut kind = [b'/'; STORE.len() + 1 + NAME_MAX];
    let (store, rest) = kind.split_at_mut(STORE.len());
    store.copy_from_slice(STORE.as_bytes());
    rest.split_at_mut(1).1.split_at_mut(name.len()).0.copy_from_slice(name.as_bytes());
    kind
}

/// Builds the node kind of a store at compile time.
pub(crate) struct Kind<M>(PhantomData<M>);

impl<M: Machine> Kind<M> {
    const BYTES: [u8; STORE.len() + 1 + NAME_MAX] = with_name(M::NAME);
    pub(crate) const NAME: &'static str = {
        let all: &'static [u8] = &Self::BYTES;
        let (kind, _) = all.split_at(STORE.len() + 1 + M::NAME.len());
        match std::str::from_utf8(kind) {
            Ok(kind) if !M::NAME.is_empty() => kind,
            _ => STORE,
        }
    };
}
