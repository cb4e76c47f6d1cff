//! Formats a tree as schema text.

use super::{Id, Kind, MAX_NODES, Node, Tree, distinct_nodes};

/// The formatter for a tree.
pub(super) struct Text<'a> {
    pub(super) tree: &'a Tree,
    /// Whether types that reject every sample are marked by their names.
    pub(super) marks: bool,
}

impl Text<'_> {
    pub(super) fn of(&self, id: Id) -> String {
        let mut out = String::new();
        self.write(&mut out, id);
        out
    }

    fn write(&self, out: &mut String, id: Id) {
        let node = &self.tree.nodes[id];
        if let Some(name) = node.opaque.filter(|_| self.marks) {
            out.push('!');
            push_without_paths(out, name);
            if node.kind == Kind::Unseen {
                return;
            }
            out.push(':');
        }
        match node.kind {
            Kind::Unseen => out.push('_'),
            Kind::Leaf(name) => out.push_str(name),
            Kind::Recursive(levels) => out.push_str(&format!("^{levels}")),
            Kind::BeyondLimit => out.push('~'),
            Kind::Option => self.list(out, node, ["?", "", ""]),
            Kind::Seq => self.list(out, node, ["[", "", "]"]),
            Kind::Map => self.list(out, node, ["[", "=", "]"]),
            Kind::Tuple => self.tuple(out, node),
            Kind::Struct => self.list(out, node, ["{", ",", "}"]),
            Kind::Named => self.named(out, node),
            Kind::Enum => self.list(out, node, ["<", "|", ">"]),
        }
    }

    /// Writes a tuple, collapsing equal neighbours as in `(u8*32)`.
    fn tuple(&self, out: &mut String, node: &Node) {
        let mut runs: Vec<(String, usize)> = Vec::new();
        for same in distinct_nodes(&node.children) {
            let text = self.of(same[0]);
            match runs.last_mut() {
                Some((last, times)) if *last == text => *times += same.len(),
                _ => runs.push((text, same.len())),
            }
        }
        let write = |(text, times)| if times == 1 { text } else { format!("{text}*{times}") };
        let runs: Vec<String> = runs.into_iter().map(write).collect();
        out.push_str(&format!("({})", runs.join(",")));
    }

    /// Writes the required fields sorted by name, because their order does not matter.
    fn named(&self, out: &mut String, node: &Node) {
        let text = |(name, &child): (&&str, &Id)| format!("{name}:{}", self.of(child));
        let mut fields: Vec<String> = node.required.iter().zip(&node.children).map(text).collect();
        fields.sort_unstable();
        out.push_str(&format!("{{{}}}", fields.join(",")));
    }

    /// Writes a node's children between delimiters, including names that were never reached and children
    /// without a name.
    fn list(&self, out: &mut String, node: &Node, [open, between, close]: [&str; 3]) {
        let is_alias = |number: &usize| {
            let child = node.children.get(*number);
            self.tree.by_name && child.is_some_and(|&child| self.tree.nodes[child].is_alias)
        };
        out.push_str(open);
        for number in (0..node.children.len().max(node.names.len())).filter(|number| !is_alias(number)) {
            if number > 0 {
                out.push_str(between);
            }
            let name = node.names.get(number);
            let child = node.children.get(number);
            let is_unit_variant = |&child: &Id| {
                let child = &self.tree.nodes[child];
                let is_marked = self.marks && child.opaque.is_some();
                node.kind == Kind::Enum && child.kind == Kind::Leaf("()") && !is_marked
            };
            out.push_str(name.unwrap_or(&""));
            for alias in (number + 1..).take_while(is_alias) {
                out.push_str(&format!("={}", node.names[alias]));
            }
            if child.is_some_and(is_unit_variant) {
                continue;
            }
            if name.is_some() {
                out.push(':');
            }
            match child {
                Some(&child) => self.write(out, child),
                None => out.push(if self.tree.nodes.len() >= MAX_NODES { '~' } else { '_' }),
            }
        }
        out.push_str(close);
    }
}

/// Removes the paths from a type name, since they change when code moves: `alloc::vec::Vec<app::Email>`
/// becomes `Vec<Email>`.
pub(in crate::schema) fn without_paths(name: &str) -> String {
    let mut out = String::new();
    push_without_paths(&mut out, name);
    out
}

fn push_without_paths(out: &mut String, name: &str) {
    let mut start = out.len();
    let mut chars = name.chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            ':' if chars.peek() == Some(&':') => {
                chars.next();
                out.truncate(start);
            }
            _ => {
                out.push(char);
                if !(char.is_alphanumeric() || char == '_') {
                    start = out.len();
                }
            }
        }
    }
}
