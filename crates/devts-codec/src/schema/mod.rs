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
//! The text does depend on the samples (in `de.rs`): if a type rejects all of them, the tuple members after
//! it remain unknown, and the type is named in the log. The samples must therefore never change.
//!
//! [`Fingerprint`] compares two schemas. It also recognizes the fingerprints that builds before 0.1.0 have
//! stored.

mod check;
mod de;
mod fingerprint;
mod format;
mod hash;
mod layout;
mod misread;
mod named;
mod pass;
mod tree;
mod value;
mod written;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod tests;

use crate::encode::{self, Codec, Decoder, Postcard, has_field_names};
pub use check::{Check, RoundTripFn, ValueToSend, decodes_to_same, encode_checked, verify_round_trip};
pub use fingerprint::Fingerprint;
use format::hashes::LegacyHashes;
use format::states::comparable;
pub use format::type_table::{TableReader, table_entries};
pub use hash::fnv1a;
pub use layout::Layout;
pub use misread::Misread;
pub use pass::{expects_panic, take_panicked};
use serde::{Serialize, de::DeserializeOwned};
use tree::Tree;
pub use value::AnyValue;
use value::TracedType;
pub use written::FullLayout;

/// The schema of an event and its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    /// The schema text, which helps users find the field that differs.
    pub text: String,
    /// The hash of the text, and the codec.
    pub fingerprint: Fingerprint,
    /// Why other nodes would decode the event or its reply incorrectly, if they would.
    pub fault: Option<String>,
    /// A description of the parts that the fingerprint does not cover.
    pub uncovered: Option<String>,
    /// Which values of the event, and of its reply, need a round-trip check.
    pub checks: [Check; 2],
}

/// Traces the event `E` and its reply `R` for the codec `D`. The time and the size of the result are bounded
/// for any type.
pub fn of_event<E, R, D>() -> Schema
where
    E: Serialize + DeserializeOwned,
    R: Serialize + DeserializeOwned,
    D: Decoder,
{
    event_schema([TracedType::encoded::<E, D>(), TracedType::encoded::<R, D>()], D::CODEC)
}

fn event_schema(types: [TracedType<'_>; 2], codec: Codec) -> Schema {
    let head = if has_field_names(codec) { "named " } else { "" };
    let [event, reply] = types.map(|ty| checked(ty, codec));
    let whole = |event: &str, reply: &str| format!("{head}{event} -> {reply}");
    let text = whole(&event.text, &reply.text)
        + if event.rejects_samples || reply.rejects_samples { "+" } else { "" };
    let legacy = std::array::from_fn(|at| whole(&event.legacy[at], &reply.legacy[at]));
    Schema {
        fingerprint: Fingerprint::new(&text, codec, LegacyHashes::of_event(legacy, &text, codec)),
        text,
        fault: event.fault.or(reply.fault),
        uncovered: event.uncovered.or(reply.uncovered),
        checks: [event.check, reply.check],
    }
}

/// Returns the schema text of a type that is restored or received.
pub fn of_decoded<T: DeserializeOwned>() -> String {
    let ty = TracedType::decoded::<T>();
    let by_name = trace_by_name(ty);
    if by_name.has_aliases() { by_name.marked_text() } else { trace_fully(ty).marked_text() }
}

fn trace_into(ty: TracedType<'_>, mut tree: Tree, named: bool) -> Tree {
    pass::trace(ty, &mut tree, named);
    tree
}

fn trace_by_name(ty: TracedType<'_>) -> Tree {
    trace_into(ty, Tree::by_name(), false)
}

fn trace_fully(ty: TracedType<'_>) -> Tree {
    trace_into(ty, Tree::full(), false)
}

/// The schema of a state that a node restores.
#[derive(Debug)]
pub struct StateSchema {
    /// The schema text that is stored and sent with each snapshot.
    pub schema: String,
    /// The schema text without type names, and its fingerprint, for lock files.
    pub locked: (String, Fingerprint),
    /// Why states of this type cannot be restored, if that is the case.
    pub fault: Option<String>,
    /// A description of the parts that nodes cannot compare.
    pub uncovered: Option<String>,
}

/// Traces the type of a state that a node restores.
pub fn of_state<T: DeserializeOwned>() -> StateSchema {
    state_schema(TracedType::decoded::<T>())
}

fn state_schema(ty: TracedType<'_>) -> StateSchema {
    let tree = trace_fully(ty);
    let by_name = trace_by_name(ty);
    let fault = varying(&tree).map(|fault| fault_in(ty.name, &fault, USE_CBOR));
    let text = tree.text();
    let legacy = LegacyHashes::of_state(&trace_into(ty, Tree::detailed(), false));
    let fingerprint = Fingerprint::new(&text, Codec::Postcard, legacy);
    let mut schema = tree.marked_text();
    if by_name.has_aliases() {
        schema = format::states::with_aliases(&by_name.marked_text(), &schema);
    }
    StateSchema {
        schema,
        locked: (text, fingerprint),
        fault,
        uncovered: uncovered(&tree, &by_name, Codec::Postcard),
    }
}

/// The result of [`check_state`].
#[derive(Debug)]
pub struct CheckedState {
    /// Why the type does not survive a round trip.
    pub fault: Option<String>,
    /// Whether a sample could be constructed for every part of the type, or its values are checked
    /// individually.
    pub is_conclusive: bool,
    /// Whether the type contains a `Cbor`.
    pub has_cbor: bool,
}

/// Checks whether a state type survives a round trip.
pub fn check_state<T: Serialize + DeserializeOwned>() -> CheckedState {
    let Checked { fault, is_whole, check, .. } =
        checked(TracedType::encoded::<T, Postcard>(), Codec::Postcard);
    let has_cbor = check == Check::EachValue;
    CheckedState { fault, is_conclusive: is_whole || has_cbor, has_cbor }
}

/// Checks whether a node could restore its own snapshot `state`, given that its `restore` hook expects the
/// schema `expected`. Describes the part that would be decoded incorrectly, if there is one.
pub fn own_state_misread(state: &dyn AnyValue, expected: &str) -> Option<String> {
    let misread = state.layout().misread_as(&Layout::parse(format::states::state_texts(expected).0))?;
    misread.is_certain.then_some(misread.what)
}

/// Describes the part that would be decoded incorrectly if a state written with the schema `written` were
/// restored with the schema `expected`. Returns `None` if the schemas are compatible.
pub fn state_misread(written: &str, expected: &str) -> Option<String> {
    let (written, expected) = comparable(written, expected);
    written.misread_as(&expected).map(|misread| misread.what)
}

/// Describes a field or variant that has different names in the schemas `written` and `expected`.
pub fn state_renamed(written: &str, expected: &str) -> Option<String> {
    let (written, expected) = comparable(written, expected);
    written.renamed(&expected).map(|(name, as_name)| {
        format!(
            "`{name}` in the state is restored as `{as_name}`, which is correct if it was only renamed. \
             Otherwise restore a backup, and give the state a new version"
        )
    })
}

/// The schema of a single type, and the results of its checks.
struct Checked {
    text: String,
    /// Whether some part of the type rejects the default samples. Set only for a codec with field names,
    /// where it adds `+` to the schema text.
    rejects_samples: bool,
    /// See [`format::hashes::texts`].
    legacy: [String; 3],
    /// Why other nodes would decode the type incorrectly, if they would.
    fault: Option<String>,
    uncovered: Option<String>,
    check: Check,
    /// Whether a sample could be constructed for every part.
    is_whole: bool,
}

const USE_CBOR: &str = "use CBOR (feature `cbor`), which writes names: `codec = \"cbor\"` for an event, \
    `devts::codecs::Cbor` for a state";

fn checked(ty: TracedType<'_>, codec: Codec) -> Checked {
    let first = trace_into(ty, Tree::new(), has_field_names(codec));
    let mut tree = Tree::detailed();
    let (mut samples, mut notes) = encode::with_notes(|| pass::trace(ty, &mut tree, false));
    let legacy = format::hashes::texts(&first, &tree, codec);
    if !tree.is_whole() {
        tree = Tree::full();
        (samples, notes) = encode::with_notes(|| pass::trace(ty, &mut tree, false));
    }
    if tree.has_tuple() {
        // serde notifies the codec when a struct skips a field, but not when a tuple struct does. To detect
        // the latter, also sample zeros and empty values, which are the ones that are typically skipped.
        samples.extend(pass::trace(ty, &mut Tree::from_zero(), false));
    }
    let is_whole = tree.is_whole();
    if has_field_names(codec) {
        let (text, rejects_samples, uncovered) = required(ty, &first, codec);
        let is_certain = is_whole && samples.iter().all(|sample| check::is_readable(&**sample, codec));
        let check = if is_certain { Check::Passed } else { Check::EachValue };
        return Checked { text, rejects_samples, legacy, fault: None, uncovered, check, is_whole };
    }
    let layout = Layout::parse(&tree.marked_text());
    let fault =
        varying(&tree).or_else(|| samples.iter().find_map(|sample| check::sample(&**sample, &layout)));
    let fault = fault.map(|fault| fault_in(ty.name, &fault, USE_CBOR));
    let check = if notes.has_nested_cbor { Check::EachValue } else { Check::Passed };
    let text = tree.text();
    let uncovered = uncovered(&tree, &tree, codec);
    Checked { text, rejects_samples: false, legacy, fault, uncovered, check, is_whole }
}

/// Computes a type's schema for a codec with field names. `first` is the trace of the type with the default
/// samples.
///
/// Returns the schema text, whether some part of the type rejected the default samples, and a description of
/// the parts that the text does not cover.
fn required(ty: TracedType<'_>, first: &Tree, codec: Codec) -> (String, bool, Option<String>) {
    if first.is_whole() {
        return (first.text(), false, None);
    }
    let tree = trace_into(ty, Tree::full(), true);
    (tree.text(), true, uncovered(&tree, &trace_by_name(ty), codec))
}

/// Describes the parts of a schema that could not be traced, if any.
fn uncovered(tree: &Tree, by_name: &Tree, codec: Codec) -> Option<String> {
    let behind = |name| {
        let name = tree::without_paths(name);
        format!(
            "schemas cannot be compared behind `{name}`, which rejects all sample values: make it the last \
             field of a struct"
        )
    };
    let cut = || {
        let advice = if has_field_names(codec) { "split it" } else { USE_CBOR };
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
    trace_into(TracedType::decoded::<T>(), Tree::new(), named).marked_text()
}
