//! Test helpers that catch accidental changes to the schemas of events and state.

use crate::schema::{Fingerprint, Schema};
use crate::{Events, Node, schema, text};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// The key under which earlier releases recorded the state, without the node's kind. It is not a valid event
/// name.
const STATE: &str = "(state)";
/// The entries of a lock file: the schema and fingerprint for each name and version. In files from earlier
/// releases, the schema is empty.
type Lines = BTreeMap<(String, u16), (String, Fingerprint)>;

/// The number of attempts to acquire the file lock, and the delay between them.
const LOCK_RETRIES: (usize, Duration) = (1000, Duration::from_millis(10));

const HEADER: &str = "# The events that other programs know, by devts::testing::assert_events_locked. Commit this file.\n\
                    # name version hash shape\n";

/// Asserts that the events and the state of node `N` still match the schemas recorded in a lock file.
///
/// The file records the version and the fields of each event that `N` handles, and the assertion fails if the
/// fields change without a new version. New events are added to the file automatically, unless the `CI`
/// environment variable is set, in which case they fail the test. Commit the file. Under `cargo test` the
/// path is relative to the package, and several node types can share one file.
///
/// For CBOR events, only fields without a default are recorded. Other fields can be added or removed freely.
///
/// The state is recorded under the node's kind, for example `(state:register)`. It is not versioned, so after
/// a change, snapshots and data directories with the old type become unreadable. A state wrapped in
/// `devts::codecs::Cbor` is allowed to change.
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
pub fn assert_events_locked<N: Node>(path: impl AsRef<Path>) {
    check::<N>(path.as_ref(), std::env::var_os("CI").is_some());
}

fn check<N: Node>(path: &Path, must_be_complete: bool) {
    let _locked = lock();
    match compare::<N>(&read(path), !must_be_complete) {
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

/// Acquires a lock that serialises these checks across threads and processes, so that tests which share a
/// file do not overwrite each other's entries. Returns `None` if the lock is unavailable.
fn lock() -> Option<devts_rt::Lock> {
    let directory = devts_rt::directory(&std::env::temp_dir()).ok()?;
    for _ in 0..LOCK_RETRIES.0 {
        match directory.lock("devts-events.lock") {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                #[allow(
                    clippy::disallowed_methods,
                    reason = "tests wait for each other outside of any runtime"
                )]
                std::thread::sleep(LOCK_RETRIES.1);
            }
            locked => return locked.ok(),
        }
    }
    None
}

/// Reads the lock file. A missing file is treated as empty.
fn read(path: &Path) -> String {
    match std::fs::read(path) {
        Ok(bytes) => text::decode(&bytes).unwrap_or_else(|| panic!("{}: save it as UTF-8", path.display())),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => panic!("{}: {error}", path.display()),
    }
}

fn parse(text: &str) -> Result<Lines, String> {
    fn word(text: &str) -> (&str, &str) {
        text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
    }
    let entry = |line| {
        let (name, rest) = word(line);
        let (version, rest) = word(rest);
        let (hash, text) = word(rest);
        let fingerprint = Fingerprint::of_line(u64::from_str_radix(hash, 16).ok()?, text);
        Some(((name.to_ascii_lowercase(), version.parse().ok()?), (text.to_owned(), fingerprint)))
    };
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#') && !line.is_empty());
    lines.map(|line| entry(line).ok_or_else(|| format!("malformed line: {line:?}"))).collect()
}

/// Compares the schemas of `N` with the lock file `text`.
///
/// Returns the new contents if the file needs to be rewritten, or an error that describes the changed
/// schemas. With `updates`, fingerprints written by earlier releases are upgraded.
fn compare<N: Node>(text: &str, updates: bool) -> Result<Option<String>, String> {
    let mut locked = parse(text)?;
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
            write!(
                changed,
                "version {version} of event `{name}` has changed{how}. Nodes that run the previous binary \
                 would reject it: keep the old definition under another Rust name, and give the new one \
                 `version = {next}` and `from({version} = Old)`. If the reply changes, write an `#[on]` \
                 handler for each version instead of `from`. If no such nodes remain, delete the event's \
                 line. ",
                next = version + 1,
            )
            .expect("writing to a `String` cannot fail");
        } else if updates {
            *known = ours;
        }
    }
    if let Some(state) = events.state.get() {
        changed += &compare_state(N::kind(), &state.locked, &mut locked, updates);
    }
    if !changed.is_empty() {
        return Err(changed);
    }
    // Compare only the fingerprints: a missing schema text alone does not justify rewriting the file.
    let hashes = |lines: &Lines| {
        Vec::from_iter(lines.iter().map(|(key, (_, fingerprint))| (key.clone(), fingerprint.hash)))
    };
    Ok((hashes(&locked) != hashes(&before)).then(|| print(&locked)))
}

fn print(locked: &Lines) -> String {
    let lines = locked.iter().map(|((name, version), (text, fingerprint))| {
        format!("{name} {version} {:016x} {}", fingerprint.hash, text.replace('\n', " "))
            .trim_end()
            .to_owned()
            + "\n"
    });
    HEADER.to_owned() + &lines.collect::<String>()
}

/// Returns `None` if the recorded entry matches the current schema. Otherwise returns both schemas for the
/// error message, or an empty string if the entry has no schema text.
fn difference((now, ours): &(String, Fingerprint), (was, line): &(String, Fingerprint)) -> Option<String> {
    let texts = || if was.is_empty() { String::new() } else { format!(" (`{was}`, now `{now}`)") };
    // A legacy fingerprint may not cover trailing fields, so also compare the schema texts, which do.
    let has_other_fields = line.is_of(was) && was.trim_end_matches('+') != now.trim_end_matches('+');
    (has_other_fields || !ours.is_same(line)).then(texts)
}

/// Compares the state schema of this node kind with its entry in the lock file, or adds the entry. Returns an
/// error message, which is empty on success.
///
/// Files from earlier releases may omit the kind or the whole entry, which is not an error.
fn compare_state(kind: &str, ours: &(String, Fingerprint), locked: &mut Lines, updates: bool) -> String {
    let word = kind.split_whitespace().collect::<Vec<_>>().join("_").to_ascii_lowercase();
    let named = (format!("(state:{word})"), 1);
    let unnamed = (STATE.to_owned(), 1);
    let key = if locked.contains_key(&named) { &named } else { &unnamed };
    match locked.get(key).and_then(|known| difference(ours, known)) {
        Some(how) if *key == named => format!(
            "the state type of `#[restore]` has changed{how}. Snapshots and data directories \
             (`Builder::data`) with the old type would be unreadable: revert the type or, if none exist, \
             delete the state's line and wrap the state in `devts::Cbor`, which allows changes. "
        ),
        Some(_) => "the line `(state)` does not match the state type of `#[restore]`. If it belongs to \
                    another kind of node, run that node's test first. Otherwise snapshots and data \
                    directories (`Builder::data`) with the old type would be unreadable: revert the type or, \
                    if none exist, delete the line and wrap the state in `devts::Cbor`, which allows changes. "
            .into(),
        None => {
            if updates {
                locked.remove(key);
                locked.insert(named, ours.clone());
            }
            String::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{check, compare};
    use crate::schema::{Holds, Picky};
    use crate::text::decode;
    use crate::{Answer, Context, Event, Events, Handler, Node, Result};
    use std::collections::BTreeMap;
    use std::marker::PhantomData;

    /// A node that handles one event.
    struct Takes<E>(PhantomData<fn(E)>);

    impl<E: Event<Reply = ()>> Handler<E> for Takes<E> {
        async fn handle(&mut self, _: E, _: &mut Context<Self>) -> Result<Answer<()>> {
            Ok(Answer::Now(()))
        }
    }

    impl<E: Event<Reply = ()>> Node for Takes<E> {
        fn kind() -> &'static str {
            "test"
        }
        fn events(on: &mut Events<Self>) {
            on.event::<E>();
        }
    }

    type Old = Takes<Holds<u32>>;
    type New = Takes<Holds<String>>;

    #[test]
    fn schema_change_without_new_version_fails() {
        let locked =
            compare::<Old>("", true).expect("an empty file has no conflicts").expect("an entry is added");
        assert!(locked.lines().any(|line| line.starts_with("holds 1 ")), "{locked}");
        assert_eq!(compare::<Old>(&locked, true), Ok(None));
        let changed = compare::<New>(&locked, true).expect_err("the field type has changed");
        assert!(
            changed.contains("version 1 of event `holds`") && changed.contains("from(1 = Old)"),
            "{changed}"
        );
        assert!(changed.contains("(`u32 -> ()`, now `str -> ()`)"), "{changed}");
        assert!(compare::<New>("holds one", true).is_err_and(|why| why.contains("holds one")));
    }

    struct Counter<S>(S);

    impl<S: serde::Serialize + serde::de::DeserializeOwned + Clone + Send + 'static> Node for Counter<S> {
        fn kind() -> &'static str {
            "counter"
        }
        fn events(on: &mut Events<Self>) {
            on.snapshot(|counter: &Self| Ok(counter.0.clone()));
            on.restore(|counter: &mut Self, state: S| {
                counter.0 = state;
                Ok(())
            });
        }
    }

    /// A node with a different kind and state type than `Counter`.
    struct Named;

    impl Node for Named {
        fn kind() -> &'static str {
            "Named Node"
        }
        fn events(on: &mut Events<Self>) {
            on.snapshot(|_: &Self| Ok("name".to_owned()));
            on.restore(|_: &mut Self, _: String| Ok(()));
        }
    }

    #[test]
    fn concurrent_tests_can_share_one_lock_file() {
        let path = std::env::temp_dir().join(format!("devts-shared-{}.lock", std::process::id()));
        for _ in 0..100 {
            std::thread::scope(|tests| {
                tests.spawn(|| check::<Counter<u32>>(&path, false));
                tests.spawn(|| check::<Named>(&path, false));
                tests.spawn(|| check::<Old>(&path, false));
            });
            let locked = std::fs::read_to_string(&path).unwrap();
            std::fs::remove_file(&path).unwrap();
            assert!(
                ["(state:counter) 1 ", "(state:named_node) 1 ", "holds 1 "]
                    .iter()
                    .all(|line| locked.contains(line)),
                "{locked}"
            );
        }
    }

    /// Earlier releases wrote `(state)` without the kind.
    #[test]
    fn legacy_state_entry_is_upgraded_with_node_kind() {
        let locked = compare::<Counter<u32>>("", true)
            .expect("an empty file has no conflicts")
            .expect("an entry is added");
        let earlier = locked.replace("(state:counter)", "(state)");
        assert_eq!(compare::<Counter<u32>>(&earlier, false), Ok(None), "the old file counts as complete");
        assert!(compare::<Named>(&earlier, true).is_err_and(|why| why.contains("another kind")));
        assert_eq!(compare::<Counter<u32>>(&earlier, true), Ok(Some(locked.clone())));
        assert!(compare::<Named>(&locked, true).is_ok());
    }

    #[test]
    fn changed_state_type_fails() {
        let locked = compare::<Counter<u32>>("", true)
            .expect("an empty file has no conflicts")
            .expect("an entry is added");
        assert_eq!(compare::<Counter<u32>>(&locked, false), Ok(None));
        let changed = compare::<Counter<(u32, u8)>>(&locked, false).expect_err("the state has a new field");
        assert!(changed.contains("`devts::Cbor`"), "{changed}");
        assert_eq!(
            compare::<Counter<u32>>("", false),
            Ok(None),
            "files from earlier releases have no state entry"
        );
    }

    type ById = Takes<Holds<BTreeMap<Picky<27>, u32>>>;
    type SignedById = Takes<Holds<BTreeMap<Picky<27>, i64>>>;

    /// Earlier releases computed a different fingerprint for these types. It is accepted, and upgraded.
    #[test]
    fn map_value_type_is_compared_even_if_key_rejects_all_samples() {
        fn check<N: Node, Other: Node>(earlier: String) {
            let locked =
                compare::<N>("", true).expect("an empty file has no conflicts").expect("an entry is added");
            assert_eq!(compare::<N>(&locked, false), Ok(None));
            assert!(compare::<Other>(&locked, false).is_err());
            assert_eq!(compare::<N>(&earlier, false), Ok(None));
            assert_eq!(compare::<N>(&earlier, true), Ok(Some(locked)));
        }
        type State<T> = Counter<BTreeMap<Picky<27>, T>>;
        check::<ById, SignedById>(legacy_entry("holds", "[str] -> ()"));
        check::<State<u32>, State<i64>>(legacy_entry("(state:counter)", "[str]"));
    }

    /// Formats an entry as earlier releases did, with the hash of the schema but not the schema itself.
    fn legacy_entry(name: &str, text: &str) -> String {
        format!("{name} 1 {:016x}\n", crate::schema::fnv1a(text.as_bytes()))
    }

    /// The legacy fingerprint of the map equals the current fingerprint of the list, which must not count as
    /// a match.
    #[test]
    fn legacy_fingerprint_is_not_accepted_for_entry_with_schema() {
        let locked = compare::<Takes<Holds<Vec<String>>>>("", true)
            .expect("an empty file has no conflicts")
            .expect("an entry is added");
        assert!(locked.contains(legacy_entry("holds", "[str] -> ()").trim_end()), "{locked}");
        assert!(compare::<ById>(&locked, true).is_err());
        let noted = legacy_entry("holds", "[str] -> ()").replace('\n', " # a note");
        assert_eq!(compare::<ById>(&noted, false), Ok(None));
    }

    #[test]
    fn missing_schema_text_alone_does_not_rewrite_lock_file() {
        let holds = legacy_entry("holds", "u32 -> ()");
        let other = legacy_entry("other", "u8 -> ()");
        assert_eq!(compare::<Old>(&holds, true), Ok(None));
        assert!(compare::<New>(&holds, true).is_err());
        let locked =
            compare::<Old>(&other, true).expect("the schema is unchanged").expect("an entry is added");
        let locked =
            compare::<Named>(&locked, true).expect("the schema is unchanged").expect("an entry is added");
        assert!(locked.ends_with(&(holds.replace('\n', " u32 -> ()\n") + &other)), "{locked}");
    }

    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(from = "String")]
    struct Code(String);

    impl From<String> for Code {
        fn from(text: String) -> Code {
            Code(text[..3].into())
        }
    }

    type Cutting = Takes<Holds<Code>>;

    #[test]
    fn type_that_panics_on_sample_string_fails() {
        assert!(compare::<Cutting>("", true).is_err_and(|why| why.contains("has panicked")));
        assert!(compare::<Old>("", true).is_ok());
    }

    #[test]
    fn lock_file_parses_with_bom_crlf_and_utf16() {
        let locked =
            compare::<Old>("", true).expect("an empty file has no conflicts").expect("an entry is added");
        let typed = locked.to_uppercase().replace('\n', "\r\n");
        let utf16 = |to: fn(u16) -> [u8; 2]| format!("\u{feff}{typed}").encode_utf16().flat_map(to).collect();
        let marked = format!("\u{feff}{typed}").into_bytes();
        for saved in [typed.clone().into_bytes(), marked, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(compare::<Old>(&decode(&saved).expect("the encoding is supported"), true), Ok(None));
        }
        assert_eq!(decode(b"caf\xE9"), None, "legacy code pages are not supported");
    }

    #[cfg(feature = "cbor")]
    mod named {
        use super::{Holds, Picky, Takes, compare, legacy_entry};
        use serde::{Deserialize, Serialize};

        #[derive(Serialize, Deserialize)]
        struct One {
            a: u8,
        }
        #[derive(Serialize, Deserialize)]
        struct MayHaveMore {
            #[serde(default)]
            b: u8,
            a: u8,
        }
        #[derive(Serialize, Deserialize)]
        struct NeedsMore {
            a: u8,
            b: u8,
        }

        type Before = Takes<Holds<One, true>>;
        type Compatible = Takes<Holds<MayHaveMore, true>>;
        type Changed = Takes<Holds<NeedsMore, true>>;
        type InPostcard = Takes<Holds<One>>;

        #[test]
        fn optional_fields_need_no_new_version() {
            let locked = compare::<Before>("", true)
                .expect("an empty file has no conflicts")
                .expect("an entry is added");
            assert_eq!(compare::<Compatible>(&locked, true), Ok(None));
            assert!(compare::<Changed>(&locked, true).is_err(), "old senders omit the required field `b`");
            assert!(compare::<InPostcard>(&locked, true).is_err(), "the codec is part of the definition");
        }

        #[derive(Serialize, Deserialize)]
        struct ById {
            id: Picky<16>,
        }
        #[derive(Serialize, Deserialize)]
        struct AlsoBy {
            id: Picky<16>,
            by: u8,
        }
        #[derive(Serialize, Deserialize)]
        struct AlsoAt {
            id: Picky<16>,
            by: u8,
            at: u8,
        }

        type TakesId = Takes<Holds<ById, true>>;
        type TakesBy = Takes<Holds<AlsoBy, true>>;
        type TakesAt = Takes<Holds<AlsoAt, true>>;

        /// In earlier releases, the fingerprint covered the fields only up to the id.
        #[test]
        fn required_fields_after_id_field_are_compared() {
            let lock = |earlier: &str| compare::<TakesBy>(earlier, true).expect("the schema is unchanged");
            let locked = lock("").expect("an entry is added");
            assert_eq!(compare::<TakesBy>(&locked, false), Ok(None));
            assert!(
                compare::<TakesId>(&locked, false).is_err() && compare::<TakesAt>(&locked, false).is_err()
            );
            let only_id = compare::<TakesId>("", true)
                .expect("an empty file has no conflicts")
                .expect("an entry is added");
            assert!(compare::<TakesBy>(&only_id, false).is_err());
            let earlier = legacy_entry("holds", "named {id:str} -> ()");
            assert_eq!(compare::<TakesBy>(&earlier, false), Ok(None));
            assert_eq!(lock(&earlier), Some(locked));
            let with_text = format!("{} named {{id:str}} -> ()", earlier.trim_end());
            assert!(compare::<TakesBy>(&with_text, false).is_err());
        }

        #[derive(Serialize, Deserialize)]
        struct Of<T> {
            order: T,
        }

        type OfNumber = Takes<Holds<Of<Picky<27>>, true>>;
        type OfText = Takes<Holds<Of<String>, true>>;
        type OfCount = Takes<Holds<Of<u32>, true>>;

        #[test]
        fn a_field_that_accepts_more_values_needs_no_new_version() {
            let locked = compare::<OfNumber>("", true)
                .expect("an empty file has no conflicts")
                .expect("an entry is added");
            assert_eq!(compare::<OfText>(&locked, false), Ok(None));
            assert!(compare::<OfCount>(&locked, false).is_err());
        }
    }
}
