//! Distinguishes new commands from those that every node can apply, including a node that cannot be asked.
//!
//! The *vocabulary* of a binary is the set of variant and field names in its commands. The parent of a
//! name is its whole path, because two commands often have a field or a variant of the same name. A name is
//! *established* if every binary that has recently run the store has it, or if an applied command contains
//! it. In the second case, a binary without the name cannot run the store anyway. Any other name is *new*.
//!
//! A name that was established only by the passing of time is *untried* until an applied command contains it.
//! The previous binary can still run the store then.

use super::erased::MachineType;
use super::field_set::FieldSet;
use super::filter::Field;
use crate::storage::record::encode;
use devts_codec::schema::Layout;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;

/// The established names. Nodes persist this value, and merge it with those of their peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Established {
    /// The number of upgrades that have settled.
    generation: u64,
    /// The names that all binaries of this generation have. Within a generation, the set only shrinks.
    common: FieldSet,
    /// The names that were new or untried when a command with them was applied. The set only grows.
    used: FieldSet,
    /// The names that were still new when this generation started.
    #[serde(default, skip_serializing_if = "FieldSet::is_empty")]
    settled: FieldSet,
}

/// How likely a node is not to know a name or a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Novelty {
    #[default]
    Known,
    Untried,
    New,
}

impl Established {
    fn novelty(&self, name: Field<'_>) -> Novelty {
        if self.used.contains(name) {
            Novelty::Known
        } else if !self.common.contains(name) {
            Novelty::New
        } else if self.settled.contains(name) {
            Novelty::Untried
        } else {
            Novelty::Known
        }
    }
}

/// The vocabulary of this binary, and the part of it that is established.
#[derive(Debug)]
pub(crate) struct Vocabulary {
    machine_type: MachineType,
    local: FieldSet,
    established: Established,
    /// The local names that are new or untried.
    novel: FieldSet,
    checksum: u32,
    /// The [missing](Vocabulary::missing) names about which this process has warned.
    reported: FieldSet,
}

impl Vocabulary {
    /// Without a `stored` value, this binary is the only one that the store is known to have had.
    pub(crate) fn new(machine_type: MachineType, stored: Option<Established>) -> Vocabulary {
        let [schema, _] = (machine_type.schemas)();
        let mut local = FieldSet::default();
        collect_names(&Layout::parse(&schema), "", &mut local);
        let established =
            stored.unwrap_or_else(|| Established { common: local.clone(), ..Established::default() });
        let mut vocabulary = Vocabulary {
            machine_type,
            local,
            established,
            novel: FieldSet::default(),
            checksum: 0,
            reported: FieldSet::default(),
        };
        vocabulary.refresh();
        vocabulary
    }

    fn refresh(&mut self) {
        self.established.common = self.established.common.filtered(|name| self.local.contains(name));
        self.novel = self.local.filtered(|name| self.established.novelty(name) != Novelty::Known);
        self.checksum = crc32c::crc32c(&encode(&self.established));
    }

    pub(crate) fn established(&self) -> &Established {
        &self.established
    }

    /// Returns a checksum of the established names, so that they are sent and saved only when they differ.
    pub(crate) fn checksum(&self) -> u32 {
        self.checksum
    }

    /// Returns the names that an applied command contained, that this binary does not have, and that have not
    /// been reported yet.
    pub(crate) fn missing(&self) -> FieldSet {
        self.established.used.filtered(|name| !self.local.contains(name) && !self.reported.contains(name))
    }

    /// Returns those of the names that this binary has.
    pub(crate) fn known_among(&self, names: &FieldSet) -> FieldSet {
        names.filtered(|name| self.local.contains(name))
    }

    /// Takes the missing names that a peer has, and lists those that have not been reported yet.
    pub(crate) fn report_missing(&mut self, of_peer: &FieldSet) -> Option<String> {
        let unreported = of_peer.filtered(|name| !self.reported.contains(name));
        unreported.iter().for_each(|name| self.reported.insert(name));
        let paths = unreported.iter().map(|field| extend_path(field.parent, field.name));
        paths
            .map(|path| format!("`{}`", path.trim_start_matches('/')))
            .reduce(|list, name| format!("{list}, {name}"))
    }

    pub(crate) fn has_new_names(&self) -> bool {
        self.novel.iter().any(|name| self.established.novelty(name) == Novelty::New)
    }

    pub(crate) fn has_novel_names(&self) -> bool {
        !self.novel.is_empty()
    }

    pub(crate) fn novelty(&self, command: &[u8]) -> Novelty {
        if !self.has_novel_names() {
            return Novelty::Known;
        }
        let mut highest = Novelty::Known;
        self.visit_names(command, |names| {
            highest = names.iter().map(|name| self.established.novelty(*name)).fold(highest, Ord::max);
        });
        highest
    }

    /// Calls `visit` for each field and variant in a command, with the local names that it can stand for.
    ///
    /// A schema lists the names of a recursive type only under the outermost path, so an inner occurrence can
    /// stand for any of its namesakes.
    fn visit_names(&self, command: &[u8], visit: impl FnMut(&[Field<'_>])) {
        let state = RefCell::new((Vec::<String>::new(), visit));
        (self.machine_type.visit_command)(command, &|field| {
            let (path, visit) = &mut *state.borrow_mut();
            path.truncate(field.depth);
            if self.novel.iter().any(|novel| novel.name == field.name) {
                let parent = path.iter().fold(String::new(), |parent, name| extend_path(&parent, name));
                let exact = Field::named(&parent, field.name);
                if self.local.contains(exact) {
                    visit(&[exact]);
                } else {
                    visit(&Vec::from_iter(self.local.iter().filter(|local| local.name == field.name)));
                }
            }
            path.push(field.name.into());
        });
    }

    /// Establishes the names in a committed command.
    pub(crate) fn mark_used(&mut self, command: &[u8]) {
        let mut used = FieldSet::default();
        self.visit_names(command, |names| {
            if let [name] = *names
                && self.novel.contains(name)
            {
                used.insert(name);
            }
        });
        if !used.is_empty() {
            used.iter().for_each(|name| self.established.used.insert(name));
            self.refresh();
        }
    }

    /// Merges the value of a running peer. If the peer has other commands than this node, its binary belongs
    /// to the current generation, even if the peer has not learned of that generation yet.
    pub(crate) fn merge(&mut self, peer: Established, has_other_commands: bool) {
        let established = &mut self.established;
        peer.used.iter().for_each(|name| established.used.insert(name));
        if peer.generation == established.generation {
            peer.settled.iter().for_each(|name| established.settled.insert(name));
        }
        if peer.generation > established.generation {
            established.generation = peer.generation;
            established.common = peer.common;
            established.settled = peer.settled;
        } else if peer.generation == established.generation || has_other_commands {
            established.common = established.common.filtered(|name| peer.common.contains(name));
        }
        self.refresh();
    }

    /// Forgets the earlier binaries, which establishes all names of this one.
    pub(crate) fn settle(&mut self) {
        self.established.generation += 1;
        self.established.settled = self.novel.filtered(|name| self.established.novelty(name) == Novelty::New);
        self.established.common = self.local.clone();
        self.refresh();
    }
}

fn collect_names(layout: &Layout, parent: &str, names: &mut FieldSet) {
    let children: Vec<(&str, &Layout)> = match layout {
        Layout::Unknown | Layout::Leaf(_) => Vec::new(),
        Layout::Option(items) | Layout::List(items) => items.iter().map(|item| ("", item)).collect(),
        Layout::Members(members) => members.iter().map(|(name, content)| (&**name, content)).collect(),
        Layout::Variants(variants) => variants.iter().map(|(_, name, content)| (&**name, content)).collect(),
    };
    for (aliases, content) in children {
        if aliases.is_empty() {
            collect_names(content, parent, names);
            continue;
        }
        for name in aliases.split('=') {
            names.insert(Field::named(parent, name));
            collect_names(content, &extend_path(parent, name), names);
        }
    }
}

fn extend_path(parent: &str, name: &str) -> String {
    format!("{parent}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::format::encode;
    use crate::{At, Machine};

    #[derive(Serialize, Deserialize)]
    enum Order {
        Tea { sizes: Vec<Size> },
        Rice,
        Later(Box<Order>),
    }

    #[derive(Serialize, Deserialize)]
    enum Size {
        Small,
        Large,
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Shop;

    impl Machine for Shop {
        const NAME: &'static str = "shop";
        type Command = Order;
        type Reply = ();

        fn apply(&mut self, _: Order, _: &mut At) {}
    }

    #[test]
    fn nested_and_recursive_variants_are_new_until_they_are_used() {
        let mut previous = Established::default();
        collect_names(&Layout::parse("<Tea:{sizes:[<Small>]}|Later:^1>"), "", &mut previous.common);
        let mut vocabulary = Vocabulary::new(MachineType::of::<Shop>(), None);
        vocabulary.merge(previous, true);
        let tea = |size| Order::Tea { sizes: vec![size] };
        let orders = [
            tea(Size::Small),
            Order::Later(tea(Size::Small).into()),
            tea(Size::Large),
            Order::Later(Order::Rice.into()),
        ];
        let commands = orders.map(|order| encode(&order).unwrap());
        assert_eq!(
            commands.each_ref().map(|command| vocabulary.novelty(command) == Novelty::New),
            [false, false, true, true]
        );
        vocabulary.mark_used(&commands[3]);
        assert_eq!(
            commands.map(|command| vocabulary.novelty(&command) == Novelty::New),
            [false, false, true, false]
        );
    }
}
