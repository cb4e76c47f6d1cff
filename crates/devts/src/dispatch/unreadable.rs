//! Detects stored events that the previous process could handle but this binary cannot.
//!
//! The changes made by such events may exist nowhere else. After a rollback, the node keeps them for the
//! later release (see [`super::unread`]). It refuses to start if it cannot keep them, or if it is an upgrade
//! that has forgotten an earlier schema, because no later release would read them either.

use super::table::{Handler, Target};
use crate::data::record::TypeTables;
use crate::error::Error;
use crate::message::definitions;
use devts_codec::schema::Fingerprint;
use devts_proto::NodeId;
use devts_proto::claim::TypeEntry;
use devts_proto::sorted::SortedMap;

/// Tracks unreadable events during replay.
#[derive(Debug, Default)]
pub(super) struct Unreadable {
    /// The event types that the previous process could handle.
    handled: Vec<Handled>,
    /// The name and version of each unreadable type in the current batch, and its decoding error, if any.
    found: SortedMap<(String, u16), Option<String>>,
    /// Whether an event of the current batch could not be kept.
    pub(super) has_dropped: bool,
    /// The name of the last event whose handler panicked.
    pub(super) panicked: Option<String>,
}

#[derive(Debug)]
struct Handled {
    ty: TypeEntry,
    fingerprint: Fingerprint,
    /// Whether a failure to decode this type during replay is fatal. It is if the previous process decoded
    /// all events of the type, or if that process had a different schema and so may have decoded them.
    decodes: bool,
}

impl Unreadable {
    /// Determines which event types this node's previous process could handle, from the type table that it
    /// stored.
    pub(super) fn from_stored_types(stored: &TypeTables, node: NodeId, handlers: &[Handler]) -> Unreadable {
        let mut own = stored.iter().filter(|(life, types)| life.node == node && !types.is_empty());
        let last = own.next_back().map_or(&[][..], |(_, types)| types.as_slice());
        let known = definitions::handled(last);
        // In journals of builds before 0.1.0, the table also lists types that the process only emitted.
        let is_handled = |(ty, _): &(&TypeEntry, _)| {
            known.is_some() || handlers.iter().any(|handler| handler.name == ty.name)
        };
        let handled =
            definitions::types_in(known.unwrap_or(last)).filter(is_handled).map(|(ty, fingerprint)| {
                let same = handlers.iter().filter(|handler| handler.name == ty.name);
                let mut ours =
                    same.filter_map(|handler| handler.typed).filter(|ours| ours.version == ty.version);
                let could_decode =
                    known.is_some() && !definitions::was_undecodable(last, &ty.name, ty.version);
                let decodes = could_decode || ours.any(|ours| !ours.fingerprint.is_same(&fingerprint));
                Handled { ty: ty.clone(), fingerprint, decodes }
            });
        Unreadable { handled: handled.collect(), ..Unreadable::default() }
    }

    /// Notes a replayed event without a handler. Returns whether the previous process had a handler for it.
    pub(super) fn no_handler(&mut self, target: &Target) -> bool {
        let is_known =
            self.known_as(&target.ty).any(|known| known.fingerprint.can_decode(&target.fingerprint));
        if is_known {
            self.found.insert((target.ty.name.clone(), target.ty.version), None);
        }
        is_known
    }

    /// Notes a replayed event that cannot be decoded, unless the previous process could not decode such
    /// events either.
    pub(super) fn undecodable(&mut self, ty: &TypeEntry, why: String, is_kept: bool) {
        if self.known_as(ty).any(|known| known.decodes) {
            self.found.insert((ty.name.clone(), ty.version), Some(why));
            self.has_dropped |= !is_kept;
        }
    }

    /// Returns the types that the previous process handled and that have the same name and version as `ty`.
    fn known_as(&self, ty: &TypeEntry) -> impl Iterator<Item = &Handled> {
        self.handled.iter().filter(move |known| (&known.ty.name, known.ty.version) == (&ty.name, ty.version))
    }

    /// Returns whether this binary has a later version of the event, or has changed this version's schema.
    fn is_superseded(&self, name: &str, version: u16, handlers: &[Handler]) -> bool {
        let stored = self.handled.iter().find(|known| known.ty.name == name && known.ty.version == version);
        let mut ours =
            handlers.iter().filter(|handler| handler.name == name).filter_map(|handler| handler.typed);
        match ours.clone().find(|ours| ours.version == version) {
            Some(same) => stored.is_none_or(|stored| !same.fingerprint.is_same(&stored.fingerprint)),
            None => ours.any(|ours| ours.version > version),
        }
    }

    /// Ends a batch. Returns the error that fails the start, if there is one.
    pub(super) fn error(&mut self, handlers: &[Handler]) -> Option<Error> {
        let has_dropped = std::mem::take(&mut self.has_dropped);
        let mut found = std::mem::take(&mut self.found).into_iter();
        let ((name, version), why) =
            found.find(|((name, version), _)| has_dropped || self.is_superseded(name, *version, handlers))?;
        let same = handlers.iter().filter(|handler| handler.name == name);
        let versions: Vec<u16> = same.filter_map(|handler| Some(handler.typed?.version)).collect();
        let (how, what) = if let Some(why) = why {
            let how = format!("this binary cannot decode them ({why})");
            (how, "give new fields `#[serde(default)]`".to_owned())
        } else if versions.contains(&version) {
            let how = "this binary has a different schema for the same version".to_owned();
            (how, "give the new schema a new version that also accepts the old one".to_owned())
        } else if versions.is_empty() {
            let what =
                "add a handler for this name, which may do nothing if its changes are no longer needed";
            ("this binary has no handler for them".to_owned(), what.to_owned())
        } else {
            let versions: Vec<_> = versions.iter().map(u16::to_string).collect();
            let how = format!("this binary accepts only version {}", versions.join(", "));
            (how, format!("accept the old version too: `#[event(.., from({version} = Old))]`"))
        };
        Some(Error::msg(format!(
            "cannot replay stored events `{name}` of version {version}: {how}. Start and stop the previous \
             binary to take a checkpoint, or {what}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::{Handler, NodeId, TypeTables, Unreadable};
    use crate::dispatch::table::Targets;
    use crate::message::definitions::{Definition, EventType, entries};
    use crate::message::event::Event;
    use crate::message::fixtures::FixedLength;
    use devts_proto::Life;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    struct Sold<const VERSION: u16, T>(FixedLength<16>, T);

    impl<const VERSION: u16, T: Serialize + serde::de::DeserializeOwned + Send + 'static> Event
        for Sold<VERSION, T>
    {
        const NAME: &'static str = "sold";
        const VERSION: u16 = VERSION;
        type Reply = ();
    }

    /// A table written by a build before 0.1.0 has no entry for the current fingerprint.
    #[test]
    fn handled_types_are_recognized_in_current_and_legacy_tables() {
        let life = |node| Life { node: NodeId::new(node).unwrap(), boot: 1 };
        let as_before_0_1_0 = |entries: Vec<_>| entries.into_iter().skip(1).collect::<Vec<_>>();
        let types = TypeTables::from([
            (life(1), entries(&EventType::of::<Sold<1, u32>>())),
            (life(2), entries(&EventType::of::<Sold<1, u32>>())),
            (life(3), as_before_0_1_0(entries(&EventType::of::<Sold<1, u32>>()))),
            (life(4), entries(&EventType::of::<Sold<1, i32>>())),
            (life(5), as_before_0_1_0(entries(&EventType::of::<Sold<1, i32>>()))),
        ]);
        assert_eq!([&types[&life(2)], &types[&life(3)]].map(Vec::len), [3, 2]);
        let later =
            Handler { name: "sold".into(), typed: Some(Definition::of(&EventType::of::<Sold<2, u32>>())) };
        let mut unreadable =
            Unreadable::from_stored_types(&types, life(1).node, std::slice::from_ref(&later));
        let mut targets = Targets::new(vec![later]);
        let known = [1, 2, 3, 4, 5].map(|node| {
            let types = types[&life(node)].clone();
            let last = types.len() as u16 - 1;
            targets.learn((life(node), 0), types);
            unreadable.no_handler(targets.get(Some(life(node)), last).unwrap())
        });
        assert_eq!(known, [true, true, true, false, false]);
    }
}
