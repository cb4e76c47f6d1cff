//! The result of tracing a type, which means deserializing sample values to discover its schema. The tree has
//! one node for each field, element and variant. Each pass (one deserialized sample) adds to the tree, and
//! the tree decides which variants and parts the next pass visits.

mod text;

use text::Text;
pub(super) use text::without_paths;

/// The maximum number of nodes.
pub(super) const MAX_NODES: usize = 4096;
/// The maximum depth.
pub(super) const MAX_DEPTH: usize = 64;
/// How many samples a node may reject, in ordinary, detailed and full tracing.
const MAX_ATTEMPTS: usize = 4;
const MAX_DETAILED_ATTEMPTS: usize = 12;
pub(super) const MAX_FULL_ATTEMPTS: usize = 32;

/// The index of a node.
pub(super) type Id = usize;

/// The node of the traced type itself.
pub(super) const ROOT: Id = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Unseen,
    Leaf(&'static str),
    Option,
    Seq,
    Map,
    Tuple,
    Struct,
    /// A struct of which only the required fields are recorded, for codecs with field names.
    Named,
    Enum,
    /// A recursive reference to the type this many levels up.
    Recursive(usize),
    /// Not recorded, because the tree is too deep.
    BeyondLimit,
}

#[derive(Debug)]
struct Node {
    kind: Kind,
    /// The names of the fields or variants.
    names: &'static [&'static str],
    /// The required fields of a `Named` struct, in the order in which they were found.
    required: Vec<&'static str>,
    children: Vec<Id>,
    /// The number of rejected samples.
    attempts: usize,
    /// The name of the type, if it has rejected every sample.
    opaque: Option<&'static str>,
    /// Whether further passes would find nothing new here.
    done: bool,
    /// Whether no value can be constructed for this node.
    broken: bool,
    /// The id of the field or variant that this name refers to. See [`Tree::by_name`].
    part: Option<u64>,
    /// Whether this name is an alias for the same field or variant as the previous name.
    is_alias: bool,
}

impl Node {
    fn new() -> Node {
        Node {
            kind: Kind::Unseen,
            names: &[],
            required: Vec::new(),
            children: Vec::new(),
            attempts: 0,
            opaque: None,
            done: false,
            broken: false,
            part: None,
            is_alias: false,
        }
    }

    fn number_of(&self, child: Id) -> Option<usize> {
        self.children.iter().position(|&id| id == child)
    }
}

#[derive(Debug)]
pub(super) struct Tree {
    nodes: Vec<Node>,
    /// The first node that needs a self-describing format.
    varies: Option<Id>,
    /// Whether to try more samples, and to trace the fields after one that cannot be constructed.
    detailed: bool,
    /// Whether to try all samples, and to continue past a map key or tuple member that rejects them.
    full: bool,
    /// Whether zeros and empty values are the first samples.
    from_zero: bool,
    /// Whether fields and variants are visited by name.
    by_name: bool,
}

impl Tree {
    pub(super) fn new() -> Tree {
        Tree {
            nodes: vec![Node::new()],
            varies: None,
            detailed: false,
            full: false,
            from_zero: false,
            by_name: false,
        }
    }

    pub(super) fn detailed() -> Tree {
        Tree { detailed: true, ..Tree::new() }
    }

    pub(super) fn full() -> Tree {
        Tree { full: true, ..Tree::detailed() }
    }

    /// Creates a tree that starts with zeros and empty values, which are what types typically skip. It must
    /// not be used for schema text, because fingerprints depend on the samples.
    pub(super) fn from_zero() -> Tree {
        Tree { from_zero: true, ..Tree::full() }
    }

    /// Creates a tree that visits fields and variants by name, in order to find aliases.
    ///
    /// serde lists each alias next to the other names of its field or variant. The other modes treat aliases
    /// as separate fields and variants, and fingerprints depend on that.
    pub(super) fn by_name() -> Tree {
        Tree { by_name: true, ..Tree::full() }
    }

    pub(super) fn is_by_name(&self) -> bool {
        self.by_name
    }

    pub(super) fn is_detailed(&self) -> bool {
        self.detailed
    }

    pub(super) fn is_full(&self) -> bool {
        self.full
    }

    /// Returns how many samples a node may reject.
    pub(super) fn max_attempts(&self) -> usize {
        match (self.full, self.detailed) {
            (true, _) => MAX_FULL_ATTEMPTS,
            (_, true) => MAX_DETAILED_ATTEMPTS,
            _ => MAX_ATTEMPTS,
        }
    }

    /// Maps an attempt number to the index of the sample to offer.
    pub(super) fn sample(&self, number: usize) -> usize {
        number + usize::from(self.from_zero)
    }

    /// Returns whether the type contains a tuple or tuple struct.
    pub(super) fn has_tuple(&self) -> bool {
        self.nodes.iter().any(|node| node.kind == Kind::Tuple)
    }

    /// Returns whether a struct has untraced fields after one that cannot be constructed.
    fn has_unseen_fields(&self, id: Id) -> bool {
        let node = &self.nodes[id];
        let is_done = |number: usize| node.children.get(number).is_some_and(|child| self.nodes[*child].done);
        self.detailed && node.kind == Kind::Struct && node.broken && !(0..node.names.len()).all(is_done)
    }

    /// Returns whether to visit the fields of a struct by name.
    pub(super) fn goes_by_name(&self, id: Id) -> bool {
        self.by_name || self.has_unseen_fields(id)
    }

    /// Returns whether further passes could find more below a node that cannot be constructed.
    fn is_unfinished(&self, id: Id) -> bool {
        let unfinished = |child: &Id| self.nodes[*child].kind != Kind::Unseen && !self.nodes[*child].done;
        self.has_unseen_fields(id) || self.nodes[id].children.iter().any(unfinished)
    }

    /// Returns the index and name of the first constructible field at or after `from`.
    pub(super) fn possible_field(&self, id: Id, from: usize) -> Option<(usize, &'static str)> {
        let node = &self.nodes[id];
        // Unless the tree is in by-name mode, an alias that has already been visited is still offered as a
        // field. Changing this would change fingerprints that other releases depend on.
        let is_alias = |child: &Node| if self.by_name { child.is_alias } else { child.kind == Kind::Unseen };
        let is_impossible = |child: &Node| child.done && (child.broken || is_alias(child));
        let possible = |number: &usize| {
            !node.children.get(*number).is_some_and(|child| is_impossible(&self.nodes[*child]))
        };
        let number = (from..node.names.len()).find(possible)?;
        Some((number, node.names[number]))
    }

    /// Returns whether further passes would find nothing new at this node.
    pub(super) fn is_done(&self, id: Id) -> bool {
        self.nodes[id].done
    }

    /// Returns whether no value can be constructed for this node.
    pub(super) fn is_broken(&self, id: Id) -> bool {
        self.nodes[id].broken
    }

    /// Marks a name as an alias of an earlier one, so that it is not visited as a field.
    pub(super) fn skip_alias(&mut self, id: Id, number: usize) {
        if let Some(alias) = self.child(id, number) {
            (self.nodes[alias].is_alias, self.nodes[alias].done) = (true, true);
        }
    }

    /// Records which field or variant a name refers to. Returns whether the name is an alias.
    pub(super) fn set_part(&mut self, id: Id, number: usize, part: Option<u64>) -> bool {
        let Some(child) = self.child(id, number) else { return false };
        let before =
            number.checked_sub(1).and_then(|before| self.nodes[self.nodes[id].children[before]].part);
        let is_alias = part.is_some() && part == before;
        (self.nodes[child].part, self.nodes[child].is_alias) = (part, is_alias);
        is_alias
    }

    pub(super) fn has_aliases(&self) -> bool {
        self.nodes.iter().any(|node| node.is_alias)
    }

    /// Marks a node as done.
    pub(super) fn finish(&mut self, id: Id) {
        self.nodes[id].done = true;
    }

    /// Returns whether further passes would find nothing new.
    pub(super) fn is_complete(&self) -> bool {
        self.nodes[ROOT].done
    }

    /// Returns whether a value was constructed for every node.
    pub(super) fn is_whole(&self) -> bool {
        let is_made = |node: &Node| !node.broken && !matches!(node.kind, Kind::Unseen | Kind::BeyondLimit);
        self.is_complete() && self.varies.is_none() && self.nodes.iter().all(is_made)
    }

    pub(super) fn attempts(&self, id: Id) -> usize {
        self.nodes[id].attempts
    }

    /// Records the kind of a node. Only the first call has an effect.
    pub(super) fn set_kind(&mut self, id: Id, kind: Kind, names: &'static [&'static str]) {
        let node = &mut self.nodes[id];
        if node.kind == Kind::Unseen {
            (node.kind, node.names) = (kind, names);
        }
        node.done |= matches!(kind, Kind::Leaf(_) | Kind::Recursive(_) | Kind::BeyondLimit);
    }

    /// Returns the child at this index, creating it if necessary. Returns `None` if the tree is too large.
    pub(super) fn child(&mut self, id: Id, number: usize) -> Option<Id> {
        while self.nodes[id].children.len() <= number {
            if self.nodes.len() >= MAX_NODES {
                return None;
            }
            let child = self.nodes.len();
            self.nodes.push(Node::new());
            self.nodes[id].children.push(child);
        }
        Some(self.nodes[id].children[number])
    }

    /// Adds nodes for the tuple members that were not reached. The elements of an array share the first one's
    /// node.
    pub(super) fn add_unreached(&mut self, id: Id, len: usize, is_array: bool) {
        if !self.full || len == 0 {
            return;
        }
        match self.child(id, 0) {
            Some(first) if is_array => self.nodes[id].children.resize(len.min(MAX_NODES), first),
            _ => _ = self.child(id, len - 1),
        }
    }

    /// Returns whether the type is too large or too deep to be recorded completely.
    pub(super) fn is_cut(&self) -> bool {
        let is_too_deep = |node: &Node| node.kind == Kind::BeyondLimit;
        !self.is_complete() || self.nodes.len() >= MAX_NODES || self.nodes.iter().any(is_too_deep)
    }

    /// Returns the name of a type that rejects every sample, and so prevents the parts after it from being
    /// traced. This can happen in a tuple, a map or a [`Kind::Named`] struct. `by_name` is a by-name trace of
    /// the same type, which identifies the aliases in such structs.
    pub(super) fn hides_others(&self, by_name: &Tree) -> Option<&'static str> {
        let is_hidden = |id: &Id| self.nodes[*id].kind == Kind::Unseen && !self.nodes[*id].done;
        self.nodes.iter().find_map(|node| match node.kind {
            Kind::Tuple if node.children.iter().any(is_hidden) => self.refuses_among(&node.children),
            // serde deserializes a struct with `flatten` as a map with untyped keys. That case is excluded
            // here.
            Kind::Map if node.children.len() == 1 && self.nodes[node.children[0]].kind != Kind::Unseen => {
                self.refuses_among(&node.children)
            }
            Kind::Named if !by_name.is_last_field(node) => self.refuses_among(&node.children),
            _ => None,
        })
    }

    /// Returns whether the last required field of a struct is also its last declared field.
    fn is_last_field(&self, of: &Node) -> bool {
        let node = self.nodes.iter().find(|node| node.kind == Kind::Struct && node.names == of.names);
        let children = node.map_or(&[][..], |node| &node.children[..]);
        let aliases = children.iter().rev().take_while(|child| self.nodes[**child].is_alias).count();
        let first = of.names.len().saturating_sub(1 + aliases);
        of.required.last().is_some_and(|field| of.names[first..].contains(field))
    }

    /// Returns the name of the first type that rejects every sample and thereby makes it impossible to
    /// construct one of the nodes in `list`. A type inside an option does not count, for example, because the
    /// option can be `None`.
    fn refuses_among(&self, list: &[Id]) -> Option<&'static str> {
        let nodes = distinct_nodes(list).map(|same| &self.nodes[same[0]]);
        nodes
            .filter(|node| node.broken)
            .find_map(|node| node.opaque.or_else(|| self.refuses_among(&node.children)))
    }

    /// Returns the required field of a `Named` struct at this index, if it is known.
    pub(super) fn required_field(&self, id: Id, number: usize) -> Option<(usize, &'static str)> {
        self.nodes[id].required.get(number).map(|name| (number, *name))
    }

    /// Adds a required field. Returns whether it is new.
    pub(super) fn require(&mut self, id: Id, name: &'static str) -> bool {
        let required = &mut self.nodes[id].required;
        let new = !required.contains(&name);
        if new {
            required.push(name);
        }
        new
    }

    /// Returns whether the next pass should put an element into an option, sequence or map. It does so if the
    /// element is not fully traced, or if the type has rejected an empty container.
    pub(super) fn fill(&mut self, id: Id, sample: usize) -> bool {
        if self.from_zero && self.nodes[id].children.is_empty() {
            self.child(id, 0); // so that the next pass fills it
            return false;
        }
        let node = &self.nodes[id];
        let children = || node.children.iter().map(|&child| &self.nodes[child]);
        node.children.is_empty()
            || children().any(|child| !child.done)
            || sample % 2 == 1 && !children().any(|child| child.broken)
    }

    /// Chooses the variant for the next pass: one that is not fully traced, or else one that can be
    /// constructed.
    pub(super) fn variant(&self, id: Id) -> usize {
        let variants = &self.nodes[id].children;
        let find =
            |wanted: &dyn Fn(&Node) -> bool| variants.iter().position(|&child| wanted(&self.nodes[child]));
        find(&|variant| !variant.done).or_else(|| find(&|variant| !variant.broken)).unwrap_or(0)
    }

    /// Updates a node after a pass has visited it.
    pub(super) fn leave(&mut self, id: Id, ok: bool) {
        let node = &self.nodes[id];
        let all = |test: fn(&Node) -> bool| node.children.iter().all(|&child| test(&self.nodes[child]));
        let broken = match node.kind {
            Kind::Tuple | Kind::Struct | Kind::Named => !all(|child| !child.broken),
            Kind::Enum => node.children.len() == node.names.len() && all(|child| child.broken),
            _ => false,
        };
        let complete = (ok || node.kind == Kind::Enum) && all(|child| child.done);
        self.nodes[id].broken |= broken;
        let ends = broken && !(self.detailed && self.is_unfinished(id));
        self.nodes[id].done |= complete || ends;
    }

    /// Records that a value was constructed for this node. In `full` mode, this also completes a node whose
    /// type reads no input, since there is nothing to record for it.
    pub(super) fn made(&mut self, id: Id) {
        let node = &mut self.nodes[id];
        node.done |= self.full && node.kind == Kind::Unseen;
    }

    /// Records that the type `name` has rejected a sample at this node.
    pub(super) fn refused(&mut self, id: Id, name: &'static str) {
        let most = self.max_attempts();
        let node = &mut self.nodes[id];
        if node.broken {
            return;
        }
        node.done = false;
        node.attempts += 1;
        if node.attempts >= most {
            (node.opaque, node.done, node.broken) = (Some(name), true, true);
        }
    }

    /// Records a node that calls `deserialize_any`, which only self-describing codecs support.
    pub(super) fn varies(&mut self, id: Id) {
        self.varies.get_or_insert(id);
    }

    /// Returns the path of fields and variants to the first node that needs a self-describing codec.
    pub(super) fn varying(&self) -> Option<String> {
        let mut id = self.varies?;
        let mut path = Vec::new();
        let outer = |id| self.nodes.iter().find_map(|node| Some((node, node.number_of(id)?)));
        while let Some((node, number)) = outer(id) {
            path.extend(node.names.get(number).copied());
            id = self.nodes.iter().position(|other| std::ptr::eq(other, node))?;
        }
        path.reverse();
        Some(path.join("."))
    }

    pub(super) fn text(&self) -> String {
        Text { tree: self, marks: false }.of(ROOT)
    }

    /// Returns the schema text, with each type that rejects every sample marked by its name.
    pub(super) fn marked_text(&self) -> String {
        Text { tree: self, marks: true }.of(ROOT)
    }
}

/// Groups consecutive identical ids, so that each node is visited once. The elements of an array can share a
/// node, and visiting every element would take exponential time in nested arrays.
fn distinct_nodes(list: &[Id]) -> impl Iterator<Item = &[Id]> {
    list.chunk_by(|one, next| one == next)
}
