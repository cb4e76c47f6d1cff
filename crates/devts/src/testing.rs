//! For tests of programs that use devts: event definitions must not change by accident.

use crate::shape::{Fingerprint, Shape};
use crate::{Events, Node, shape, text};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// The name of a state without the kind of its node, as earlier releases wrote it. No event can have it.
const STATE: &str = "(state)";
/// The lines of a lock by name and version. Earlier locks lack the text.
type Lines = BTreeMap<(String, u16), (String, Fingerprint)>;

/// How often a test asks for the lock, and the pause in between.
const TRIES: (usize, Duration) = (1000, Duration::from_millis(10));

const HEAD: &str = "# The events that other programs know, by devts::testing::assert_events_locked. Commit this file.\n\
                    # name version hash shape\n";

/// Fails if the definition of an event has changed but its version has not, or if a type panics for [samples](trait@crate::Event#samples).
///
/// The file records the events that node `N` handles, with the version and the fields of each. New events are added to it.
/// If the environment variable `CI` is set, they fail the test instead, because the committed file must be complete.
/// In `cargo test` the path is relative to the package. Several nodes can share a file.
///
/// For events in CBOR only fields without a default count. Others may come and go without a new version.
///
/// The state is recorded too, with the kind of the node: as `(state:register)`. It has no versions: nodes and directories with another type
/// cannot be read. A state in `devts::Cbor` may change.
///
/// ```no_run
/// # use devts::{Events, Node};
/// # struct Register;
/// # impl Node for Register { fn kind() -> &'static str { "register" } fn events(_: &mut Events<Self>) {} }
/// #[test]
/// fn events_are_what_other_programs_know() {
///     devts::testing::assert_events_locked::<Register>("events.lock");
/// }
/// ```
///
/// # Panics
///
/// If an event has changed without a new version, a type has panicked, or the file cannot be read or written.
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

/// Keeps all other tests with such a file out, in this process and in others, so that none overwrites the events of another. `None` if this
/// machine has no place for the lock.
fn lock() -> Option<devts_rt::Lock> {
    let directory = devts_rt::directory(&std::env::temp_dir()).ok()?;
    for _ in 0..TRIES.0 {
        match directory.lock("devts-events.lock") {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                #[allow(
                    clippy::disallowed_methods,
                    reason = "a test waits for another one, outside of any runtime"
                )]
                std::thread::sleep(TRIES.1);
            }
            locked => return locked.ok(),
        }
    }
    None
}

/// The text of the file. Empty if it does not exist.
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
    lines.map(|line| entry(line).ok_or_else(|| format!("no event: {line:?}"))).collect()
}

/// The text with the new events added, if there are any. As error, the events that have changed. `updates`: also replaces hashes of earlier programs.
fn compare<N: Node>(text: &str, updates: bool) -> Result<Option<String>, String> {
    let mut locked = parse(text)?;
    let mut events = Events::<N>::new();
    shape::take_panicked();
    N::events(&mut events);
    if shape::take_panicked() {
        return Err("the type of an event, a reply or the state has panicked, as printed above. Every start tries samples such as \"a\", so a \
                    program with `panic = \"abort\"` would end: let its `Deserialize` return an error"
            .into());
    }
    let (before, mut changed) = (locked.clone(), String::new());
    for ty in events.entries.iter().filter_map(|entry| entry.ty) {
        let (name, version, Shape { text, fingerprint, .. }) = (ty.name, ty.version, (ty.shape)());
        let ours = (text, fingerprint);
        let known = locked.entry((name.into(), version)).or_insert_with(|| ours.clone());
        if let Some(how) = difference(&ours, known) {
            write!(
                changed,
                "version {version} of event `{name}` is not what it was{how}. Programs that know it would be refused: keep the old \
                 definition under another Rust name, and give the new one `version = {next}` and `from({version} = Old)`. If the reply \
                 changes, write an `#[on]` handler for each version instead of `from`. Or, if no such program is left, delete its line. ",
                next = version + 1,
            )
            .expect("a string takes everything");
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
    // A missing text is no reason to write the file.
    let hashes = |lines: &Lines| Vec::from_iter(lines.iter().map(|(key, (_, of))| (key.clone(), of.hash)));
    Ok((hashes(&locked) != hashes(&before)).then(|| print(&locked)))
}

fn print(locked: &Lines) -> String {
    let lines = locked.iter().map(|((name, version), (text, of))| {
        format!("{name} {version} {:016x} {}", of.hash, text.replace('\n', " ")).trim_end().to_owned() + "\n"
    });
    HEAD.to_owned() + &lines.collect::<String>()
}

/// `None` if the line has our definition. Else both texts, or nothing if the line has none.
fn difference((now, ours): &(String, Fingerprint), (was, line): &(String, Fingerprint)) -> Option<String> {
    let texts = || if was.is_empty() { String::new() } else { format!(" (`{was}`, now `{now}`)") };
    // A former hash may end before a new field. The text does not.
    let has_other_fields = line.is_of(was) && was.trim_end_matches('+') != now.trim_end_matches('+');
    (has_other_fields || !ours.is_same(line)).then(texts)
}

/// Compares the state of this kind of node, or records it. Returns the error, or nothing. Locks of earlier releases lack the kind, or the state,
/// and are complete.
fn compare_state(kind: &str, ours: &(String, Fingerprint), locked: &mut Lines, updates: bool) -> String {
    let word = kind.split_whitespace().collect::<Vec<_>>().join("_").to_ascii_lowercase();
    let (named, unnamed) = ((format!("(state:{word})"), 1), (STATE.to_owned(), 1));
    let key = if locked.contains_key(&named) { &named } else { &unnamed };
    match locked.get(key).and_then(|known| difference(ours, known)) {
        Some(how) if *key == named => format!(
            "the state of `#[restore]` is not what it was{how}. Nodes and directories (`Builder::data`) that have the old type could not be \
             read: restore the old type, or, if there are none, delete the line of the state and wrap it in `devts::Cbor`, which may change. "
        ),
        Some(_) => "the line `(state)` has another type than the state of `#[restore]`. If it belongs to another kind of node, run the test of that one \
             first. Otherwise nodes and directories (`Builder::data`) that have the old type could not be read: restore the old type, or, if \
             there are none, delete the line and wrap the state in `devts::Cbor`, which may change. "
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
    use crate::shape::{Holds, Picky};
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
    fn a_change_without_a_new_version_fails() {
        let locked = compare::<Old>("", true).expect("nothing is locked").expect("one is missing");
        assert!(locked.lines().any(|line| line.starts_with("holds 1 ")), "{locked}");
        assert_eq!(compare::<Old>(&locked, true), Ok(None));
        let changed = compare::<New>(&locked, true).expect_err("a string is no number");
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

    /// A node of another kind with another state.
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
    fn two_kinds_of_nodes_share_a_file() {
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

    /// It had `(state)` without the kind.
    #[test]
    fn the_state_in_an_earlier_lock_gets_its_kind() {
        let locked = compare::<Counter<u32>>("", true).expect("nothing is locked").expect("it is missing");
        let earlier = locked.replace("(state:counter)", "(state)");
        assert_eq!(compare::<Counter<u32>>(&earlier, false), Ok(None), "it is complete");
        assert!(compare::<Named>(&earlier, true).is_err_and(|why| why.contains("another kind")));
        assert_eq!(compare::<Counter<u32>>(&earlier, true), Ok(Some(locked.clone())));
        assert!(compare::<Named>(&locked, true).is_ok());
    }

    #[test]
    fn a_state_of_another_type_fails() {
        let locked = compare::<Counter<u32>>("", true).expect("nothing is locked").expect("it is missing");
        assert_eq!(compare::<Counter<u32>>(&locked, false), Ok(None));
        let changed = compare::<Counter<(u32, u8)>>(&locked, false).expect_err("it has one more field");
        assert!(changed.contains("`devts::Cbor`"), "{changed}");
        assert_eq!(compare::<Counter<u32>>("", false), Ok(None), "a lock of an earlier release is complete");
    }

    type ById = Takes<Holds<BTreeMap<Picky<27>, u32>>>;
    type SignedById = Takes<Holds<BTreeMap<Picky<27>, i64>>>;

    /// Locks of earlier releases have another hash of such types, which is replaced.
    #[test]
    fn map_values_are_compared_behind_keys_without_samples() {
        fn check<N: Node, Other: Node>(earlier: String) {
            let locked = compare::<N>("", true).expect("nothing is locked").expect("one is missing");
            assert_eq!(compare::<N>(&locked, false), Ok(None));
            assert!(compare::<Other>(&locked, false).is_err());
            assert_eq!(compare::<N>(&earlier, false), Ok(None));
            assert_eq!(compare::<N>(&earlier, true), Ok(Some(locked)));
        }
        type State<T> = Counter<BTreeMap<Picky<27>, T>>;
        check::<ById, SignedById>(earlier_line("holds", "[str] -> ()"));
        check::<State<u32>, State<i64>>(earlier_line("(state:counter)", "[str]"));
    }

    /// It has only the hash of the text.
    fn earlier_line(name: &str, text: &str) -> String {
        format!("{name} 1 {:016x}\n", crate::shape::fnv1a(text.as_bytes()))
    }

    /// The former hash of the map is today's hash of the list.
    #[test]
    fn a_line_with_a_text_has_no_former_hash() {
        let locked = compare::<Takes<Holds<Vec<String>>>>("", true)
            .expect("nothing is locked")
            .expect("it is missing");
        assert!(locked.contains(earlier_line("holds", "[str] -> ()").trim_end()), "{locked}");
        assert!(compare::<ById>(&locked, true).is_err());
        let noted = earlier_line("holds", "[str] -> ()").replace('\n', " # a note");
        assert_eq!(compare::<ById>(&noted, false), Ok(None));
    }

    #[test]
    fn a_lock_without_texts_gets_them_only_if_it_is_written_anyway() {
        let (holds, other) = (earlier_line("holds", "u32 -> ()"), earlier_line("other", "u8 -> ()"));
        assert_eq!(compare::<Old>(&holds, true), Ok(None));
        assert!(compare::<New>(&holds, true).is_err());
        let locked = compare::<Old>(&other, true).expect("it is the same").expect("one is missing");
        let locked = compare::<Named>(&locked, true).expect("it is the same").expect("one is missing");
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
    fn a_type_that_panics_for_a_short_text_fails() {
        assert!(compare::<Cutting>("", true).is_err_and(|why| why.contains("has panicked")));
        assert!(compare::<Old>("", true).is_ok());
    }

    #[test]
    fn a_lock_is_read_as_editors_and_shells_save_it() {
        let locked = compare::<Old>("", true).expect("nothing is locked").expect("one is missing");
        let typed = locked.to_uppercase().replace('\n', "\r\n");
        let utf16 = |to: fn(u16) -> [u8; 2]| format!("\u{feff}{typed}").encode_utf16().flat_map(to).collect();
        let marked = format!("\u{feff}{typed}").into_bytes();
        for saved in [typed.clone().into_bytes(), marked, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(compare::<Old>(&decode(&saved).expect("it is text"), true), Ok(None));
        }
        assert_eq!(decode(b"caf\xE9"), None, "a code page is not guessed");
    }

    #[cfg(feature = "cbor")]
    mod named {
        use super::{Holds, Picky, Takes, compare, earlier_line};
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
            let locked = compare::<Before>("", true).expect("nothing is locked").expect("one is missing");
            assert_eq!(compare::<Compatible>(&locked, true), Ok(None));
            assert!(compare::<Changed>(&locked, true).is_err(), "who knows the old one does not send `b`");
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

        /// Locks of earlier releases end at the id.
        #[test]
        fn required_fields_behind_an_id_are_compared() {
            let lock = |earlier: &str| compare::<TakesBy>(earlier, true).expect("it is the same");
            let locked = lock("").expect("it is missing");
            assert_eq!(compare::<TakesBy>(&locked, false), Ok(None));
            assert!(
                compare::<TakesId>(&locked, false).is_err() && compare::<TakesAt>(&locked, false).is_err()
            );
            let only_id = compare::<TakesId>("", true).expect("nothing is locked").expect("it is missing");
            assert!(compare::<TakesBy>(&only_id, false).is_err());
            let earlier = earlier_line("holds", "named {id:str} -> ()");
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
            let locked = compare::<OfNumber>("", true).expect("nothing is locked").expect("it is missing");
            assert_eq!(compare::<OfText>(&locked, false), Ok(None));
            assert!(compare::<OfCount>(&locked, false).is_err());
        }
    }
}
