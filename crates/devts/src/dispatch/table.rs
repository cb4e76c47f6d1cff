//! Maps the event types of each origin to this node's handlers. Every origin assigns its own type indexes.

use super::built_in::BuiltIn;
use crate::members::member::Incompatible;
use crate::message::definitions::{self, Definition};
use devts_codec::encode::{Codec, codec_from_id};
use devts_codec::schema::{Fingerprint, TableReader};
use devts_proto::Life;
use devts_proto::claim::TypeEntry;
use devts_proto::sorted::SortedSet;
use devts_proto::table::Table;
use std::borrow::Cow;

/// Describes which events a handler accepts.
pub(crate) struct Handler {
    pub(crate) name: Cow<'static, str>,
    /// `None` accepts any event of this name, as bytes.
    pub(crate) typed: Option<Definition>,
}

/// An event type of one origin, resolved against this node's handlers.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) ty: TypeEntry,
    pub(crate) fingerprint: Fingerprint,
    /// The codec of the origin's events, and of replies to them.
    pub(crate) codec: Codec,
    /// The index of the handler.
    pub(crate) handler: Option<usize>,
    /// Whether an overload refuses its requests. Background traffic is exempt, because a cluster needs its
    /// elections and its status most at such a time.
    pub(crate) may_refuse: bool,
    /// Set if dispatch serves this type by itself. A handler takes precedence.
    pub(super) built_in: Option<BuiltIn>,
    /// Whether the `rejected` hook was called for this type.
    pub(crate) reported: bool,
    /// Caches a failed subscriber lookup: the number of subscribed types at the time when this type was found
    /// to have no subscriber. The lookup is skipped until that number changes.
    pub(crate) unfollowed: usize,
}

/// The type tables of all origins, including this node.
pub(crate) struct Targets {
    pub(crate) handlers: Vec<Handler>,
    own: TypeTable,
    origins: Table<Life, TypeTable>,
    /// The replicas that have a handler which this node is missing.
    other_releases: SortedSet<Life>,
}

/// The type table of one origin.
#[derive(Default)]
struct TypeTable {
    /// Indexed by type. `None` for an auxiliary entry, such as one that carries a fingerprint.
    targets: Vec<Option<Target>>,
    reader: TableReader,
    /// The origin has handlers for the types before this index.
    handled: usize,
}

impl Targets {
    pub(crate) fn new(handlers: Vec<Handler>) -> Targets {
        Targets {
            handlers,
            own: TypeTable::default(),
            origins: Table::default(),
            other_releases: SortedSet::new(),
        }
    }

    /// Appends types of this node. Returns the conflicts with the schemas of peers.
    pub(crate) fn learn_own(&mut self, types: Vec<TypeEntry>) -> Vec<Incompatible> {
        let mut conflicts = Vec::new();
        for ty in types {
            let Some((target, _)) = self.own.add(&self.handlers, ty) else { continue };
            for (origin, known) in self.origins.iter().filter(|_| is_only_emitted(&self.handlers, target)) {
                let theirs = known.types().find_map(|theirs| emit_conflict(target, *origin, theirs));
                conflicts.extend(theirs);
            }
        }
        conflicts
    }

    /// Adds types of a peer, starting at index `first`. Returns the conflicts with this node's schemas.
    ///
    /// The types are kept until the engine forgets the origin, because the engine delivers each type only
    /// once and the origin may reconnect.
    pub(crate) fn learn(&mut self, (origin, first): (Life, u16), types: Vec<TypeEntry>) -> Vec<Incompatible> {
        let known = self.origins.get_or_insert_with(origin, TypeTable::default);
        let Some(repeated) = known.targets.len().checked_sub(usize::from(first)) else {
            debug_assert!(false, "the engine delivered the types of {origin:?} out of order");
            return Vec::new(); // types at the wrong index would route events to the wrong handlers
        };
        let mut conflicts = Vec::new();
        for ty in types.into_iter().skip(repeated) {
            let Some((target, conflict)) = known.add(&self.handlers, ty) else { continue };
            let emitted = || {
                let mut own = self.own.types().filter(|own| is_only_emitted(&self.handlers, own));
                own.find_map(|own| emit_conflict(own, origin, target))
            };
            conflicts.extend(conflict.map(|ours| incompatible(&ours, origin, target)).or_else(emitted));
        }
        conflicts
    }

    /// Removes the type table of a departed origin that the engine no longer tracks.
    pub(crate) fn forget(&mut self, origin: Life) {
        self.origins.remove(&origin);
        self.other_releases.remove(&origin);
    }

    /// Notes that `origin`, whose types have just been learned, is of this node's kind.
    pub(super) fn note_replica(&mut self, origin: Life) {
        if self.handled_by(origin).any(|target| target.handler.is_none()) {
            self.other_releases.insert(origin);
        }
    }

    /// Returns the replicas that handle a type of `origin` for which this node has no handler.
    pub(super) fn replicas_handling(&self, origin: Life, ty: u16) -> impl Iterator<Item = Life> {
        let is_same = move |theirs: &Target| {
            self.of_peer(origin, ty).is_some_and(|(_, event)| {
                (&theirs.ty.name, theirs.ty.version) == (&event.ty.name, event.ty.version)
                    && theirs.fingerprint.can_decode(&event.fingerprint)
            })
        };
        self.other_releases.iter().copied().filter(move |replica| self.handled_by(*replica).any(is_same))
    }

    fn handled_by(&self, origin: Life) -> impl Iterator<Item = &Target> {
        self.origins
            .get(&origin)
            .into_iter()
            .flat_map(|table| table.targets[..table.handled].iter().flatten())
    }

    /// Returns whether `origin` has a handler for its type with index `ty`.
    pub(super) fn is_handled_by(&self, origin: Life, ty: u16) -> bool {
        self.origins.get(&origin).is_some_and(|table| usize::from(ty) < table.handled)
    }

    /// Returns whether this node handles the event, but in no later version than the one that it cannot read.
    pub(super) fn has_outdated_handler(&self, origin: Life, ty: u16) -> bool {
        let Some((_, Target { ty, .. })) = self.of_peer(origin, ty) else { return false };
        let namesakes = self.handlers.iter().filter(|handler| handler.name == ty.name);
        let newest = namesakes.filter_map(|handler| Some(handler.typed?.version)).max();
        ty.shape != 0 && newest.is_some_and(|newest| newest <= ty.version)
    }

    /// Returns whether `origin` also emits the event in a version that is only meant for nodes like this one.
    pub(super) fn may_be_emitted_twice(&self, origin: Life, ty: u16) -> bool {
        let Some((table, Target { ty, .. })) = self.of_peer(origin, ty) else { return false };
        let mut only_emitted = table.targets[table.handled..].iter().flatten();
        only_emitted.any(|other| other.ty.name == ty.name && other.handler.is_some())
    }

    fn of_peer(&self, origin: Life, ty: u16) -> Option<(&TypeTable, &Target)> {
        let table = self.origins.get(&origin)?;
        Some((table, table.targets.get(usize::from(ty))?.as_ref()?))
    }

    /// Looks up the type with index `ty` of `origin`, or of this node if `origin` is `None`.
    pub(crate) fn get(&mut self, origin: Option<Life>, ty: u16) -> Option<&mut Target> {
        let targets = match origin {
            Some(origin) => &mut self.origins.get_mut(&origin)?.targets,
            None => &mut self.own.targets,
        };
        targets.get_mut(usize::from(ty))?.as_mut()
    }
}

impl TypeTable {
    /// Appends a type entry and resolves its handler. Returns the resolved type, together with the handler's
    /// schema fingerprint if the two schemas conflict. Returns `None` for an auxiliary entry, which describes
    /// no type.
    fn add(&mut self, handlers: &[Handler], ty: TypeEntry) -> Option<(&Target, Option<Fingerprint>)> {
        if definitions::handled(std::slice::from_ref(&ty)).is_some() {
            self.handled = self.targets.len();
        }
        let theirs = definitions::next_type(&mut self.reader, &ty);
        let (target, conflict) = theirs.map(|theirs| resolve(handlers, ty, theirs)).unzip();
        self.targets.push(target);
        self.targets.last()?.as_ref().zip(conflict)
    }

    fn types(&self) -> impl Iterator<Item = &Target> {
        self.targets.iter().flatten()
    }
}

/// Returns whether this node emits a type but has no handler for it. Types that have a handler are checked
/// for conflicts against the handler's schema instead.
fn is_only_emitted(handlers: &[Handler], own: &Target) -> bool {
    let handles = |handler: &Handler| {
        handler.name == own.ty.name && handler.typed.is_none_or(|typed| typed.version == own.ty.version)
    };
    own.ty.shape != 0 && !handlers.iter().any(handles) // 0: sent by name, without a schema
}

/// Returns the conflict if a peer has a different schema for a type that this node emits.
fn emit_conflict(own: &Target, origin: Life, theirs: &Target) -> Option<Incompatible> {
    let is_same_type = (&own.ty.name, own.ty.version) == (&theirs.ty.name, theirs.ty.version);
    let differs = is_same_type && theirs.ty.shape != 0 && !own.fingerprint.can_decode(&theirs.fingerprint);
    differs.then(|| incompatible(&own.fingerprint, origin, theirs))
}

fn incompatible(ours: &Fingerprint, origin: Life, theirs: &Target) -> Incompatible {
    let name = theirs.ty.name.clone();
    let version = theirs.ty.version;
    Incompatible { origin, name, version, ours: ours.hash, theirs: theirs.fingerprint.hash }
}

/// Finds the handler for a type. If a typed handler matches by name and version but has a conflicting schema,
/// also returns the fingerprint of the handler's schema.
fn resolve(handlers: &[Handler], ty: TypeEntry, fingerprint: Fingerprint) -> (Target, Option<Fingerprint>) {
    let same = |handler: &Handler| {
        handler.name == ty.name && handler.typed.is_some_and(|ours| ours.version == ty.version)
    };
    let typed = handlers.iter().position(same);
    let ours = typed.and_then(|index| handlers[index].typed);
    let conflict = ours.map(|ours| ours.fingerprint).filter(|ours| !ours.can_decode(&fingerprint));
    let named = || handlers.iter().position(|other| other.typed.is_none() && other.name == ty.name);
    let handler = typed.filter(|_| conflict.is_none()).or_else(named);
    // If this build does not support the codec, only raw handlers can accept the type. Raw handlers never
    // reply, so the fallback codec is never used.
    let codec = codec_from_id(ty.codec).unwrap_or(Codec::Postcard);
    let built_in = BuiltIn::of(&ty);
    let reported = conflict.is_some();
    let may_refuse =
        handler.is_some_and(|index| handlers[index].typed.is_none_or(|typed| !typed.is_background));
    (Target { ty, fingerprint, codec, handler, may_refuse, built_in, reported, unfollowed: 0 }, conflict)
}

#[cfg(test)]
mod tests {
    use super::{Handler, Targets};
    use crate::message::definitions::Definition;
    use devts_codec::encode::Codec;
    use devts_codec::schema::{Check, TableReader, decodes_to_same};
    use devts_proto::claim::TypeEntry;
    use devts_proto::{Life, NodeId};

    fn handler(name: &'static str, typed: Option<(u16, u64)>) -> Handler {
        let typed = typed.map(|(version, schema)| {
            let mut reader = TableReader::default();
            let ty = ty(name, version, schema);
            reader.read_entry(&TypeEntry { codec: 253, ..ty.clone() });
            let fingerprint = reader.read_entry(&ty).unwrap();
            let reply = (decodes_to_same::<(), devts_codec::encode::Postcard> as _, Check::Passed);
            Definition { version, fingerprint, codec: Codec::Postcard, is_background: false, reply }
        });
        Handler { name: name.into(), typed }
    }

    fn ty(name: &str, version: u16, schema: u64) -> TypeEntry {
        TypeEntry { name: name.into(), version, shape: schema, codec: 0 }
    }

    #[test]
    fn types_are_matched_by_name_version_schema_and_codec() {
        let handlers = vec![handler("a", Some((1, 10))), handler("a", Some((2, 20))), handler("raw", None)];
        let origin = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let mut targets = Targets::new(handlers);
        let other_codec = TypeEntry { codec: 200, ..ty("a", 2, 20) };
        let types = vec![ty("a", 2, 20), ty("a", 1, 99), ty("b", 1, 1), ty("raw", 7, 7), other_codec];
        let conflicts = targets.learn((origin, 0), types);
        assert_eq!(conflicts.len(), 2);
        assert_eq!((conflicts[0].ours, conflicts[0].theirs, conflicts[0].version), (10, 99, 1));
        let mut handler = |ty| targets.get(Some(origin), ty).and_then(|target| target.handler);
        assert_eq!(
            [handler(0), handler(1), handler(2), handler(3), handler(4)],
            [Some(1), None, None, Some(2), None]
        );
    }

    #[test]
    fn types_stay_until_their_origin_is_forgotten() {
        let life = |number| Life { node: NodeId::new(number).unwrap(), boot: 1 };
        let mut targets = Targets::new(vec![handler("a", Some((1, 10)))]);
        for number in 1..=10_000 {
            targets.learn((life(number), 0), vec![ty("a", 1, 10)]);
        }
        assert!((1..=10_000).all(|number| targets.get(Some(life(number)), 0).is_some()));
        targets.forget(life(1));
        assert!(targets.get(Some(life(1)), 0).is_none());
    }

    /// A long type table spans several frames. The fingerprint must not get lost between them, because the
    /// type entry itself carries only a legacy hash, which may be equal for two different schemas.
    #[test]
    fn fingerprint_may_arrive_one_frame_before_its_type() {
        let origin = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let mut targets = Targets::new(vec![handler("a", Some((1, 10)))]);
        let hash = TypeEntry { codec: 253, ..ty("a", u16::MAX, 99) };
        assert_eq!(targets.learn((origin, 0), vec![hash]).len(), 0);
        let conflicts = targets.learn((origin, 1), vec![ty("a", 1, 10), ty("a", 1, 10)]);
        assert_eq!(conflicts.iter().map(|conflict| conflict.theirs).collect::<Vec<_>>(), [99]);
        assert_eq!([1, 2].map(|ty| targets.get(Some(origin), ty).unwrap().handler), [None, Some(0)]);
    }

    /// Covers a node that emits a type without handling it. Either the node or its peer may register the type
    /// first.
    #[test]
    fn emit_only_types_are_checked_for_schema_conflicts() {
        let origin = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let mut targets = Targets::new(vec![]);
        assert_eq!(targets.learn_own(vec![ty("a", 1, 10)]).len(), 0);
        let conflicts = targets.learn((origin, 0), vec![ty("a", 1, 99), ty("a", 2, 20), ty("b", 1, 99)]);
        assert_eq!(
            conflicts.iter().map(|conflict| (conflict.ours, conflict.theirs)).collect::<Vec<_>>(),
            [(10, 99)]
        );
        let conflicts = targets.learn_own(vec![ty("a", 2, 20), ty("b", 1, 10)]);
        assert_eq!(
            conflicts.iter().map(|conflict| (&*conflict.name, conflict.theirs)).collect::<Vec<_>>(),
            [("b", 99)]
        );
    }

    #[test]
    fn repeated_types_are_ignored() {
        let origin = Life { node: NodeId::new(1).unwrap(), boot: 1 };
        let mut targets = Targets::new(vec![handler("a", Some((1, 10)))]);
        let mut learn = |types| targets.learn((origin, 0), types).len();
        assert_eq!([learn(vec![ty("a", 1, 99)]), learn(vec![ty("a", 1, 99), ty("a", 1, 10)])], [1, 0]);
        assert_eq!(targets.get(Some(origin), 1).unwrap().handler, Some(0));
        targets.learn_own(vec![ty("a", 1, 10)]);
        assert_eq!(targets.get(None, 0).unwrap().handler, Some(0));
    }
}
