//! Test helpers that catch accidental changes to the schemas of events and state.

mod lock_file;
#[cfg(test)]
mod tests;

use crate::api::events::Events;
use crate::api::node::Node;
use crate::api::state_versions::StateVersions;
use devts_codec::schema::{self, Fingerprint, Schema};
use lock_file::Lines;
use std::fmt::Write;
use std::path::Path;

/// The key under which builds before 0.1.0 recorded the state, without the node's kind. It is not a valid
/// event name.
const STATE: &str = "(state)";

/// Asserts that the events and the state of node `N` still match the schemas recorded in a lock file.
///
/// The file records the version and the fields of each event that `N` handles, and the assertion fails if the
/// fields change without a new version, or if a new version does not accept the previous one. New events are
/// added to the file automatically, unless the `CI` environment variable is set, in which case they fail the
/// test. Commit the file. Under `cargo test` the path is relative to the package, and several node types can
/// share one file.
///
/// For CBOR events, only fields without a default are recorded. Other fields can be added or removed freely.
///
/// Each version of the state is recorded under the node's kind, for example `(state:register)`. The assertion
/// also fails if the node no longer accepts a recorded version. A state wrapped in `devts::codecs::Cbor` is
/// allowed to change.
///
/// # Examples
///
/// ```no_run
/// # struct Register;
/// # #[devts::node("register")] impl devts::Node for Register {}
/// #[test]
/// fn event_schemas_are_unchanged() {
///     devts::testing::assert_events_locked::<Register>("events.lock");
/// }
/// ```
///
/// # Panics
///
/// Panics if a schema has changed without a new version, if a type panics while deserializing
/// [samples](trait@crate::Event#samples), or if the file cannot be read or written.
///
/// # Limits
///
/// devts discovers a schema by deserializing sample values. A type with strict validation, such as an order
/// number of the form `A-1234`, may reject all samples, and changes to the elements after it can then go
/// undetected. The node logs these types at startup. Make them the last field of a struct.
pub fn assert_events_locked<N: Node>(path: impl AsRef<Path>) {
    check::<N>(path.as_ref(), std::env::var_os("CI").is_some());
}

fn check<N: Node>(path: &Path, must_be_complete: bool) {
    let _locked = lock_file::lock();
    match compare::<N>(&lock_file::read(path), !must_be_complete) {
        Ok(None) => {}
        Ok(Some(_)) if must_be_complete => {
            panic!(
                "{}: events are missing; run this test without the variable CI and commit the file",
                path.display()
            )
        }
        Ok(Some(whole)) => {
            std::fs::write(path, whole).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
        Err(changed) => panic!("{}: {changed}", path.display()),
    }
}

/// Compares the schemas of `N` with the lock file `text`.
///
/// Returns the new contents if the file needs to be rewritten, or an error that describes the changed
/// schemas. With `updates`, fingerprints written by builds before 0.1.0 are upgraded.
fn compare<N: Node>(text: &str, updates: bool) -> Result<Option<String>, String> {
    let mut locked = lock_file::parse(text)?;
    let mut events = Events::<N>::new();
    schema::take_panicked();
    N::events(&mut events);
    if schema::take_panicked() {
        return Err("the type of an event, a reply or the state has panicked, as printed above. Samples \
                    such as \"a\" are deserialized on every start, so a binary with `panic = \"abort\"` \
                    would crash: make its `Deserialize` return an error instead"
            .into());
    }
    let before = locked.clone();
    let mut changed = String::new();
    for ty in events.entries.iter().filter_map(|entry| entry.ty) {
        let (name, version, Schema { text, fingerprint, .. }) = (ty.name, ty.version, (ty.schema)());
        let ours = (text, fingerprint);
        let known = locked.entry((name.into(), version)).or_insert_with(|| ours.clone());
        if let Some(how) = difference(&ours, known) {
            writeln!(
                changed,
                "version {version} of event `{name}` has changed{how}. Nodes that run the previous binary \
                 would reject it: keep the old definition under another Rust name, and give the new one \
                 `version = {next}` and `from({version} = Old)`. If the reply changes, write an `#[on]` \
                 handler for each version instead of `from`. If no such nodes remain, delete the event's \
                 line.",
                next = version + 1,
            )
            .expect("writing to a `String` cannot fail");
        } else if updates {
            *known = ours;
        }
    }
    changed += &find_dropped_versions(&events, &before);
    changed += &compare_state(N::kind(), &events.state_versions(), &mut locked, updates);
    if !changed.is_empty() {
        return Err(changed);
    }
    // Compare only the fingerprints: a missing schema text alone does not justify rewriting the file.
    let hashes = |lines: &Lines| {
        Vec::from_iter(lines.iter().map(|(key, (_, fingerprint))| (key.clone(), fingerprint.hash)))
    };
    Ok((hashes(&locked) != hashes(&before)).then(|| lock_file::print(&locked)))
}

/// Describes the new versions of events whose predecessor the node does not accept.
///
/// Earlier lines are not checked, because they stay in the file when a later release drops their versions.
fn find_dropped_versions<N: Node>(events: &Events<N>, locked: &Lines) -> String {
    let handled = || events.entries.iter().filter_map(|entry| entry.ty).map(|ty| (ty.name, ty.version));
    let describe = |(name, version): (&str, u16)| {
        let last = locked.keys().filter(|(other, _)| other == name).map(|(_, version)| *version).max()?;
        (last < version && !handled().any(|ty| ty == (name, last))).then(|| {
            format!(
                "version {last} of event `{name}` is no longer accepted: add `from({last} = Old)` to version \
                 {version}. If no node emits or has stored version {last}, delete its line.\n"
            )
        })
    };
    handled().filter_map(describe).collect()
}

/// Returns `None` if the recorded entry matches the current schema. Otherwise returns both schemas for the
/// error message, or an empty string if the entry has no schema text.
fn difference((now, ours): &(String, Fingerprint), (was, line): &(String, Fingerprint)) -> Option<String> {
    let texts = || if was.is_empty() { String::new() } else { format!(" (`{was}`, now `{now}`)") };
    // A legacy fingerprint may not cover trailing fields, so also compare the schema texts, which do.
    let has_other_fields = line.is_hash_of(was) && was.trim_end_matches('+') != now.trim_end_matches('+');
    (has_other_fields || !ours.is_same(line)).then(texts)
}

/// Compares each version of this node kind's state with its entry in the lock file, or adds the entry.
/// Returns an error message, which is empty on success.
///
/// Files from builds before 0.1.0 may omit the kind or the whole entry, which is not an error.
fn compare_state(kind: &str, versions: &StateVersions, locked: &mut Lines, updates: bool) -> String {
    let word = kind.split_whitespace().collect::<Vec<_>>().join("_").to_ascii_lowercase();
    let name = format!("(state:{word})");
    for (version, ty) in versions.types() {
        let named = (name.clone(), version);
        let unnamed = (STATE.to_owned(), version);
        let key = if locked.contains_key(&named) { &named } else { &unnamed };
        if let Some(how) = locked.get(key).and_then(|known| difference(&ty.locked, known)) {
            let problem = match *key == named {
                true => format!("the state type of `#[restore]` has changed{how}. Snapshots"),
                false => {
                    "the line `(state)` does not match the state type of `#[restore]`. If it belongs to \
                          another kind of node, run that node's test first. Otherwise snapshots"
                        .into()
                }
            };
            return format!(
                "{problem} and data directories (`Builder::data`) with the old type would be unreadable: {}. \
                 If none exist, delete the state's line. ",
                versions.advice_for_changed(version)
            );
        }
        if updates || (version > 1 && !locked.contains_key(key)) {
            locked.remove(key);
            locked.insert(named, ty.locked.clone());
        }
    }
    let is_dropped = |version: &u16| *version < versions.version && !versions.from.contains_key(version);
    match locked.keys().find(|(other, version)| *other == name && is_dropped(version)) {
        Some((_, version)) => format!(
            "version {version} of the state is no longer accepted: add `from({version} = Old)` to `#[restore]`. \
             If no disk or backup has that version, delete its line. "
        ),
        None => String::new(),
    }
}
