//! The kind of a node that was joined under a name, such as `counter#likes`.
//!
//! The name travels as part of the kind. Everything that is limited to one kind, such as state transfer, the
//! ownership of keys and the check of a data directory, therefore separates named nodes too.

use devts_proto::claim::TypeEntry;
use devts_proto::emitter::ABOUT_ORIGIN;

const SEPARATOR: char = '#';

/// Returns the kind of a node whose type has the kind `base`, and that is joined under `name`.
pub(crate) fn named(base: &str, name: &str) -> String {
    format!("{base}{SEPARATOR}{name}")
}

/// Returns whether `name` can name a node. The characters are safe in a path and in a shell.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    (1..=64).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Splits a kind into the kind of the node's type, and its name if it has one.
pub(crate) fn split(kind: &str) -> (&str, Option<&str>) {
    match kind.rsplit_once(SEPARATOR) {
        Some((base, name)) if is_valid_name(name) => (base, Some(name)),
        _ => (kind, None),
    }
}

/// Identifies the kind of an origin. It is the first entry of the origin's type table.
///
/// Membership records name the kind too, but they are not persisted. After a restart of the whole cluster,
/// nodes exchange the stored events of processes whose records no member has. The type table always precedes
/// those events, so the tag keeps them from nodes of another name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KindTag {
    /// The checksum of the whole kind.
    kind: u32,
    /// The checksum of the kind of the node's type, without the name.
    base: u32,
}

impl KindTag {
    /// Returns the tag of a kind that has no name. The kind of a type may contain `#` itself.
    pub(crate) fn unnamed(kind: &str) -> KindTag {
        let kind = crc32c::crc32c(kind.as_bytes());
        KindTag { kind, base: kind }
    }

    /// Returns the tag of a kind that ends with a name, if it has one.
    pub(crate) fn named(kind: &str) -> KindTag {
        KindTag { base: crc32c::crc32c(split(kind).0.as_bytes()), ..KindTag::unnamed(kind) }
    }

    pub(crate) fn is_named(self) -> bool {
        self.kind != self.base
    }

    pub(crate) fn is_same_kind(self, other: KindTag) -> bool {
        self.kind == other.kind
    }

    /// Returns whether two nodes are of the same type, but have different names.
    pub(crate) fn differs_only_in_name(self, other: KindTag) -> bool {
        self.base == other.base && self.kind != other.kind
    }

    pub(crate) fn to_entry(self) -> TypeEntry {
        let shape = u64::from(self.base) << 32 | u64::from(self.kind);
        TypeEntry { name: "-".into(), version: u16::MAX, shape, codec: ABOUT_ORIGIN }
    }

    /// Reads the tag from a type table. The tables of 0.1.0 have none.
    pub(crate) fn in_table(types: &[TypeEntry]) -> Option<KindTag> {
        let entry = types.first().filter(|entry| entry.codec == ABOUT_ORIGIN)?;
        Some(KindTag::from_fingerprint(entry.shape))
    }

    /// Reads the tag from the fingerprint of its table entry.
    pub(crate) fn from_fingerprint(fingerprint: u64) -> KindTag {
        KindTag { kind: fingerprint as u32, base: (fingerprint >> 32) as u32 }
    }
}
