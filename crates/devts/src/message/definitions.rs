//! This node's event types: their short ids on the wire, and their published definitions.

use crate::shape::{self, Check, Fingerprint, ReadBack, Shape, TableReader, read};
use crate::{Codec, Event};
use devts_proto::claim::TypeEntry;
use std::any::TypeId;

/// An event's type as a value, for code that is compiled once and not for each type.
#[derive(Clone, Copy)]
pub(crate) struct EventType {
    pub(crate) id: TypeId,
    pub(crate) name: &'static str,
    pub(crate) version: u16,
    pub(crate) codec: Codec,
    pub(crate) shape: fn() -> Shape,
    /// How events and replies are read back.
    pub(crate) read: [ReadBack; 2],
}

impl EventType {
    pub(crate) fn of<E: Event>() -> EventType {
        EventType {
            id: TypeId::of::<E>(),
            name: E::NAME,
            version: E::VERSION,
            codec: E::CODEC,
            shape: shape::of::<E>,
            read: [read::<E>, read::<E::Reply>],
        }
    }
}

/// The types that this node sends or handles. The index is the short id on the wire.
#[derive(Debug, Default)]
pub(crate) struct Types {
    /// The type, its short id, and whether its values have to be checked. `None` if this is not known yet.
    ids: Vec<(TypeId, u16, Option<Check>)>,
    last: usize,
    /// The short ids of types that are known by name and version only.
    named: Vec<(&'static str, u16, u16)>,
    names: Vec<String>,
    /// The name and version of those that this node could not decode once.
    undecodable: Vec<(String, u16)>,
    /// New types that the engine does not know yet.
    fresh: Vec<TypeEntry>,
}

impl Types {
    /// The short id of `E`, if no value has to be checked.
    #[inline]
    pub(crate) fn get<E: Event>(&mut self) -> Option<u16> {
        self.checked(TypeId::of::<E>()).filter(|(_, check)| *check == Some(Check::Passed)).map(|(id, _)| id)
    }

    /// The short id of a type, and whether its values have to be checked, if this is known. The last result is tried first.
    #[inline]
    pub(crate) fn checked(&mut self, wanted: TypeId) -> Option<(u16, Option<Check>)> {
        if self.ids.get(self.last).is_none_or(|(ty, ..)| *ty != wanted) {
            self.last = self.ids.iter().position(|(ty, ..)| *ty == wanted)?;
        }
        let (_, id, check) = self.ids[self.last];
        Some((id, check))
    }

    /// Notes that values of a type may lack a field in CBOR.
    pub(crate) fn set_incomplete(&mut self, ty: TypeId) {
        if let Some((_, Some(Check::Passed))) = self.checked(ty) {
            self.ids[self.last].2 = Some(Check::Incomplete);
        }
    }

    /// Adds a type, or the result of its check. Returns its entries if it is new, and `None` if the table is full.
    pub(crate) fn add(
        &mut self,
        ty: TypeId,
        entries: Vec<TypeEntry>,
        check: Option<Check>,
    ) -> Option<Vec<TypeEntry>> {
        if self.checked(ty).is_some() {
            self.ids[self.last].2 = check;
            return Some(Vec::new());
        }
        let id = entries.iter().map(|entry| self.push(entry.clone())).last()??;
        self.ids.push((ty, id, check));
        Some(entries)
    }

    /// The short id of a type that is known by name and version only, and its entry if it is new. `None` if the table is full.
    pub(crate) fn named(
        &mut self,
        name: &'static str,
        version: u16,
        codec: Codec,
    ) -> Option<(u16, Option<TypeEntry>)> {
        if let Some((.., id)) = self.named.iter().find(|(known, of, _)| (*known, *of) == (name, version)) {
            return Some((*id, None));
        }
        let entry = TypeEntry { name: name.into(), version, shape: 0, codec: codec.number() };
        let id = self.push(entry.clone())?;
        self.named.push((name, version, id));
        Some((id, Some(entry)))
    }

    /// The types until now are those that this node handles. Its journal says so.
    pub(crate) fn end_handled(&mut self) {
        self.push(TypeEntry { name: "-".into(), version: u16::MAX, shape: 0, codec: HANDLED });
    }

    /// This node could not decode an event of this type. Returns the entry that tells it, the first time.
    pub(crate) fn set_undecodable(&mut self, name: &str, version: u16) -> Option<TypeEntry> {
        if self.undecodable.iter().any(|(known, of)| (known.as_str(), *of) == (name, version)) {
            return None;
        }
        self.undecodable.push((name.into(), version));
        let (name, shape) = (name.into(), version.into());
        let entry = TypeEntry { name, version: u16::MAX, shape, codec: UNDECODABLE };
        self.push(entry.clone()).map(|_| entry)
    }

    fn push(&mut self, entry: TypeEntry) -> Option<u16> {
        let id = u16::try_from(self.names.len()).ok().filter(|id| *id < u16::MAX)?;
        self.names.push(entry.name.clone());
        self.fresh.push(entry);
        Some(id)
    }

    /// The new types.
    pub(crate) fn fresh(&self) -> &[TypeEntry] {
        &self.fresh
    }

    /// Takes the new types. The engine must learn them before it gets messages of these types.
    pub(crate) fn take_fresh(&mut self) -> Vec<TypeEntry> {
        std::mem::take(&mut self.fresh)
    }

    /// The name of a type of this node.
    pub(crate) fn name(&self, id: u16) -> &str {
        self.names.get(usize::from(id)).map_or("?", String::as_str)
    }
}

/// In place of a codec, in an entry that is no type. Only a journal needs these two. The types before this entry are those that the node handles.
const HANDLED: u8 = 252;
/// The node could not decode an event with this name, and with the version that is in place of the hash.
const UNDECODABLE: u8 = 251;

/// The definition of an event as peers and journals get it. The last entry is the type.
pub(crate) fn entries(ty: &EventType) -> Vec<TypeEntry> {
    shape::entries(ty.name, ty.version, &(ty.shape)().fingerprint)
}

/// The fingerprint of the next entry of a table. `None` if it is no type.
pub(crate) fn next_type(reader: &mut TableReader, entry: &TypeEntry) -> Option<Fingerprint> {
    if matches!(entry.codec, HANDLED | UNDECODABLE) { None } else { reader.next(entry) }
}

/// The types in a table.
pub(crate) fn types_in(table: &[TypeEntry]) -> impl Iterator<Item = (&TypeEntry, Fingerprint)> {
    let mut reader = TableReader::default();
    table.iter().filter_map(move |entry| Some((entry, next_type(&mut reader, entry)?)))
}

/// The part of a node's own table with the types that it handles, if the table tells it.
pub(crate) fn handled(types: &[TypeEntry]) -> Option<&[TypeEntry]> {
    types.iter().position(|entry| entry.codec == HANDLED).map(|end| &types[..end])
}

/// Whether a node could not decode some events of this type, according to its own table.
pub(crate) fn was_undecodable(types: &[TypeEntry], name: &str, version: u16) -> bool {
    let is_told = |entry: &TypeEntry| {
        entry.codec == UNDECODABLE && entry.name == name && entry.shape == u64::from(version)
    };
    types.iter().any(is_told)
}

/// This node's definition of an event that it handles.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Definition {
    pub(crate) version: u16,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) codec: Codec,
    /// How to read replies back, and whether each is before it is sent.
    pub(crate) reply: (ReadBack, Check),
}

impl Definition {
    /// Logs a type that nodes misread, or cannot compare. Senders of the first get an error, but a receiver would not notice.
    pub(crate) fn of(ty: &EventType) -> Definition {
        let shape = (ty.shape)();
        if let Some(fault) = shape.fault {
            log::warn!(target: "devts::node", "event `{}` will not arrive: {fault}", ty.name);
        } else if let Some(hidden) = shape.hidden {
            log::warn!(target: "devts::node", "event `{}`: {hidden}", ty.name);
        }
        Definition {
            version: ty.version,
            fingerprint: shape.fingerprint,
            codec: ty.codec,
            reply: (ty.read[1], shape.checks[1]),
        }
    }
}

/// Whether this is a valid wire name: 1 to 64 of `[a-z0-9_.-]`, without the reserved prefix `devts.`.
pub(crate) fn is_name(name: &str) -> bool {
    let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.' | b'-');
    (1..=64).contains(&name.len()) && name.bytes().all(allowed) && !name.starts_with("devts.")
}

#[cfg(test)]
mod tests {
    use super::{EventType, Types, is_name};
    use crate::shape::Check;
    use devts_proto::claim::TypeEntry;
    use std::any::TypeId;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct A;
    #[derive(serde::Serialize, serde::Deserialize)]
    struct B;

    impl crate::Event for A {
        const NAME: &'static str = "a";
        type Reply = ();
    }
    impl crate::Event for B {
        const NAME: &'static str = "b";
        type Reply = ();
    }

    fn entries<E: crate::Event>() -> Vec<TypeEntry> {
        super::entries(&EventType::of::<E>())
    }

    #[test]
    fn a_type_is_added_and_announced_once() {
        let (a, b) = (TypeId::of::<A>(), TypeId::of::<B>());
        let mut types = Types::default();
        assert_eq!(types.get::<A>(), None);
        assert_eq!(types.add(a, entries::<A>(), None), Some(entries::<A>()));
        assert_eq!(types.add(b, entries::<B>(), Some(Check::EachValue)), Some(entries::<B>()));
        assert_eq!(types.checked(a), Some((0, None)));
        assert_eq!(types.add(a, entries::<A>(), Some(Check::Passed)), Some(vec![]));
        assert_eq!((types.get::<A>(), types.get::<B>()), (Some(0), None));
        assert_eq!(types.checked(b), Some((1, Some(Check::EachValue))));
        let told: Vec<_> = types.take_fresh().into_iter().map(|entry| entry.name).collect();
        assert_eq!(told, ["a", "b"]);
        assert!(types.take_fresh().is_empty());
        assert_eq!((types.name(1), types.name(7)), ("b", "?"));
    }

    #[test]
    fn names() {
        assert!(is_name("register.replicate") && is_name("a_b-1"));
        for bad in ["", "Upper", "devts.x", "sp ace", &"x".repeat(65)] {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
