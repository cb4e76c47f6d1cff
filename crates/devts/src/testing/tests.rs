//! Tests of the comparison of schemas with a lock file.

use super::{check, compare};
use crate::api::context::Context;
use crate::api::events::Events;
use crate::api::node::{Answer, Handler, Node};
use crate::error::Result;
use crate::message::event::Event;
use crate::message::fixtures::{EventOf, FixedLength};
use crate::text::file::decode;
use std::collections::BTreeMap;
use std::marker::PhantomData;

/// A node that handles one event.
struct NodeWith<E>(PhantomData<fn(E)>);

impl<E: Event<Reply = ()>> Handler<E> for NodeWith<E> {
    async fn handle(&mut self, _: E, _: &mut Context<Self>) -> Result<Answer<()>> {
        Ok(Answer::Now(()))
    }
}

impl<E: Event<Reply = ()>> Node for NodeWith<E> {
    fn kind() -> &'static str {
        "test"
    }
    fn events(on: &mut Events<Self>) {
        on.event::<E>();
    }
}

type Old = NodeWith<EventOf<u32>>;
type New = NodeWith<EventOf<String>>;

#[test]
fn schema_change_without_new_version_fails() {
    let locked =
        compare::<Old>("", true).expect("an empty file has no conflicts").expect("an entry is added");
    assert!(locked.lines().any(|line| line.starts_with("payload 1 ")), "{locked}");
    assert_eq!(compare::<Old>(&locked, true), Ok(None));
    let changed = compare::<New>(&locked, true).expect_err("the field type has changed");
    assert!(
        changed.contains("version 1 of event `payload`") && changed.contains("from(1 = Old)"),
        "{changed}"
    );
    assert!(changed.contains("(`u32 -> ()`, now `str -> ()`)"), "{changed}");
    assert!(compare::<New>("payload one", true).is_err_and(|why| why.contains("payload one")));
}

#[derive(serde::Serialize, serde::Deserialize)]
struct SecondPayload(String);

impl Event for SecondPayload {
    const NAME: &'static str = "payload";
    const VERSION: u16 = 2;
    type Reply = ();
}

#[test]
fn new_version_must_accept_the_previous_one() {
    let [first, second] = [compare::<Old>("", true), compare::<NodeWith<SecondPayload>>("", true)]
        .map(|locked| locked.expect("an empty file has no conflicts").expect("an entry is added"));
    let dropped = compare::<NodeWith<SecondPayload>>(&first, true).expect_err("version 1 is not accepted");
    assert!(dropped.contains("add `from(1 = Old)` to version 2"), "{dropped}");
    assert_eq!(compare::<NodeWith<SecondPayload>>(&(first + &second), true), Ok(None));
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
            ["(state:counter) 1 ", "(state:named_node) 1 ", "payload 1 "]
                .iter()
                .all(|line| locked.contains(line)),
            "{locked}"
        );
    }
}

/// Builds before 0.1.0 wrote `(state)` without the kind.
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
    assert!(changed.contains("version = 2"), "{changed}");
    assert_eq!(
        compare::<Counter<u32>>("", false),
        Ok(None),
        "files from builds before 0.1.0 have no state entry"
    );
}

type ById = NodeWith<EventOf<BTreeMap<FixedLength<27>, u32>>>;
type SignedById = NodeWith<EventOf<BTreeMap<FixedLength<27>, i64>>>;

/// Builds before 0.1.0 computed a different fingerprint for these types. It is accepted, and upgraded.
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
    type State<T> = Counter<BTreeMap<FixedLength<27>, T>>;
    check::<ById, SignedById>(legacy_entry("payload", "[str] -> ()"));
    check::<State<u32>, State<i64>>(legacy_entry("(state:counter)", "[str]"));
}

/// Formats an entry as builds before 0.1.0 did, with the hash of the schema but not the schema itself.
fn legacy_entry(name: &str, text: &str) -> String {
    format!("{name} 1 {:016x}\n", devts_codec::schema::fnv1a(text.as_bytes()))
}

/// The legacy fingerprint of the map equals the current fingerprint of the list, which must not count as
/// a match.
#[test]
fn legacy_fingerprint_is_not_accepted_for_entry_with_schema() {
    let locked = compare::<NodeWith<EventOf<Vec<String>>>>("", true)
        .expect("an empty file has no conflicts")
        .expect("an entry is added");
    assert!(locked.contains(legacy_entry("payload", "[str] -> ()").trim_end()), "{locked}");
    assert!(compare::<ById>(&locked, true).is_err());
    let with_notes = legacy_entry("payload", "[str] -> ()").replace('\n', " # a note");
    assert_eq!(compare::<ById>(&with_notes, false), Ok(None));
}

#[test]
fn missing_schema_text_alone_does_not_rewrite_lock_file() {
    let payload = legacy_entry("payload", "u32 -> ()");
    let other = legacy_entry("unrelated", "u8 -> ()");
    assert_eq!(compare::<Old>(&payload, true), Ok(None));
    assert!(compare::<New>(&payload, true).is_err());
    let locked = compare::<Old>(&other, true).expect("the schema is unchanged").expect("an entry is added");
    let locked =
        compare::<Named>(&locked, true).expect("the schema is unchanged").expect("an entry is added");
    assert!(locked.ends_with(&(payload.replace('\n', " u32 -> ()\n") + &other)), "{locked}");
}

#[derive(serde::Serialize, serde::Deserialize)]
#[serde(from = "String")]
struct Code(String);

impl From<String> for Code {
    fn from(text: String) -> Code {
        Code(text[..3].into())
    }
}

type PanickingNode = NodeWith<EventOf<Code>>;

#[test]
fn type_that_panics_on_sample_string_fails() {
    assert!(compare::<PanickingNode>("", true).is_err_and(|why| why.contains("has panicked")));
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
    use super::{EventOf, FixedLength, NodeWith, compare, legacy_entry};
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

    type Before = NodeWith<EventOf<One, true>>;
    type Compatible = NodeWith<EventOf<MayHaveMore, true>>;
    type Changed = NodeWith<EventOf<NeedsMore, true>>;
    type InPostcard = NodeWith<EventOf<One>>;

    #[test]
    fn optional_fields_need_no_new_version() {
        let locked =
            compare::<Before>("", true).expect("an empty file has no conflicts").expect("an entry is added");
        assert_eq!(compare::<Compatible>(&locked, true), Ok(None));
        assert!(compare::<Changed>(&locked, true).is_err(), "old senders omit the required field `b`");
        assert!(compare::<InPostcard>(&locked, true).is_err(), "the codec is part of the definition");
    }

    #[derive(Serialize, Deserialize)]
    struct ById {
        id: FixedLength<16>,
    }
    #[derive(Serialize, Deserialize)]
    struct AlsoBy {
        id: FixedLength<16>,
        by: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct AlsoAt {
        id: FixedLength<16>,
        by: u8,
        at: u8,
    }

    type NodeById = NodeWith<EventOf<ById, true>>;
    type NodeAlsoBy = NodeWith<EventOf<AlsoBy, true>>;
    type NodeAlsoAt = NodeWith<EventOf<AlsoAt, true>>;

    /// In builds before 0.1.0, the fingerprint covered the fields only up to the id.
    #[test]
    fn required_fields_after_id_field_are_compared() {
        let lock = |earlier: &str| compare::<NodeAlsoBy>(earlier, true).expect("the schema is unchanged");
        let locked = lock("").expect("an entry is added");
        assert_eq!(compare::<NodeAlsoBy>(&locked, false), Ok(None));
        assert!(
            compare::<NodeById>(&locked, false).is_err() && compare::<NodeAlsoAt>(&locked, false).is_err()
        );
        let only_id = compare::<NodeById>("", true)
            .expect("an empty file has no conflicts")
            .expect("an entry is added");
        assert!(compare::<NodeAlsoBy>(&only_id, false).is_err());
        let earlier = legacy_entry("payload", "named {id:str} -> ()");
        assert_eq!(compare::<NodeAlsoBy>(&earlier, false), Ok(None));
        assert_eq!(lock(&earlier), Some(locked));
        let with_text = format!("{} named {{id:str}} -> ()", earlier.trim_end());
        assert!(compare::<NodeAlsoBy>(&with_text, false).is_err());
    }

    #[derive(Serialize, Deserialize)]
    struct Order<T> {
        order: T,
    }

    type OrderById = NodeWith<EventOf<Order<FixedLength<27>>, true>>;
    type OrderByText = NodeWith<EventOf<Order<String>, true>>;
    type OrderByCount = NodeWith<EventOf<Order<u32>, true>>;

    #[test]
    fn a_field_that_accepts_more_values_needs_no_new_version() {
        let locked = compare::<OrderById>("", true)
            .expect("an empty file has no conflicts")
            .expect("an entry is added");
        assert_eq!(compare::<OrderByText>(&locked, false), Ok(None));
        assert!(compare::<OrderByCount>(&locked, false).is_err());
    }
}

/// A counter whose state has version 2, and is a `u64`. It accepts `Old` as version 1 if `FROM` is set.
struct Widened<Old, const FROM: bool>(Old);

impl<Old: serde::de::DeserializeOwned + Into<u64> + Send + 'static, const FROM: bool> Node
    for Widened<Old, FROM>
{
    fn kind() -> &'static str {
        "counter"
    }
    fn events(on: &mut Events<Self>) {
        on.restore(|_, _: u64| Ok(()));
        on.state_version(2);
        if FROM {
            on.state_from::<Old, u64>(1, Into::into);
        }
    }
}

#[test]
fn every_version_of_a_state_is_locked() {
    let first = compare::<Counter<u8>>("", true).unwrap().unwrap();
    assert!(compare::<Counter<u64>>(&first, true).unwrap_err().contains("version = 2, from(1 = Old)"));
    assert!(compare::<Widened<u8, false>>(&first, true).unwrap_err().contains("no longer accepted"));
    assert!(compare::<Widened<u16, true>>(&first, true).unwrap_err().contains("unchanged type of version 1"));
    let second = compare::<Widened<u8, true>>(&first, false).unwrap().unwrap();
    assert!(second.contains("(state:counter) 1 ") && second.contains("(state:counter) 2 "), "{second}");
    assert_eq!(compare::<Widened<u8, true>>(&second, true), Ok(None));
}
