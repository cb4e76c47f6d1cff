//! [`Layout`], the parsed representation of a schema. It can be compared structurally, and converted from and
//! to schema text.

use std::fmt;

/// The maximum number of parts, because the text may come from a peer.
const MAX_PARTS: usize = 1 << 14;
/// The maximum nesting depth.
const MAX_DEPTH: usize = 128;
/// A field or variant name counts against the limit on parts, as one part per this many bytes. This bounds
/// memory use, because a repeated tuple member such as `(T*1000)` is copied along with its names.
const LONG_NAME: usize = 64;

const LEAVES: [&str; 16] = [
    "bool", "i8", "i16", "i32", "i64", "i128", "u8", "u16", "u32", "u64", "u128", "f32", "f64", "char",
    "str", "bytes",
];

/// The structure of a type or of a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layout {
    /// An unknown type or a recursive reference. Compatible with every layout.
    Unknown,
    /// A primitive, by its name in schema text.
    Leaf(&'static str),
    /// An option. Holds the layout of the content, if it is known.
    Option(Vec<Layout>),
    /// A sequence or map. Holds the layouts seen for its items, which are pairs in a map.
    List(Vec<Layout>),
    /// The fields of a struct, or the unnamed members of a tuple. Empty for a unit.
    Members(Vec<(String, Layout)>),
    /// The index, name and content of each variant.
    Variants(Vec<(u32, String, Layout)>),
}

// ---- Parsing ----

impl Layout {
    /// Parses schema text. Returns `Unknown` if the text is invalid.
    pub fn parse(text: &str) -> Layout {
        let mut parser = Parser { rest: text, left: MAX_PARTS };
        parser.layout(MAX_DEPTH).filter(|_| parser.rest.is_empty()).unwrap_or(Layout::Unknown)
    }
}

struct Parser<'a> {
    rest: &'a str,
    left: usize,
}

impl<'a> Parser<'a> {
    fn take(&mut self, sign: char) -> bool {
        let rest = self.rest.strip_prefix(sign);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn until(&mut self, ends: &[char]) -> &'a str {
        let (text, rest) = self.rest.split_at(self.rest.find(ends).unwrap_or(self.rest.len()));
        self.rest = rest;
        text
    }

    fn name(&mut self, ends: &[char]) -> Option<String> {
        let name = self.until(ends);
        self.left = self.left.checked_sub(name.len() / LONG_NAME)?;
        Some(name.to_owned())
    }

    fn layout(&mut self, depth: usize) -> Option<Layout> {
        let depth = depth.checked_sub(1)?;
        self.left = self.left.checked_sub(1)?;
        let Some(sign) = self.rest.chars().next().filter(|sign| !",|>)]}=*".contains(*sign)) else {
            return Some(Layout::Unknown);
        };
        if sign.is_ascii_lowercase() {
            let name = self.until(&[',', '|', '>', ')', ']', '}', '=', '*']);
            return LEAVES.iter().find(|leaf| **leaf == name).map(|leaf| Layout::Leaf(leaf));
        }
        self.rest = &self.rest[sign.len_utf8()..];
        match sign {
            '?' => Some(Layout::Option(vec![self.layout(depth)?])),
            '[' => self.list(depth),
            '(' => self.tuple(depth),
            '{' => self.fields(depth),
            '<' => self.variants(depth),
            '!' => {
                self.skip_name();
                if self.take(':') { self.layout(depth) } else { Some(Layout::Unknown) }
            }
            '^' | '_' | '~' => {
                self.rest = self.rest.trim_start_matches(|sign: char| sign.is_ascii_digit());
                Some(Layout::Unknown)
            }
            _ => None,
        }
    }

    /// Skips the name of an opaque type, with its type parameters.
    fn skip_name(&mut self) {
        let mut inside = 0u32;
        let end = self.rest.find(|sign| match sign {
            '<' | '(' | '[' => {
                inside += 1;
                false
            }
            '>' | ')' | ']' if inside > 0 => {
                inside -= 1;
                false
            }
            _ => inside == 0 && ",|>)]}=*:".contains(sign),
        });
        self.rest = &self.rest[end.unwrap_or(self.rest.len())..];
    }

    fn list(&mut self, depth: usize) -> Option<Layout> {
        let text = self.rest;
        let mut item = self.layout(depth)?;
        let hides_value = self.has_untraceable(text); // this may be a map whose value was not traced
        if self.take('=') {
            item = Layout::Members(vec![(String::new(), item), (String::new(), self.layout(depth)?)]);
        } else if hides_value {
            item = Layout::Unknown;
        }
        self.take(']').then(|| Layout::List(vec![item]))
    }

    /// Returns whether the input consumed since `text` contains a `!`, which marks a type that could not be
    /// traced. The schema may omit the parts that follow such a type.
    fn has_untraceable(&self, text: &str) -> bool {
        text[..text.len() - self.rest.len()].contains('!')
    }

    fn tuple(&mut self, depth: usize) -> Option<Layout> {
        let mut members = Vec::new();
        let mut hides_others = false;
        while !self.take(')') {
            let text = self.rest;
            let before = self.left;
            let member = self.layout(depth)?;
            let times: usize = if self.take('*') { self.until(&[',', ')']).parse().ok()? } else { 1 };
            self.left = before.checked_sub(times.checked_mul(before - self.left)?)?;
            members.extend((0..times).map(|_| (String::new(), member.clone())));
            hides_others = self.has_untraceable(text);
            if !self.take(',') && !self.rest.starts_with(')') {
                return None;
            }
        }
        Some(if hides_others { Layout::Unknown } else { Layout::Members(members) })
    }

    fn fields(&mut self, depth: usize) -> Option<Layout> {
        let mut fields = Vec::new();
        while !self.take('}') {
            let name = self.name(&[':'])?;
            fields.push((name, self.take(':').then(|| self.layout(depth))??));
            if !self.take(',') && !self.rest.starts_with('}') {
                return None;
            }
        }
        Some(Layout::Members(fields))
    }

    /// Returns the content of a unit variant.
    fn unit(&mut self) -> Option<Layout> {
        self.left = self.left.checked_sub(1)?;
        Some(Layout::Members(Vec::new()))
    }

    fn variants(&mut self, depth: usize) -> Option<Layout> {
        let mut variants = Vec::new();
        while !self.take('>') {
            let name = self.name(&[':', '|', '>'])?;
            let layout = if self.take(':') { self.layout(depth)? } else { self.unit()? };
            variants.push((variants.len() as u32, name, layout));
            if !self.take('|') && !self.rest.starts_with('>') {
                return None;
            }
        }
        Some(Layout::Variants(variants))
    }
}

// ---- Formatting ----

/// Formats the layout as schema text.
impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Layout::Unknown => f.write_str("_"),
            Layout::Leaf(name) => f.write_str(name),
            Layout::Option(content) => write!(f, "?{}", merged(content)),
            Layout::List(items) => write!(f, "[{}]", merged(items)),
            Layout::Members(members) => {
                let named = members.first().is_some_and(|(name, _)| !name.is_empty());
                f.write_str(if named { "{" } else { "(" })?;
                for (number, (name, member)) in members.iter().enumerate() {
                    let comma = if number > 0 { "," } else { "" };
                    let colon = if named { ":" } else { "" };
                    write!(f, "{comma}{name}{colon}{member}")?;
                }
                f.write_str(if named { "}" } else { ")" })
            }
            Layout::Variants(variants) => {
                f.write_str("<")?;
                let last = variants.iter().map(|(number, ..)| *number).max().unwrap_or(0);
                for number in 0..=last.min(MAX_PARTS as u32) {
                    let comma = if number > 0 { "|" } else { "" };
                    match variants.iter().find(|(known, ..)| *known == number) {
                        Some((_, name, Layout::Members(content))) if content.is_empty() => {
                            write!(f, "{comma}{name}")?
                        }
                        Some((_, name, content)) => write!(f, "{comma}{name}:{content}")?,
                        None => write!(f, "{comma}_:_")?,
                    }
                }
                f.write_str(">")
            }
        }
    }
}

/// Merges the layouts of a list's items, each of which may reveal different parts of the item type.
fn merged(items: &[Layout]) -> Layout {
    items.iter().cloned().reduce(Layout::merge).unwrap_or(Layout::Unknown)
}

impl Layout {
    /// Merges the layouts of two values of the same type.
    pub fn merge(self, other: Layout) -> Layout {
        match (self, other) {
            (Layout::Unknown, layout) | (layout, Layout::Unknown) => layout,
            (Layout::Option(one), Layout::Option(other)) => Layout::Option(joined(one, other)),
            (Layout::List(one), Layout::List(other)) => Layout::List(joined(one, other)),
            (Layout::Members(one), Layout::Members(other)) if one.len() == other.len() => {
                let pairs = one.into_iter().zip(other);
                Layout::Members(pairs.map(|((name, one), (_, other))| (name, one.merge(other))).collect())
            }
            (Layout::Variants(mut one), Layout::Variants(other)) => {
                for (number, name, content) in other {
                    match one.iter_mut().find(|(known, ..)| *known == number) {
                        Some((.., known)) => {
                            *known = std::mem::replace(known, Layout::Unknown).merge(content)
                        }
                        None => one.push((number, name, content)),
                    }
                }
                Layout::Variants(one)
            }
            (one, _) => one,
        }
    }
}

/// Merges all item layouts of two lists into at most one.
fn joined(one: Vec<Layout>, other: Vec<Layout>) -> Vec<Layout> {
    one.into_iter().chain(other).reduce(Layout::merge).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::Layout;

    #[test]
    fn schema_text_round_trips() {
        for text in
            ["{a:u8,b:?i64}", "(u8,[str])", "<A|B:{x:u8}|C:(u8,u8)>", "[(str,<_:_|B:?u8>)]", "()", "?_", "[]"]
        {
            assert_eq!(Layout::parse(text).to_string().replace("[_]", "[]"), text);
        }
        let items = ["<A>", "<_:_|B:?_>", "<_:_|B:?u8>"].map(Layout::parse).to_vec();
        assert_eq!(Layout::List(items).to_string(), "[<A|B:?u8>]");
    }

    /// The text comes from a peer and cannot be trusted.
    #[test]
    fn invalid_schema_text_parses_as_unknown() {
        let deep = "[".repeat(1 << 20);
        let large = format!("{}u8{}", "(".repeat(9), "*4000)".repeat(9));
        for text in ["", "{", "{a", "(u8*x)", "(u8*99999999999)", "<A:u8", "u9", "(u8;u8)", &deep, &large] {
            assert_eq!(Layout::parse(text), Layout::Unknown, "{text:.40}");
        }
        // Repetition copies a member along with its content, so it must count against the size limit.
        let names = "n".repeat(3000);
        let variants = "|".repeat(3000);
        for text in
            [format!("({{{names}:u8}}*1000)"), format!("(<{names}>*1000)"), format!("(<{variants}>*100)")]
        {
            assert_eq!(Layout::parse(&text), Layout::Unknown, "{text:.40}");
        }
    }
}
