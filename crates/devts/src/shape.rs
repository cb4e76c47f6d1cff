//! The shape of a type: a text of its field names and types, and the hash of this text. Nodes compare shapes to notice
//! different definitions of one event.
//!
//! The shape is found by *tracing* the type's `Deserialize`. A derive macro would see only tokens: it could not tell
//! that `PathBuf` and `std::path::PathBuf` are one type, and would miss a change in a nested struct of another crate.
//!
//! | text | meaning |
//! |---|---|
//! | `bool i8 .. u128 f32 f64 char str bytes ()` | this type; `()` also for a unit struct |
//! | `{a:T,b:T}` `(T,T)` `(T*2)` | struct; tuple or tuple struct. A newtype struct has the shape of its content |
//! | `?T` `[T]` `[K=V]` | option, sequence, map |
//! | `<A\|B:T>` | enum: the variants in order, each with its content |
//! | `a=b` | a field or variant with an alias. Only in the text of what is restored or received |
//! | `!Name` `!Name:T` | a type that refuses all samples, with its known part. Not in the text that is hashed |
//! | `^n` | recursion: the type *n* brackets further out, variants not counted |
//! | `_` `~` | unknown, because a type before it cannot be traced; beyond the limit of depth or size |
//! | `T -> R` | an event and its reply |
//!
//! For a codec with field names the text starts with `named`, and structs have only their required fields, sorted by
//! name. Optional fields can then be added and removed. The text ends with `+` if a part refuses the first samples or cannot be traced: a UUID, a
//! time, `flatten`, `tag`, `untagged`, a variant's alias, or a type that is too deep.
//!
//! # What the hash is made of
//!
//! FNV-1a (64 bit) over the bytes of this text. No type has its name in it, so types can be renamed and moved, and all compilers agree. It does
//! depend on [the samples](de) that a type is offered, because after a type that refuses them all its neighbours in a tuple stay unknown. So the
//! samples never change. The log names such a type.
//!
//! [`Fingerprint`] compares two definitions. The shapes in the data of earlier programs are known only to [`former`].

mod check;
mod de;
mod fingerprint;
mod form;
mod former;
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

use crate::{Codec, Event, encode};
pub(crate) use check::{Check, ReadBack, ToSend, encoded, read, read_back};
pub(crate) use fingerprint::Fingerprint;
pub(crate) use form::Form;
use former::{Former, comparable};
pub(crate) use former::{TableReader, entries};
#[cfg(feature = "sim")]
pub(crate) use pass::expects_panic;
pub(crate) use pass::take_panicked;
use serde::{Serialize, de::DeserializeOwned};
use tree::Tree;
pub(crate) use value::AnyValue;
use value::Traced;

/// The shape of an event and its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    /// For people, to find the field that differs.
    pub(crate) text: String,
    pub(crate) fingerprint: Fingerprint,
    /// Why other nodes would misread the event or its reply.
    pub(crate) fault: Option<String>,
    /// Which parts the hash does not cover.
    pub(crate) hidden: Option<String>,
    /// Whether all values have to be checked: those of the event, and those of its reply.
    pub(crate) checks: [Check; 2],
}

/// The shape of `E`. Logs the text, so that the logs of two programs show how their definitions differ.
pub(crate) fn of<E: Event>() -> Shape {
    let shape = shape::<E>();
    log::trace!(
        target: "devts",
        "event `{}` version {} has shape {:016x}: {}", E::NAME, E::VERSION, shape.fingerprint.hash, shape.text
    );
    shape
}

/// Traces `E` and its reply. Time and size are bounded for any type.
pub(crate) fn shape<E: Event>() -> Shape {
    shape_of([Traced::sent::<E>(), Traced::sent::<E::Reply>()], E::CODEC)
}

fn shape_of(types: [Traced<'_>; 2], codec: Codec) -> Shape {
    let head = if codec.names_fields() { "named " } else { "" };
    let [event, reply] = types.map(|ty| checked(ty, codec));
    let whole = |event: &str, reply: &str| format!("{head}{event} -> {reply}");
    let text = whole(&event.text, &reply.text) + if event.refuses || reply.refuses { "+" } else { "" };
    let former = std::array::from_fn(|at| whole(&event.former[at], &reply.former[at]));
    Shape {
        fingerprint: Fingerprint::new(&text, codec, Former::of_event(former, &text, codec)),
        text,
        fault: event.fault.or(reply.fault),
        hidden: event.hidden.or(reply.hidden),
        checks: [event.check, reply.check],
    }
}

/// The shape of a type that is restored or received.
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

/// The type of a state that a node restores.
pub(crate) struct Restored {
    pub(crate) shape: String,
    /// Its text without names of types, and the fingerprint of this, for locks.
    pub(crate) locked: (String, Fingerprint),
    /// Why no state of this type can be restored.
    pub(crate) fault: Option<String>,
    /// Which parts nodes cannot compare.
    pub(crate) hidden: Option<String>,
}

pub(crate) fn of_restored<T: DeserializeOwned>() -> Restored {
    restored(Traced::taken::<T>())
}

fn restored(ty: Traced<'_>) -> Restored {
    let (tree, by_name) = (taken(ty), by_name(ty));
    let fault = varying(&tree).map(|fault| fault_in(ty.name, &fault, USE_CBOR));
    let (text, former) = (tree.text(), Former::of_state(&traced(ty, Tree::detailed(), false)));
    let fingerprint = Fingerprint::new(&text, Codec::Postcard, former);
    let mut shape = tree.marked_text();
    if by_name.has_aliases() {
        shape = former::with_aliases(&by_name.marked_text(), &shape);
    }
    Restored { shape, locked: (text, fingerprint), fault, hidden: hidden(&tree, &by_name, Codec::Postcard) }
}

/// Why nodes would misread states of this type, and whether those without a fault are known to be readable: a sample of each part was read back, or
/// the type contains a `Cbor`, which notes what is unusual in a value.
pub(crate) fn check_state<T: Serialize + DeserializeOwned>() -> (Option<String>, bool) {
    let Checked { fault, is_whole, check, .. } = checked(Traced::sent::<T>(), Codec::Postcard);
    (fault, is_whole || check == Check::EachValue)
}

/// The form of a value. Parts that the value does not contain are unknown.
pub(crate) fn written<T: Serialize>(value: &T) -> Form {
    written::form(value)
}

/// Describes what a node would misread in its own state, if it restores a type of shape `taken`.
pub(crate) fn own_state_misread(state: &dyn AnyValue, taken: &str) -> Option<String> {
    let misread = state.form().misread_as(&Form::of(former::state_texts(taken).0))?;
    misread.is_sure.then_some(misread.what)
}

/// Describes what a node that restores `taken` would misread in a state of shape `given`.
pub(crate) fn state_misread(given: &str, taken: &str) -> Option<String> {
    let (given, taken) = comparable(given, taken);
    given.misread_as(&taken).map(|misread| misread.what)
}

/// What to do if a program restores another type of state. A state that was written without `Cbor` cannot be read with it.
pub(crate) const KEEP_TYPE: &str = "keep the earlier type in `#[snapshot]` and `#[restore]`, and convert it there: only a state that all programs have \
                                    in `devts::Cbor` can change";

/// Describes a part of a state of shape `given` that a node which restores `taken` knows under another name.
pub(crate) fn state_renamed(given: &str, taken: &str) -> Option<String> {
    let (given, taken) = comparable(given, taken);
    given.renamed(&taken).map(|(name, as_name)| {
        format!(
            "`{name}` in the state is restored as `{as_name}`, which is right if only the name has changed. Otherwise restore a backup, and {KEEP_TYPE}"
        )
    })
}

/// The shape of one type.
struct Checked {
    text: String,
    /// Whether a part refuses the first samples, in a codec with field names.
    refuses: bool,
    /// See [`former::texts`].
    former: [String; 3],
    /// Why other nodes would misread it.
    fault: Option<String>,
    hidden: Option<String>,
    check: Check,
    /// Whether there was a sample of each of its parts.
    is_whole: bool,
}

const USE_CBOR: &str = "use CBOR (feature `cbor`), which writes names: `codec = \"cbor\"` for an event, `devts::Cbor` for a state";

fn checked(ty: Traced<'_>, codec: Codec) -> Checked {
    let first = traced(ty, Tree::new(), codec.names_fields());
    let mut tree = Tree::detailed();
    let (mut samples, mut notes) = encode::noted(|| pass::trace(ty, &mut tree, false));
    let former = former::texts(&first, &tree, codec);
    if !tree.is_whole() {
        tree = Tree::full();
        (samples, notes) = encode::noted(|| pass::trace(ty, &mut tree, false));
    }
    if tree.has_tuple() {
        // serde tells the codec which fields of a struct are left out, but not which of a tuple struct.
        samples.extend(pass::trace(ty, &mut Tree::from_zero(), false));
    }
    let is_whole = tree.is_whole();
    if codec.names_fields() {
        let (text, refuses, hidden) = required(ty, &first, codec);
        let is_sure = is_whole && samples.iter().all(|sample| check::is_readable(&**sample, codec));
        let check = if is_sure { Check::Passed } else { Check::EachValue };
        return Checked { text, refuses, former, fault: None, hidden, check, is_whole };
    }
    let form = Form::of(&tree.marked_text());
    let fault = varying(&tree).or_else(|| samples.iter().find_map(|sample| check::sample(&**sample, &form)));
    let fault = fault.map(|fault| fault_in(ty.name, &fault, USE_CBOR));
    let check = if notes.has_inner { Check::EachValue } else { Check::Passed };
    let (text, hidden) = (tree.text(), hidden(&tree, &tree, codec));
    Checked { text, refuses: false, former, fault, hidden, check, is_whole }
}

/// The text of a type in a codec with field names, whether a part refuses the first samples, and which parts the text lacks. `first` has what these
/// samples show.
fn required(ty: Traced<'_>, first: &Tree, codec: Codec) -> (String, bool, Option<String>) {
    if first.is_whole() {
        return (first.text(), false, None);
    }
    let tree = traced(ty, Tree::full(), true);
    (tree.text(), true, hidden(&tree, &by_name(ty), codec))
}

/// Says which parts of a definition are not compared.
fn hidden(tree: &Tree, by_name: &Tree, codec: Codec) -> Option<String> {
    let behind = |name| {
        let name = tree::without_paths(name);
        format!(
            "definitions are not compared behind `{name}`, which accepts no sample: make it the last field of a struct"
        )
    };
    let cut = || {
        let advice = if codec.names_fields() { "split it" } else { USE_CBOR };
        format!("definitions are compared only in part, because the type is too large: {advice}")
    };
    tree.hides_others(by_name).map(behind).or_else(|| tree.is_cut().then(cut))
}

/// Names the part that postcard cannot read.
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

/// FNV-1a, 64 bit. It is stable and simple, and need not resist collisions: a malicious peer could also lie directly.
pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
