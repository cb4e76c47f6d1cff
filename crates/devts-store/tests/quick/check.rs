//! Tests which mistakes in a state machine `Check` reports, and which habits it accepts.

#![expect(clippy::disallowed_types, reason = "the state machines of users have such types")]

use devts::Event;
use devts::rt::Runtime;
use devts_fixtures::SECOND;
use devts_fixtures::store::hosts::with_hosts;
use devts_store::{At, Check, Machine, Store, StoreHandle};
use indexmap::IndexMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Applies the commands on a single node, which neither restarts nor compacts its state. Returns the verdict,
/// and the replies.
fn check<M: Machine>(commands: impl IntoIterator<Item = M::Command>) -> (Result<(), String>, Vec<M::Reply>) {
    let check = Check::<M>::default();
    let replies = RefCell::new(Vec::new());
    with_hosts(1, async |_, hosts| {
        let store = Store::on(Runtime::disk(&hosts[0], "store".as_ref())?).machine::<M>().check(&check);
        let store = StoreHandle::from(devts::join((), store).expect(1).runtime(hosts[0].clone()).await?);
        for command in commands {
            let reply = store.apply(command).await?;
            replies.borrow_mut().push(reply);
        }
        Ok(())
    });
    (check.verdict(), replies.into_inner())
}

/// Numbers the writes of a connection, and forgets that number in a restart.
#[derive(Default, Serialize, Deserialize)]
struct Session {
    #[serde(skip)]
    next: u64,
    #[serde(skip)]
    connection: Option<u64>,
    ballast: String,
}

#[derive(Serialize, Deserialize)]
enum Request {
    Connect,
    Write { number: u64 },
    Close,
    Grow(String),
}

impl Machine for Session {
    const NAME: &'static str = "session";
    type Command = Request;
    /// The index of the command, unless it is refused.
    type Reply = Option<u64>;

    fn apply(&mut self, request: Request, at: &mut At) -> Option<u64> {
        match request {
            Request::Connect => {
                self.connection = Some(at.index());
                self.next = 0;
            }
            Request::Write { number } if number != self.next => return None,
            Request::Write { .. } => self.next += 1,
            Request::Close => _ = self.connection.take().expect("the session is connected"),
            Request::Grow(text) => self.ballast += &text,
        }
        Some(at.index())
    }
}

#[test]
fn check_names_the_first_command_that_depends_on_a_skipped_field() {
    let writes = (0..3).map(|number| Request::Write { number });
    let (verdict, replies) = check::<Session>([Request::Connect].into_iter().chain(writes));
    let violation = verdict.unwrap_err();
    let second_write = replies[2].unwrap();
    assert!(violation.contains(&format!("command {second_write} (`Write`)")), "{violation}");
    assert!(violation.contains("#[serde(skip)]") && violation.contains("None"), "{violation}");
}

#[test]
fn check_reports_a_command_that_panics_without_a_skipped_field() {
    let violation = check::<Session>([Request::Connect, Request::Close]).0.unwrap_err();
    assert!(violation.contains("(`Close`)") && violation.contains("the session is connected"), "{violation}");
}

#[test]
fn check_finds_a_skipped_field_of_a_larger_state() {
    let writes = (0..40).map(|number| Request::Write { number });
    let requests = [Request::Grow("x".repeat(200_000)), Request::Connect].into_iter().chain(writes);
    let violation = check::<Session>(requests).0.unwrap_err();
    assert!(violation.contains("(`Write`)"), "{violation}");
}

#[test]
fn check_finds_a_cache_that_is_rebuilt_only_in_part() {
    #[derive(Default, Serialize, Deserialize)]
    struct Names {
        names: Vec<u8>,
        #[serde(skip)]
        index: BTreeSet<u8>,
    }

    #[derive(Serialize, Deserialize)]
    enum Call {
        Insert(u8),
        Count,
    }

    impl Machine for Names {
        const NAME: &'static str = "names";
        type Command = Call;
        type Reply = usize;

        fn apply(&mut self, call: Call, _: &mut At) -> usize {
            match call {
                Call::Insert(name) => {
                    self.names.push(name);
                    self.index.insert(name);
                    return 0;
                }
                Call::Count if self.index.is_empty() => self.index.extend(&self.names),
                Call::Count => {}
            }
            self.index.len()
        }
    }

    let violation = check::<Names>((0..40).flat_map(|name| [Call::Insert(name), Call::Count])).0.unwrap_err();
    assert!(violation.contains("(`Count`)"), "{violation}");
}

#[test]
fn check_finds_a_skipped_field_in_the_command_of_a_timer() {
    #[derive(Default, Serialize, Deserialize)]
    struct Alarm(#[serde(skip)] u8, ());

    impl Machine for Alarm {
        const NAME: &'static str = "alarm";
        type Command = u8;
        type Reply = ();

        fn apply(&mut self, number: u8, at: &mut At) {
            let previous = std::mem::replace(&mut self.0, number);
            at.timers::<Self>().set_after("", 3600 * SECOND, &previous).unwrap();
        }
    }

    let violation = check::<Alarm>([1, 2]).0.unwrap_err();
    assert!(violation.contains("different timers"), "{violation}");
}

#[test]
fn check_accepts_a_cache_that_apply_rebuilds() {
    #[derive(Default, Serialize, Deserialize)]
    struct Scores {
        by_round: BTreeMap<u64, u64>,
        #[serde(skip)]
        total: Option<u64>,
    }

    impl Machine for Scores {
        const NAME: &'static str = "scores";
        type Command = u64;
        type Reply = u64;

        fn apply(&mut self, score: u64, at: &mut At) -> u64 {
            let total = self.total.get_or_insert_with(|| self.by_round.values().sum());
            *total += score;
            self.by_round.insert(at.index(), score);
            *total
        }
    }

    assert_eq!(check::<Scores>([1, 2, 3]), (Ok(()), vec![1, 3, 6]));
}

#[test]
fn check_accepts_hash_maps_in_the_state_the_reply_and_the_events() {
    #[derive(Clone, Debug, Default, Serialize, Deserialize, Event)]
    #[event("index.changed")]
    struct Index(HashMap<String, HashMap<u8, Vec<u8>>>);

    impl Machine for Index {
        const NAME: &'static str = "index";
        type Command = u8;
        type Reply = Index;

        fn apply(&mut self, number: u8, at: &mut At) -> Index {
            let key = format!("}}, \"{}", number % 5);
            self.0.entry(key).or_default().insert(number, vec![number, 0]);
            at.announce("", || self.clone());
            self.clone()
        }
    }

    assert_eq!(check::<Index>(0..30).0, Ok(()));
}

#[test]
fn check_reports_a_list_in_the_order_of_a_hash_set() {
    #[derive(Default, Serialize, Deserialize)]
    struct Guests(Vec<u8>);

    impl Machine for Guests {
        const NAME: &'static str = "guests";
        type Command = u8;
        type Reply = ();

        fn apply(&mut self, count: u8, _: &mut At) {
            self.0.extend(HashSet::<u8>::from_iter(0..count));
        }
    }

    let violation = check::<Guests>([100]).0.unwrap_err();
    assert!(violation.contains("only in the order") && violation.contains("BTreeSet"), "{violation}");
}

/// Imports customers into a map of the type `M`, in the order of a `HashMap`.
#[derive(Default, Serialize, Deserialize)]
struct Waiting<M>(M);

impl<M: Default + Extend<(u8, u8)> + Serialize + DeserializeOwned + Send + 'static> Machine for Waiting<M> {
    const NAME: &'static str = "waiting";
    type Command = Vec<u8>;
    type Reply = u64;

    fn apply(&mut self, customers: Vec<u8>, at: &mut At) -> u64 {
        self.0.extend(customers.into_iter().map(|customer| (customer, 1)).collect::<HashMap<_, _>>());
        at.index()
    }
}

#[test]
fn check_reports_an_index_map_in_the_order_of_a_hash_map() {
    let (verdict, replies) = check::<Waiting<IndexMap<u8, u8>>>([vec![200], (0..100).collect()]);
    let violation = verdict.unwrap_err();
    assert!(
        violation.contains(&format!("after command {}, but only in the order", replies[1])),
        "{violation}"
    );
    assert!(violation.contains("`IndexMap`"), "{violation}");
}

#[test]
fn check_accepts_maps_whose_order_is_irrelevant_or_the_same_everywhere() {
    let imports = || [(0..100).collect(), (100..200).collect()];
    assert_eq!(check::<Waiting<HashMap<u8, u8>>>(imports()).0, Ok(()));
    assert_eq!(check::<Waiting<BTreeMap<u8, u8>>>(imports()).0, Ok(()));
    let one_by_one = (0..40).map(|customer| vec![customer ^ 21]);
    assert_eq!(check::<Waiting<IndexMap<u8, u8>>>(one_by_one).0, Ok(()));
}

/// Its copies share the counter.
#[derive(Clone, Default, Serialize, Deserialize)]
struct SharedCounter(#[serde(with = "shared")] Arc<AtomicU64>);

mod shared {
    use super::{Arc, AtomicU64, Deserialize, Serialize};

    pub(super) fn serialize<S: serde::Serializer>(counter: &AtomicU64, to: S) -> Result<S::Ok, S::Error> {
        counter.serialize(to)
    }

    pub(super) fn deserialize<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Arc<AtomicU64>, D::Error> {
        AtomicU64::deserialize(from).map(Arc::new)
    }
}

impl Machine for SharedCounter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _: &mut At) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    fn cheap_copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

#[test]
fn cheap_copy_that_a_command_changes_is_reported() {
    assert_eq!(check::<SharedCounter>([0, 0]).0, Ok(()));
    let violation = check::<SharedCounter>([0, 1]).0.unwrap_err();
    assert!(violation.starts_with("the result of `cheap_copy` differs"), "{violation}");
}
