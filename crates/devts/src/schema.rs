//! Schemas and their fingerprints. A schema is a text that lists a type's field names and types, and its
//! fingerprint is the hash of that text. Nodes compare fingerprints to detect conflicting definitions of an
//! event.
//!
//! A schema is derived by *tracing*: running the type's `Deserialize` against a deserializer that records
//! each call and supplies sample values. A derive macro would see only tokens. It could not tell that
//! `PathBuf` and `std::path::PathBuf` are the same type, and would miss a change to a nested struct from
//! another crate. A type that validates its input may reject a sample, and is then offered the next one.
//!
//! | text | meaning |
//! |---|---|
//! | `bool i8 .. u128 f32 f64 char str bytes ()` | a primitive; `()` is also a unit struct |
//! | `{a:T,b:T}` `(T,T)` `(T*2)` | a struct; a tuple or tuple struct. A newtype struct has the schema of its content |
//! | `?T` `[T]` `[K=V]` | an option, a sequence, a map |
//! | `<A\|B:T>` | an enum, with its variants in order |
//! | `a=b` | a field or variant with an alias. Appears only in the schemas of types that are restored or received |
//! | `!Name` `!Name:T` | a type that rejects every sample, with its known part. Omitted from the hashed text |
//! | `^n` | a recursive reference to the type *n* brackets further out, not counting variants |
//! | `_` `~` | unknown because an earlier type could not be traced; beyond the depth or size limit |
//! | `T -> R` | an event and its reply |
//!
//! For a codec with field names, the text starts with `named`, and structs list only their required fields,
//! sorted by name. Optional fields can therefore be added and removed. The text ends with `+` if some part
//! rejects the first samples or cannot be traced. Examples are UUIDs, timestamps, `flatten`, `tag`,
//! `untagged`, variant aliases and types that are too deep.
//!
//! # Stability of fingerprints
//!
//! The fingerprint is the 64-bit FNV-1a hash of the text. The text contains no type names, so types can be
//! renamed and moved, and all compilers produce the same hash.
//!
//! The text does depend on [the samples](de): if a type rejects all of them, the tuple members after it
//! remain unknown, and the type is named in the log. The samples must therefore never change.
//!
//! [`Fingerprint`] compares two schemas. [`legacy`] handles the fingerprints that older releases have stored.

mod check;
mod de;
mod fingerprint;
mod layout;
mod legacy;
mod misread;
mod named;
mod pass;
mod tree;
mod value;
mod written;

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use tests::{Holds, Picky};

use crate::encode::{self, Cbor, Postcard};
use crate::{Codec, Event};
pub(crate) use check::{Check, ReadBack, ToSend, encoded, read, read_back};
pub(crate) use fingerprint::Fingerprint;
pub(crate) use layout::Layout;
use legacy::{LegacyHashes, comparable};
pub(crate) use legacy::{TableReader, entries};
#[cfg(feature = "sim")]
pub(crate) use pass::expects_panic;
pub(crate) use pass::take_panicked;
use serde::{Serialize, de::DeserializeOwned};
use tree::Tree;
pub(crate) use value::AnyValue;
use value::Traced;

/// The schema of an event and its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Schema {
    /// The schema text, which helps users find the field that differs.
    pub(crate) text: String,
    pub(crate) fingerprint: Fingerprint,
    /// Why other nodes would decode the event or its reply incorrectly, if they would.
    pub(crate) fault: Option<String>,
    /// A description of the parts that the fingerprint does not cover.
    pub(crate) hidden: Option<String>,
    /// Which values of the event, and of its reply, need a round-trip check.
    pub(crate) checks: [Check; 2],
}

/// Returns the schema of `E` and logs its text, so that the logs of two binaries show how their schemas
/// differ.
pub(crate) fn of<E: Event>() -> Schema {
    let schema = schema::<E>();
    log::trace!(
        target: "devts",
        "event `{}` version {} has schema {:016x}: {}", E::NAME, E::VERSION, schema.fingerprint.hash, schema.text
    );
    schema
}

/// Traces `E` and its reply. The time and the size of the result are bounded for any type.
pub(crate) fn schema<E: Event>() -> Schema {
    let types = if const { E::CODEC.names_fields() } {
        [Traced::sent::<E, Cbor>(), Traced::sent::<E::Reply, Cbor>()]
    } else {
        [Traced::sent::<E, Postcard>(), Traced::sent::<E::Reply, Postcard>()]
    };
    schema_of(types, E::CODEC)
}

fn schema_of(types: [Traced<'_>; 2], codec: Codec) -> Schema {
    let head = if codec.names_fields() { "named " } else { "" };
    let [event, reply] = types.map(|ty| checked(ty, codec));
    let whole = |event: &str, reply: &str| format!("{head}{event} -> {reply}");
    let text = whole(&event.text, &reply.text) + if event.refuses || reply.refuses { "+" } else { "" };
    let legacy = std::array::from_fn(|at| whole(&event.legacy[at], &reply.legacy[at]));
    Schema {
        fingerprint: Fingerprint::new(&text, codec, LegacyHashes::of_event(legacy, &text, codec)),
        text,
        fault: event.fault.or(reply.fault),
        hidden: event.hidden.or(reply.hidden),
        checks: [event.check, reply.check],
    }
}

/// Returns the schema text of a type that is restored or received.
pub(crate) fn of_taken<T: DeserializeOwned>() -> String {
    let ty = Traced::taken::<T>();
    let by_name = by_name(ty);
    if by_name.has_aliases() { by_name.marked_text() } else { taken(ty).marked_text() }
}

fn traced(ty: Traced<'_>, mut tree: Tree, named: bool) -> Tree {
    pass::trace(ty, &mut tree, named);
    tree
}

fn by_name(ty: Traced<'_>) -> Tree {
    traced(ty, Tree::by_name(), false)
}

fn taken(ty: Traced<'_>) -> Tree {
    traced(ty, Tree::full(), false)
}

/// The schema of a state that a node restores.
pub(crate) struct Restored {
    pub(crate) schema: String,
    /// The schema text without type names, and its fingerprint, for lock files.
    pub(crate) locked: (String, Fingerprint),
    /// Why states of this type cannot be restored, if that is the case.
    pub(crate) fault: Option<String>,
    /// A description of the parts that nodes cannot compare.
    pub(crate) hidden: Option<String>,
}

pub(crate) fn of_restored<T: DeserializeOwned>() -> Restored {
    restored(Traced::taken::<T>())
}

fn restored(ty: Traced<'_>) -> Restored {
    let tree = taken(ty);
    let by_name = by_name(ty);
    let fault = varying(&tree).map(|fault| fault_in(ty.name, &fault, USE_CBOR));
    let text = tree.text();
    let legacy = LegacyHashes::of_state(&traced(ty, Tree::detailed(), false));
    let fingerprint = Fingerprint::new(&text, Codec::Postcard, legacy);
    let mut schema = tree.marked_text();
    if by_name.has_aliases() {
        schema = legacy::with_aliases(&by_name.marked_text(), &schema);
    }
    Restored { schema, locked: (text, fingerprint), fault, hidden: hidden(&tree, &by_name, Codec::Postcard) }
}

/// Checks whether a state type survives a round trip. Returns a description of the problem if it does not,
/// and whether the check was conclusive.
///
/// The check is conclusive if a sample could be constructed for every part of the type, or if the type
/// contains a `Cbor`, whose values are checked individually.
pub(crate) fn check_state<T: Serialize + DeserializeOwned>() -> (Option<String>, bool) {
    let Checked { fault, is_whole, check, .. } = checked(Traced::sent::<T, Postcard>(), Codec::Postcard);
    (fault, is_whole || check == Check::EachValue)
}

/// Returns the layout of a value. Parts of the type that the value does not contain are `Unknown`.
pub(crate) fn written<T: Serialize>(value: &T) -> Layout {
    written::layout(value)
}

/// Checks whether a node could restore its own snapshot `state`, given that its `restore` hook expects the
/// schema `taken`. Describes the part that would be decoded incorrectly, if there is one.
pub(crate) fn own_state_misread(state: &dyn AnyValue, taken: &str) -> Option<String> {
    let misread = state.layout().misread_as(&Layout::of(legacy::state_texts(taken).0))?;
    misread.is_sure.then_some(misread.what)
}

/// Describes the part that would be decoded incorrectly if a state written with the schema `given` were
/// restored with the schema `taken`. Returns `None` if the schemas are compatible.
pub(crate) fn state_misread(given: &str, taken: &str) -> Option<String> {
    let (given, taken) = comparable(given, taken);
    given.misread_as(&taken).map(|misread| misread.what)
}

/// The advice that error messages give when a state type has changed. Wrapping the type in `Cbor` at that
/// point does not help, because `Cbor` cannot read a state that was written without it.
pub(crate) const KEEP_TYPE: &str = "keep the earlier type in `#[snapshot]` and `#[restore]`, and convert it \
    there: a state type can change only if every version wraps it in `devts::Cbor`";

/// Describes a field or variant that has different names in the schemas `given` and `taken`.
pub(crate) fn state_renamed(given: &str, taken: &str) -> Option<String> {
    let (given, taken) = comparable(given, taken);
    given.renamed(&taken).map(|(name, as_name)| {
        format!(
            "`{name}` in the state is restored as `{as_name}`, which is correct if it was only renamed. \
             Otherwise restore a backup, and {KEEP_TYPE}"
        )
    })
}

/// The schema of a single type, and the results of its checks.
struct Checked {
    text: String,
    /// Whether some part of the type rejects the default samples. Set only for a codec with field names,
    /// where it adds `+` to the schema text.
    refuses: bool,
    /// See [`legacy::texts`].
    legacy: [String; 3],
    /// Why other nodes would decode the type incorrectly, if they would.
    fault: Option<String>,
    hidden: Option<String>,
    check: Check,
    /// Whether a sample could be constructed for every part.
    is_whole: bool,
}

const USE_CBOR: &str = "use CBOR (feature `cbor`), which writes names: `codec = \"cbor\"` for an event, `devts::Cbor` for a state";

fn checked(ty: Traced<'_>, codec: Codec) -> Checked {
    let first = traced(ty, Tree::new(), codec.names_fields());
    let mut tree = Tree::detailed();
    let (mut samples, mut notes) = encode::noted(|| pass::trace(ty, &mut tree, false));
    let legacy = legacy::texts(&first, &tree, codec);
    if !tree.is_whole() {
        tree = Tree::full();
        (samples, notes) = encode::noted(|| pass::trace(ty, &mut tree, false));
    }
    if tree.has_tuple() {
        // serde notifies the codec when a struct skips a field, but not when a tuple struct does. To detect
        // the latter, also sample zeros and empty values, which are the ones that are typically skipped.
        samples.extend(pass::trace(ty, &mut Tree::from_zero(), false));
    }
    let is_whole = tree.is_whole();
    if codec.names_fields() {
        let (text, refuses, hidden) = required(ty, &first, codec);
        let is_sure = is_whole && samples.iter().all(|sample| check::is_readable(&**sample, codec));
        let check = if is_sure { Check::Passed } else { Check::EachValue };
        return Checked { text, refuses, legacy, fault: None, hidden, check, is_whole };
    }
    let layout = Layout::of(&tree.marked_text());
    let fault =
        varying(&tree).or_else(|| samples.iter().find_map(|sample| check::sample(&**sample, &layout)));
    let fault = fault.map(|fault| fault_in(ty.name, &fault, USE_CBOR));
    let check = if notes.has_inner { Check::EachValue } else { Check::Passed };
    let text = tree.text();
    let hidden = hidden(&tree, &tree, codec);
    Checked { text, refuses: false, legacy, fault, hidden, check, is_whole }
}

/// Computes a type's schema for a codec with field names. `first` is the trace of the type with the default
/// samples.
///
/// Returns the schema text, whether some part of the type rejected the default samples, and a description of
/// the parts that the text does not cover.
fn required(ty: Traced<'_>, first: &Tree, codec: Codec) -> (String, bool, Option<String>) {
    if first.is_whole() {
        return (first.text(), false, None);
    }
    let tree = traced(ty, Tree::full(), true);
    (tree.text(), true, hidden(&tree, &by_name(ty), codec))
}

/// Describes the parts of a schema that could not be traced, if any.
fn hidden(tree: &Tree, by_name: &Tree, codec: Codec) -> Option<String> {
    let behind = |name| {
        let name = tree::without_paths(name);
        format!(
            "schemas cannot be compared behind `{name}`, which rejects all sample values: make it the last \
             field of a struct"
        )
    };
    let cut = || {
        let advice = if codec.names_fields() { "split it" } else { USE_CBOR };
        format!("schemas are compared only in part, because the type is too large: {advice}")
    };
    tree.hides_others(by_name).map(behind).or_else(|| tree.is_cut().then(cut))
}

/// Describes the part of a type that postcard cannot decode, if any.
fn varying(tree: &Tree) -> Option<String> {
    let path = tree.varying()?;
    let place = if path.is_empty() { "its".into() } else { format!("field `{path}`: its") };
    Some(format!("{place} form depends on the value (`flatten`, `untagged`, `tag`, `serde_json::Value`)"))
}

fn fault_in(name: &str, fault: &str, advice: &str) -> String {
    format!("other nodes would misread `{}`: {fault}; {advice}", tree::without_paths(name))
}

#[cfg(test)]
fn trace<T: DeserializeOwned>(named: bool) -> String {
    traced(Traced::taken::<T>(), Tree::new(), named).marked_text()
}

/// The 64-bit FNV-1a hash. It is stable and simple. Collision resistance is not needed, because a malicious
/// peer could simply send a false fingerprint.
pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
