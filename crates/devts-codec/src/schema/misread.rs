//! Decides whether postcard data that was written with one schema is decoded correctly with another.

use super::layout::Layout;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of aliases of a field or variant, because the text may come from a peer.
const MAX_NAMES: usize = 64;

/// A schema difference that would silently produce wrong values.
#[derive(Debug, PartialEq)]
pub struct Misread {
    /// A description of the difference, for error messages.
    pub what: String,
    /// Whether the mismatch is certain. It is `false` if the bytes might still be compatible, because a
    /// hand-written `Serialize` can describe the same bytes with a different layout.
    pub is_certain: bool,
}

impl Misread {
    fn certain(what: String) -> Option<Misread> {
        Some(Misread { what, is_certain: true })
    }

    fn possible(what: String) -> Option<Misread> {
        Some(Misread { what, is_certain: false })
    }

    fn within(self, name: &str) -> Misread {
        Misread { what: format!("`{name}`: {}", self.what), ..self }
    }
}

impl Layout {
    /// Finds the first part that would be decoded incorrectly if a value with this layout were decoded with
    /// the layout `read`. Differences that make decoding fail may go unreported, because they cannot produce
    /// a wrong value.
    pub fn misread_as(&self, read: &Layout) -> Option<Misread> {
        self.part_misread(read).or_else(|| self.moved(read))
    }

    /// Like [`Self::misread_as`], but does not detect fields that have moved into or out of a nested struct.
    fn part_misread(&self, read: &Layout) -> Option<Misread> {
        match (self, read) {
            (Layout::Unknown, _) | (_, Layout::Unknown) => None,
            (Layout::Leaf(one), Layout::Leaf(other)) if is_same(one, other) => None,
            (Layout::Leaf(one), Layout::Leaf(other)) => Misread::certain(format!("{one} is read as {other}")),
            (Layout::Option(content), Layout::Option(read)) | (Layout::List(content), Layout::List(read)) => {
                let read = read.first()?;
                content.iter().find_map(|content| content.misread_as(read))
            }
            (Layout::Variants(variants), Layout::Variants(read)) => {
                let known = read.iter().flat_map(|(_, name, _)| names(name)).collect();
                variants.iter().find_map(|variant| variant_misread(variant, read, &known))
            }
            (Layout::Members(members), Layout::Members(read)) if members.len() == read.len() => {
                members_misread(members, read)
            }
            (Layout::Members(_), _) | (_, Layout::Members(_)) => self.parts_misread(read),
            (one, other) if one.is_text() && other.is_text() => None,
            (Layout::Option(_), Layout::Leaf(_)) | (Layout::Leaf(_), Layout::Option(_)) => {
                Misread::certain(format!("{} is read as {}", self.kind(), read.kind()))
            }
            _ => Misread::possible(format!("{} is read as {}", self.kind(), read.kind())),
        }
    }

    /// Compares the flattened fields, since struct boundaries do not appear in the encoding.
    fn parts_misread(&self, read: &Layout) -> Option<Misread> {
        let written = self.parts()?;
        let parts = read.parts()?;
        if written.len() == parts.len() {
            return written.iter().zip(parts).find_map(|((_, part), (_, read))| part.misread_as(read));
        }
        let only = |one: &Layout, other: &Layout| {
            let known: BTreeSet<_> = other.names().flat_map(names).collect();
            one.names().find(|name| names(name).all(|name| !known.contains(name))).map(str::to_owned)
        };
        Misread::possible(match (only(self, read), only(read, self)) {
            (Some(name), _) => format!("field `{name}` is written and not read"),
            (_, Some(name)) => format!("field `{name}` is read and not written"),
            _ => format!("{} values are written and {} are read", written.len(), parts.len()),
        })
    }

    /// Finds a field that is decoded as another field because it has moved. This is detectable only for names
    /// that occur exactly once in both layouts.
    fn moved(&self, read: &Layout) -> Option<Misread> {
        let (Layout::Members(_), Layout::Members(_)) = (self, read) else { return None };
        let written = self.parts()?;
        let parts = read.parts()?;
        let from = field_indexes(&written);
        let to = field_indexes(&parts);
        written.iter().zip(&parts).enumerate().find_map(|(index, ((name, _), (as_name, _)))| {
            let has_moved =
                |name: &str| from[name] == Some(index) && to.get(name).is_some_and(|to| to.is_some());
            let moved = !share_name(name, as_name) && names(name).any(has_moved);
            moved.then(|| Misread::certain(format!("field `{name}` is read as `{as_name}`")))?
        })
    }

    /// Finds the first field or variant that is decoded under a different name. The encoding cannot tell a
    /// harmless rename from a change of meaning.
    pub(super) fn renamed<'a>(&'a self, read: &'a Layout) -> Option<(&'a str, &'a str)> {
        let changed = |name: &'a str, read: &'a str| {
            (!share_name(name, read) && !name.is_empty() && !read.is_empty()).then_some((name, read))
        };
        match (self, read) {
            (Layout::Option(content), Layout::Option(read)) | (Layout::List(content), Layout::List(read)) => {
                content.first()?.renamed(read.first()?)
            }
            (Layout::Members(members), Layout::Members(read)) if members.len() == read.len() => {
                members.iter().zip(read).find_map(|((name, member), (as_name, read))| {
                    changed(name, as_name).or_else(|| member.renamed(read))
                })
            }
            (Layout::Variants(variants), Layout::Variants(read)) => {
                variants.iter().find_map(|(number, name, content)| {
                    let (_, as_name, read) = read.iter().find(|(other, ..)| other == number)?;
                    changed(name, as_name).or_else(|| content.renamed(read))
                })
            }
            _ => None,
        }
    }

    /// Flattens nested structs into a list of named fields, in encoding order. Returns `None` if the type of
    /// a field is unknown, because it might be a struct with any number of fields.
    fn parts(&self) -> Option<Vec<(&str, &Layout)>> {
        let mut parts = Vec::new();
        self.add_parts("", &mut parts);
        parts.iter().all(|(_, part)| **part != Layout::Unknown).then_some(parts)
    }

    fn add_parts<'a>(&'a self, name: &'a str, parts: &mut Vec<(&'a str, &'a Layout)>) {
        match self {
            Layout::Members(members) => members
                .iter()
                .for_each(|(own, member)| member.add_parts(if own.is_empty() { name } else { own }, parts)),
            other => parts.push((name, other)),
        }
    }

    /// Returns the field names.
    fn names(&self) -> impl Iterator<Item = &str> {
        let members = if let Layout::Members(members) = self { &members[..] } else { &[] };
        members.iter().map(|(name, _)| &name[..]).filter(|name| !name.is_empty())
    }

    /// Returns whether this is encoded as a length followed by bytes.
    fn is_text(&self) -> bool {
        match self {
            Layout::Leaf(name) => matches!(*name, "char" | "str" | "bytes"),
            Layout::List(items) => items.iter().all(|item| *item == Layout::Leaf("u8")),
            _ => false,
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Layout::Unknown => "something",
            Layout::Leaf(name) => name,
            Layout::Option(_) => "an option",
            Layout::List(_) => "a list",
            Layout::Members(_) => "a struct",
            Layout::Variants(_) => "an enum",
        }
    }
}

/// Maps each field name to its index, or to `None` if the name occurs more than once.
fn field_indexes<'a>(parts: &[(&'a str, &Layout)]) -> BTreeMap<&'a str, Option<usize>> {
    let mut field_indexes = BTreeMap::new();
    for (index, &(name, _)) in parts.iter().enumerate() {
        for name in names(name) {
            field_indexes.entry(name).and_modify(|index| *index = None).or_insert(Some(index));
        }
    }
    field_indexes
}

/// Splits the name of a field or variant into its aliases.
fn names(name: &str) -> impl Iterator<Item = &str> {
    name.split('=').take(MAX_NAMES).filter(|name| !name.is_empty())
}

/// Returns whether two fields or variants have a name in common.
fn share_name(one: &str, other: &str) -> bool {
    one == other || names(one).any(|name| names(other).any(|other| other == name))
}

/// Returns whether two primitive types have the same encoding for all values that both can hold.
fn is_same(one: &str, other: &str) -> bool {
    let group = |name: &str| match name {
        "bool" | "u8" => 1,
        "u16" | "u32" | "u64" | "u128" => 2,
        "i16" | "i32" | "i64" | "i128" => 3,
        "char" | "str" | "bytes" => 4,
        _ => 0,
    };
    one == other || (group(one) > 0 && group(one) == group(other))
}

/// Compares fields in order. A field with a different name counts as renamed, unless its old name now belongs
/// to another field.
fn members_misread(members: &[(String, Layout)], read: &[(String, Layout)]) -> Option<Misread> {
    let known: BTreeSet<_> = read.iter().flat_map(|(name, _)| names(name)).collect();
    members.iter().zip(read).find_map(|((name, member), (as_name, as_member))| {
        if !share_name(name, as_name) && names(name).any(|name| known.contains(name)) {
            return Misread::certain(format!("field `{name}` is read as `{as_name}`"));
        }
        let inside = member.part_misread(as_member)?;
        Some(if name.is_empty() { inside } else { inside.within(name) })
    })
}

fn variant_misread(
    (number, name, content): &(u32, String, Layout),
    read: &[(u32, String, Layout)],
    known: &BTreeSet<&str>,
) -> Option<Misread> {
    let found = read.iter().find(|(other, ..)| other == number);
    if found.is_none_or(|(_, other, _)| !share_name(name, other))
        && names(name).any(|name| known.contains(name))
    {
        let other = found.map_or("no variant".into(), |(_, other, _)| format!("`{other}`"));
        return Misread::certain(format!("variant `{name}` is read as {other}"));
    }
    Some(content.misread_as(&found?.2)?.within(name))
}

#[cfg(test)]
mod tests {
    use super::Layout;

    fn misread(written: &str, read: &str) -> Option<String> {
        assert!(
            Layout::parse(written) != Layout::Unknown && Layout::parse(read) != Layout::Unknown,
            "{written} {read}"
        );
        Layout::parse(written).misread_as(&Layout::parse(read)).map(|misread| misread.what)
    }

    #[test]
    fn mismatches_name_the_affected_field() {
        for (written, read, what) in [
            ("[str=u32]", "[str=i64]", "u32 is read as i64"),
            ("{balance:i64,limit:i64}", "{limit:i64,balance:i64}", "field `balance` is read as `limit`"),
            ("{a:{b:u8}}", "{a:{b:i8}}", "`a`: `b`: u8 is read as i8"),
            ("<A|B|C>", "<A|C>", "variant `C` is read as no variant"),
            ("<A|B|C|D>", "<A|C|D>", "variant `C` is read as `D`"),
            ("<A:u8|B>", "<A:?u8|B>", "`A`: u8 is read as an option"),
            ("{a:u8,b:u8}", "{a:u8}", "field `b` is written and not read"),
            ("{b:u8}", "{a:u8,b:u8}", "field `a` is read and not written"),
            ("(u8*3)", "[u8]", "3 values are written and 1 are read"),
            ("{a:f32}", "{a:f64}", "`a`: f32 is read as f64"),
            ("{a=b:u8,c:u8,d:u8}", "{b:u8,d:u8,c:u8}", "field `c` is read as `d`"),
            ("{a=b:u8,c:u8}", "{c:u8,b:u8}", "field `a=b` is read as `c`"),
            ("{a:{b=c:u8},d:u8,e:u8}", "{a:{d:u8,e:u8},c:u8}", "field `b=c` is read as `d`"),
            (
                "{count:u32,limits:{min:u32,max:u32}}",
                "{min:u32,max:u32,count:u32}",
                "field `count` is read as `min`",
            ),
            (
                "[{a:{b:u8,c:u8},d:{e:u8,f:u8}}]",
                "[{a:{b:u8,e:u8},d:{c:u8,f:u8}}]",
                "field `c` is read as `e`",
            ),
        ] {
            assert_eq!(misread(written, read).as_deref(), Some(what), "{written} {read}");
        }
    }

    /// These schemas differ, but never produce a wrong value.
    #[test]
    fn schemas_with_the_same_encoding_are_compatible() {
        for (written, read) in [
            ("{balance:i64,limit:i64}", "{saldo:i64,limit:i64}"),
            ("{a:u32,b:(u8,char)}", "{a:u64,b:{c:u8,d:str}}"),
            ("[str=u32]", "[(str,u32)]"),
            ("[[u8]]", "[bytes]"),
            ("{at:{x:u8,y:u8},on:bool}", "(u8*3)"),
            ("{a:u8,mark:()}", "u8"),
            ("{from:{x:u8,y:u8},to:{x:u8,y:u8}}", "{x:u8,y:u8,to_x:u8,to_y:u8}"),
            ("{at:(u8,u8),by:u8}", "{at:{x:u8,y:u8},by:u8}"),
            ("<A|B:u8>", "<A|B:u8|C>"),
            ("<A|B:u8|C>", "<A|B:u8>"),
            ("<A=X|B:u8|C>", "<X|Y=B:u8>"),
            ("{a=b:u8,c:u8}", "{d=a:u8,e:u8}"),
            ("{a:!FixedLength<7, (u8, ())>:str,b:_}", "{a:str,b:u8}"),
            ("{value:i64,children:[^2]}", "{value:i64,children:[{value:i64,children:[]}]}"),
        ] {
            assert_eq!(misread(written, read), None, "{written} {read}");
        }
    }

    /// Member infos and channel messages are rejected only if `is_certain` is set, so it must be set for this
    /// mismatch.
    #[test]
    fn adding_or_removing_an_option_is_a_certain_mismatch() {
        for (written, read) in [("{weight:?u32}", "{weight:u32}"), ("{weight:u32}", "{weight:?u32}")] {
            assert!(
                Layout::parse(written)
                    .misread_as(&Layout::parse(read))
                    .is_some_and(|misread| misread.is_certain)
            );
        }
    }

    #[test]
    fn renamed_fields_and_variants_are_reported() {
        for (written, read, names) in [
            ("{stock:u32,reserved:u32}", "{stock:u32,sold:u32}", Some(("reserved", "sold"))),
            ("[str={a:?{b:u8}}]", "[str={a:?{c:u8}}]", Some(("b", "c"))),
            ("<A|B:{a:u8}>", "<A|C:{a:u8}>", Some(("B", "C"))),
            ("<A|B:{a:u8}>", "<A|B:{b:u8}|C>", Some(("a", "b"))),
            ("{a:u8,b:(u8,str)}", "{a:u16,b:{c:u8,d:str}}", None),
        ] {
            assert_eq!(Layout::parse(written).renamed(&Layout::parse(read)), names, "{written} {read}");
        }
    }
}
