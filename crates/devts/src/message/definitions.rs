//! The node's table of event types, which assigns each type a short wire id and holds the definitions
//! announced to peers.

use crate::message::event::{Event, schema_of};
use devts_codec::encode::{Cbor, Codec, Postcard, codec_id, has_field_names};
use devts_codec::schema::{self, Check, Fingerprint, RoundTripFn, Schema, TableReader, decodes_to_same};
use devts_proto::claim::TypeEntry;
use devts_proto::emitter::{ABOUT_ORIGIN, emitted_marker};
use devts_proto::sorted::SortedSet;
use std::any::TypeId;

/// A type-erased description of an event type, for code that should not be monomorphised per event.
#[derive(Clone, Copy)]
pub(crate) struct EventType {
    pub(crate) id: TypeId,
    pub(crate) name: &'static str,
    pub(crate) version: u16,
    pub(crate) codec: Codec,
    pub(crate) is_background: bool,
    pub(crate) schema: fn() -> Schema,
    /// The functions that test-decode an event and a reply, in that order.
    pub(crate) read: [RoundTripFn; 2],
}

impl EventType {
    pub(crate) fn of<E: Event>() -> EventType {
        EventType {
            id: TypeId::of::<E>(),
            name: E::NAME,
            version: E::VERSION,
            codec: E::CODEC,
            is_background: E::BACKGROUND,
            schema: schema_of::<E>,
            read: if const { has_field_names(E::CODEC) } {
                [decodes_to_same::<E, Cbor>, decodes_to_same::<E::Reply, Cbor>]
            } else {
                [decodes_to_same::<E, Postcard>, decodes_to_same::<E::Reply, Postcard>]
            },
        }
    }
}

/// A Rust type in the table.
#[derive(Clone, Copy, Debug)]
struct Registered {
    ty: TypeId,
    id: u16,
    /// Whether its values need a round-trip check, or `None` until that is determined.
    check: Option<Check>,
    /// Whether `id` is in [`Types::emitted`]. This copy spares each emit the lookup.
    is_emitted: bool,
}

/// The event types that this node sends or handles. A type's wire id is its index in `names`.
#[derive(Debug, Default)]
pub(crate) struct Types {
    ids: Vec<Registered>,
    /// The index in `ids` of the most recent lookup.
    last: usize,
    /// The name, version and wire id of each type that has no Rust type, such as `Named` events.
    named: Vec<(&'static str, u16, u16)>,
    names: Vec<String>,
    /// The wire ids of the types that this node has emitted.
    emitted: SortedSet<u16>,
    /// The [background](Event::BACKGROUND) types that this node has sent.
    background: SortedSet<TypeId>,
    /// The name and version of each type for which decoding has failed at least once.
    undecodable: Vec<(String, u16)>,
    /// New entries that have not been passed to the engine yet.
    fresh: Vec<TypeEntry>,
}

impl Types {
    /// Returns the wire id of `E`, if it has been emitted before and its values need no round-trip check.
    #[inline]
    pub(crate) fn get<E: Event>(&mut self) -> Option<u16> {
        let found = self.find(TypeId::of::<E>())?;
        (found.check == Some(Check::Passed) && found.is_emitted).then_some(found.id)
    }

    /// Returns the wire id of a type, and whether its values need a round-trip check.
    #[inline]
    pub(crate) fn checked(&mut self, wanted: TypeId) -> Option<(u16, Option<Check>)> {
        self.find(wanted).map(|found| (found.id, found.check))
    }

    /// Repeated lookups of the same type skip the search.
    #[inline]
    fn find(&mut self, wanted: TypeId) -> Option<&Registered> {
        if self.ids.get(self.last).is_some_and(|known| known.ty == wanted) {
            return Some(&self.ids[self.last]);
        }
        self.search(wanted)
    }

    #[inline(never)]
    fn search(&mut self, wanted: TypeId) -> Option<&Registered> {
        self.last = self.ids.iter().position(|known| known.ty == wanted)?;
        Some(&self.ids[self.last])
    }

    /// Records that values of this type may omit a field in CBOR, and must be checked from now on.
    pub(crate) fn set_incomplete(&mut self, ty: TypeId) {
        if let Some((_, Some(Check::Passed))) = self.checked(ty) {
            self.ids[self.last].check = Some(Check::SkippedFields);
        }
    }

    /// Registers a type. If it is already registered, only updates which of its values need a round-trip
    /// check.
    ///
    /// Returns the entries that were added, or `None` if the table is full.
    pub(crate) fn add(
        &mut self,
        ty: TypeId,
        entries: Vec<TypeEntry>,
        check: Option<Check>,
    ) -> Option<Vec<TypeEntry>> {
        if self.checked(ty).is_some() {
            self.ids[self.last].check = check;
            return Some(Vec::new());
        }
        let id = entries.iter().map(|entry| self.push(entry.clone())).last()??;
        self.ids.push(Registered { ty, id, check, is_emitted: false });
        Some(entries)
    }

    /// Returns the wire id for a name and version, along with the table entry if it was just added. Returns
    /// `None` if the table is full.
    pub(crate) fn named(
        &mut self,
        name: &'static str,
        version: u16,
        codec: Codec,
    ) -> Option<(u16, Option<TypeEntry>)> {
        if let Some((.., id)) =
            self.named.iter().find(|(known, known_version, _)| (*known, *known_version) == (name, version))
        {
            return Some((*id, None));
        }
        let entry = TypeEntry { name: name.into(), version, shape: 0, codec: codec_id(codec) };
        let id = self.push(entry.clone())?;
        self.named.push((name, version, id));
        Some((id, Some(entry)))
    }

    /// Starts the table with the entry that identifies the node's kind.
    pub(crate) fn start_with_kind(&mut self, entry: TypeEntry) {
        debug_assert!(self.names.is_empty() && entry.codec == ABOUT_ORIGIN);
        self.push(entry);
    }

    /// Appends the [`HANDLED`] marker, which records in the journal that the node has handlers for all types
    /// added so far.
    pub(crate) fn end_handled(&mut self) {
        self.push(TypeEntry { name: "-".into(), version: u16::MAX, shape: 0, codec: HANDLED });
    }

    /// Records that this node emits a type. Returns the marker that says so, but only the first time.
    pub(crate) fn set_emitted(&mut self, id: u16) -> Option<TypeEntry> {
        if !self.emitted.insert(id) {
            return None;
        }
        self.ids.iter_mut().filter(|known| known.id == id).for_each(|known| known.is_emitted = true);
        let marker = emitted_marker(id);
        self.push(marker.clone()).map(|_| marker)
    }

    /// Records that an event of this type could not be decoded. Returns the [`UNDECODABLE`] marker for the
    /// journal, but only the first time.
    pub(crate) fn set_undecodable(&mut self, name: &str, version: u16) -> Option<TypeEntry> {
        if self
            .undecodable
            .iter()
            .any(|(known, known_version)| (known.as_str(), *known_version) == (name, version))
        {
            return None;
        }
        self.undecodable.push((name.into(), version));
        let name = name.into();
        let schema = version.into();
        let entry = TypeEntry { name, version: u16::MAX, shape: schema, codec: UNDECODABLE };
        self.push(entry.clone()).map(|_| entry)
    }

    fn push(&mut self, entry: TypeEntry) -> Option<u16> {
        let id = u16::try_from(self.names.len()).ok().filter(|id| *id < u16::MAX)?;
        self.names.push(entry.name.clone());
        self.fresh.push(entry);
        Some(id)
    }

    /// Returns the entries that have not been passed to the engine yet.
    pub(crate) fn fresh(&self) -> &[TypeEntry] {
        &self.fresh
    }

    /// Takes the new entries. The engine must receive them before any message of these types.
    pub(crate) fn take_fresh(&mut self) -> Vec<TypeEntry> {
        std::mem::take(&mut self.fresh)
    }

    pub(crate) fn set_background(&mut self, ty: TypeId) {
        self.background.insert(ty);
    }

    /// Returns whether the type with this wire id is background traffic.
    pub(crate) fn is_background(&self, id: u16) -> bool {
        self.ids.iter().any(|known| known.id == id && self.background.contains(&known.ty))
    }

    /// Returns the name of the type with this wire id.
    pub(crate) fn name(&self, id: u16) -> &str {
        self.names.get(usize::from(id)).map_or("?", String::as_str)
    }
}

/// A pseudo codec id. A table entry with this id describes no type, and instead marks the end of the types
/// that the node has handlers for. Like [`UNDECODABLE`], it is only needed in the journal.
const HANDLED: u8 = 252;
/// A pseudo codec id. A table entry with this id records that the node failed to decode an event. The entry
/// holds the event's name, and the event's version in place of the fingerprint.
const UNDECODABLE: u8 = 251;

/// Returns the table entries that describe an event type to peers and in the journal. The last entry is the
/// type itself.
pub(crate) fn entries(ty: &EventType) -> Vec<TypeEntry> {
    schema::table_entries(ty.name, ty.version, &(ty.schema)().fingerprint)
}

/// Feeds the next table entry to `reader`. Returns the fingerprint, or `None` if the entry does not describe
/// a type.
pub(crate) fn next_type(reader: &mut TableReader, entry: &TypeEntry) -> Option<Fingerprint> {
    if matches!(entry.codec, HANDLED | UNDECODABLE | ABOUT_ORIGIN) { None } else { reader.read_entry(entry) }
}

/// Iterates over the types in a table, with their fingerprints.
pub(crate) fn types_in(table: &[TypeEntry]) -> impl Iterator<Item = (&TypeEntry, Fingerprint)> {
    let mut reader = TableReader::default();
    table.iter().filter_map(move |entry| Some((entry, next_type(&mut reader, entry)?)))
}

/// Returns the part of an event name before the first dot.
pub(crate) fn namespace(name: &str) -> &str {
    name.split_once('.').map_or("", |(namespace, _)| namespace)
}

/// Returns the prefix of a node's own table that lists the handled types, or `None` if the table has no
/// [`HANDLED`] marker.
pub(crate) fn handled(types: &[TypeEntry]) -> Option<&[TypeEntry]> {
    types.iter().position(|entry| entry.codec == HANDLED).map(|end| &types[..end])
}

/// Returns whether a node's own table records a decoding failure for any type.
pub(crate) fn has_undecodable(types: &[TypeEntry]) -> bool {
    types.iter().any(|entry| entry.codec == UNDECODABLE)
}

/// Returns whether a node's own table records a decoding failure for this type.
pub(crate) fn was_undecodable(types: &[TypeEntry], name: &str, version: u16) -> bool {
    let is_marker = |entry: &TypeEntry| {
        entry.codec == UNDECODABLE && entry.name == name && entry.shape == u64::from(version)
    };
    types.iter().any(is_marker)
}

/// This node's definition of an event that it handles.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Definition {
    pub(crate) version: u16,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) codec: Codec,
    pub(crate) is_background: bool,
    /// The function that test-decodes a reply, and whether every reply must be checked before it is sent.
    pub(crate) reply: (RoundTripFn, Check),
}

impl Definition {
    /// Computes the definition, and logs a warning if the type would be decoded incorrectly or its schema
    /// cannot be compared.
    ///
    /// A node that sends an undecodable type gets an error. The receiving node simply gets no events, so it
    /// needs the warning to notice the problem.
    pub(crate) fn of(ty: &EventType) -> Definition {
        let schema = (ty.schema)();
        if let Some(fault) = schema.fault {
            log::warn!(target: "devts::node", "event `{}` will not arrive: {fault}", ty.name);
        } else if let Some(uncovered) = schema.uncovered {
            log::warn!(target: "devts::node", "event `{}`: {uncovered}", ty.name);
        }
        Definition {
            version: ty.version,
            is_background: ty.is_background,
            fingerprint: schema.fingerprint,
            codec: ty.codec,
            reply: (ty.read[1], schema.checks[1]),
        }
    }
}

/// Returns whether `name` is a valid wire name: 1 to 64 characters from `[a-z0-9_.-]`, without the reserved
/// prefix `devts.`.
pub(crate) fn is_name(name: &str) -> bool {
    let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.' | b'-');
    (1..=64).contains(&name.len()) && name.bytes().all(allowed) && !name.starts_with("devts.")
}

#[cfg(test)]
mod tests {
    use super::{EventType, Types, is_name};
    use devts_codec::schema::Check;
    use devts_proto::claim::TypeEntry;
    use std::any::TypeId;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct A;
    #[derive(serde::Serialize, serde::Deserialize)]
    struct B;

    impl crate::message::event::Event for A {
        const NAME: &'static str = "a";
        type Reply = ();
    }
    impl crate::message::event::Event for B {
        const NAME: &'static str = "b";
        type Reply = ();
    }

    fn entries<E: crate::message::event::Event>() -> Vec<TypeEntry> {
        super::entries(&EventType::of::<E>())
    }

    #[test]
    fn a_type_is_added_and_announced_once() {
        let a = TypeId::of::<A>();
        let b = TypeId::of::<B>();
        let mut types = Types::default();
        assert_eq!(types.get::<A>(), None);
        assert_eq!(types.add(a, entries::<A>(), None), Some(entries::<A>()));
        assert_eq!(types.add(b, entries::<B>(), Some(Check::EachValue)), Some(entries::<B>()));
        assert_eq!(types.checked(a), Some((0, None)));
        assert_eq!(types.add(a, entries::<A>(), Some(Check::Passed)), Some(vec![]));
        assert_eq!(types.get::<A>(), None, "its first event takes the slow path");
        assert_eq!([types.set_emitted(0), types.set_emitted(0)], [Some(super::emitted_marker(0)), None]);
        assert_eq!((types.get::<A>(), types.get::<B>()), (Some(0), None));
        assert_eq!(types.checked(b), Some((1, Some(Check::EachValue))));
        let announced: Vec<_> = types.take_fresh().into_iter().map(|entry| entry.name).collect();
        assert_eq!(announced, ["a", "b", "-"]);
        assert!(types.take_fresh().is_empty());
        assert_eq!((types.name(1), types.name(7)), ("b", "?"));
    }

    #[test]
    fn is_name_accepts_only_valid_wire_names() {
        assert!(is_name("register.replicate") && is_name("a_b-1"));
        for bad in ["", "Upper", "devts.x", "sp ace", &"x".repeat(65)] {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
