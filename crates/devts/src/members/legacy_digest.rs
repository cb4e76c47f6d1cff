//! The one status that travels as info: the digest of an unnamed `Kv`.
//!
//! Programs read that digest with `Member::info`, so it cannot become an ordinary status. Membership records
//! have no flag that marks such an info, so nodes recognise it by the node's kind and the info's schema, and
//! do not report its updates as membership changes.

const KIND: &str = "kv";
const SCHEMA: &str = "{entries:u64,digest:u64}";

/// Returns whether a value with this schema, published by a node of this kind, is such a digest.
pub(crate) fn matches(kind: &str, schema: &str) -> bool {
    kind == KIND && schema == SCHEMA
}
