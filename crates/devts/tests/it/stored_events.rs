//! Tests replaying logged events with a binary whose event schemas differ from those of the binary that wrote
//! them.

use crate::bad_data::{Other, book, directory, files, ledger, lines, path};
use crate::common::bookkeeping::Booked;
use crate::common::{ArcRuntime, Uuid};
use devts::{Event, Node};
use devts_fixtures::error_chain;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::future::IntoFuture;
use std::path::{Path, PathBuf};
use std::time::Duration;

in_virtual_time!(
    replay_fails_if_the_event_schema_changed_without_a_version_bump,
    replay_fails_if_the_new_binary_does_not_accept_the_logged_version,
    logged_event_without_a_handler_is_kept_for_the_binary_that_has_one,
    replay_skips_events_that_the_node_could_never_read,
    replay_fails_if_the_new_binary_cannot_decode_a_logged_event,
    replay_skips_events_that_the_same_binary_already_failed_to_decode,
    rollback_keeps_a_logged_event_with_an_unknown_enum_variant,
    replay_skips_events_that_the_node_emitted_but_does_not_handle,
    replay_error_names_the_handler_that_panicked,
);

/// Ledger versions with changed events: a new schema under the same version, a new version only, and a new
/// version that also accepts version 1.
mod later {
    use super::{BTreeSet, Deserialize, Event, Node, Serialize};
    use crate::common::Uuid;
    use crate::common::bookkeeping::Booked;

    #[derive(Serialize, Deserialize, Event)]
    #[event("ledger.booked")]
    pub(super) struct Same(pub(super) u64, pub(super) String);

    #[derive(Serialize, Deserialize, Event)]
    #[event("ledger.booked", version = 2)]
    struct Alone(u64, String);

    #[derive(Serialize, Deserialize, Event)]
    #[event("ledger.booked", version = 2, from(1 = Booked))]
    struct Both(u64, String);

    impl From<Booked> for Both {
        fn from(Booked(line): Booked) -> Both {
            Both(line, String::new())
        }
    }

    #[derive(Serialize, Deserialize, Event)]
    #[event("ledger.noted", codec = "cbor")]
    pub(super) struct Noted {
        pub(super) id: Uuid,
        pub(super) line: u64,
    }

    #[derive(Serialize, Deserialize, Event)]
    #[event("ledger.noted", codec = "cbor")]
    struct Signed {
        id: Uuid,
        line: u64,
        by: String,
    }

    #[derive(Serialize, Deserialize, Event)]
    #[event("ledger.noted", codec = "cbor")]
    pub(super) struct Marked<M: Send + 'static> {
        pub(super) line: u64,
        pub(super) mark: Option<M>,
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Earlier {
        Paid,
    }

    #[derive(Serialize, Deserialize)]
    pub(super) enum Later {
        Paid,
        Returned,
    }

    type MarkedEarlier = Marked<Earlier>;
    type MarkedLater = Marked<Later>;

    macro_rules! ledgers {
        ($($ledger:ident $event:ident $line:tt)*) => {$(
            #[derive(Default)]
            pub(super) struct $ledger(pub(super) BTreeSet<u64>);

            #[devts::node("ledger")]
            impl Node for $ledger {
                #[on]
                fn booked(&mut self, booked: $event) {
                    self.0.insert(booked.$line);
                }
                #[snapshot]
                fn snapshot(&self) -> BTreeSet<u64> {
                    self.0.clone()
                }
                #[restore]
                fn restore(&mut self, lines: BTreeSet<u64>) {
                    self.0 = lines;
                }
            }
        )*};
    }

    ledgers! { TakesOther Same 0 TakesSecond Alone 0 TakesBoth Both 0 TakesNoted Noted line TakesSigned Signed line }
    ledgers! { TakesEarlier MarkedEarlier line TakesLater MarkedLater line }
}

async fn replay_fails_if_the_event_schema_changed_without_a_version_bump(runtime: ArcRuntime) {
    let path = path();
    let node = ledger(&runtime, &[], &path).await.unwrap();
    book(&node, 0..5).await;
    let killed = directory(&runtime, &files(&runtime, &path));
    node.stop().await.unwrap();

    let later = |path| devts::join((), later::TakesOther::default()).runtime(runtime.clone()).data(path);
    let Err(error) = later(&killed).await else { panic!("the node started without the logged lines") };
    let text = error_chain(error);
    assert!(text.contains("`ledger.booked`") && text.contains("version"), "{text}");
    // After a graceful stop, the checkpoint covers all events, so there is nothing to replay.
    let node = later(&path).await.unwrap();
    assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), (0..5).collect());
    node.stop().await.unwrap();
}

async fn replay_fails_if_the_new_binary_does_not_accept_the_logged_version(runtime: ArcRuntime) {
    let path = path();
    let node = ledger(&runtime, &[], &path).await.unwrap();
    book(&node, 0..5).await;
    let killed = directory(&runtime, &files(&runtime, &path));
    node.stop().await.unwrap();
    for _ in 0..2 {
        let second = devts::join((), later::TakesSecond::default()).runtime(runtime.clone()).data(&killed);
        let Err(error) = second.await else { panic!("the node started without the logged lines") };
        let text = error_chain(error);
        let words = ["`ledger.booked` of version 1", "only version 2", "from(1 = Old)"];
        assert!(words.iter().all(|word| text.contains(word)), "{text}");
    }
    let both = devts::join((), later::TakesBoth::default()).runtime(runtime.clone()).data(&killed);
    let both = both.await.unwrap();
    assert_eq!(both.with(|ledger, _| ledger.0.clone()).await.unwrap(), (0..5).collect());
    both.stop().await.unwrap();
}

/// This happens after a rollback, or after an upgrade that renames an event.
async fn logged_event_without_a_handler_is_kept_for_the_binary_that_has_one(runtime: ArcRuntime) {
    let path = path();
    let node = ledger(&runtime, &[], &path).await.unwrap();
    book(&node, 0..5).await;
    let killed = directory(&runtime, &files(&runtime, &path));
    node.stop().await.unwrap();
    for _ in 0..2 {
        let other = devts::join((), later::TakesNoted::default()).runtime(runtime.clone()).data(&killed);
        other.await.unwrap().stop().await.unwrap();
    }
    let node = ledger(&runtime, &[], &killed).await.unwrap();
    assert_eq!(lines(&node).await, (0..5).collect());
    node.stop().await.unwrap();
    // The checkpoint now contains the lines, so the events no longer need to be replayed.
    let other = devts::join((), later::TakesNoted::default()).runtime(runtime.clone()).data(&killed);
    let other = other.await.unwrap();
    assert_eq!(other.with(|ledger, _| ledger.0.clone()).await.unwrap(), (0..5).collect());
    other.stop().await.unwrap();
}

async fn replay_skips_events_that_the_node_could_never_read(runtime: ArcRuntime) {
    let path = path();
    let other = devts::join((), later::TakesOther::default()).runtime(runtime.clone()).await.unwrap();
    let node = ledger(&runtime, &[other.address()], &path).await.unwrap();
    other.emit(later::Same(7, "a text".into())).await.unwrap();
    other.emit(by_id(7)).await.unwrap();
    book(&node, 0..5).await;
    runtime.sleep(Duration::from_secs(1)).await;
    let killed = directory(&runtime, &files(&runtime, &path));
    for node in [node.stop().await, other.stop().await] {
        node.unwrap();
    }
    let node = ledger(&runtime, &[], &killed).await.unwrap();
    assert_eq!(lines(&node).await, (0..5).collect());
    node.stop().await.unwrap();
}

/// Lets a node handle three events from a peer, and returns a copy of its data directory as a crash would
/// leave it.
async fn crash_after_events<N: Node, E: Event>(
    runtime: &ArcRuntime,
    node: N,
    event: impl Fn(u64) -> E,
) -> PathBuf {
    let path = path();
    let other = devts::join((), Other).runtime(runtime.clone()).await.unwrap();
    let node = devts::join(other.address(), node).runtime(runtime.clone()).must_join().data(&path);
    let node = node.await.unwrap();
    runtime.sleep(Duration::from_secs(5)).await;
    for line in 0..3 {
        other.emit(event(line)).await.unwrap();
    }
    runtime.sleep(Duration::from_secs(1)).await;
    let killed = directory(runtime, &files(runtime, &path));
    node.stop().await.unwrap();
    other.stop().await.unwrap();
    killed
}

fn by_id(line: u64) -> later::Noted {
    later::Noted { id: Uuid([1; 16]), line }
}

async fn replay_fails_if_the_new_binary_cannot_decode_a_logged_event(runtime: ArcRuntime) {
    let killed = crash_after_events(&runtime, later::TakesNoted::default(), by_id).await;
    for _ in 0..2 {
        let later = devts::join((), later::TakesSigned::default()).runtime(runtime.clone()).data(&killed);
        let Err(error) = later.await else { panic!("the node started without the logged lines") };
        let text = error_chain(error);
        let words = ["`ledger.noted` of version 1", "missing field `by`", "#[serde(default)]"];
        assert!(words.iter().all(|word| text.contains(word)), "{text}");
    }
    let node = devts::join((), later::TakesNoted::default()).runtime(runtime.clone()).data(&killed);
    let node = node.await.unwrap();
    assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), (0..3).collect());
    node.stop().await.unwrap();
}

async fn replay_skips_events_that_the_same_binary_already_failed_to_decode(runtime: ArcRuntime) {
    let killed = crash_after_events(&runtime, later::TakesSigned::default(), by_id).await;
    let node = devts::join((), later::TakesSigned::default()).runtime(runtime.clone()).data(&killed);
    let node = node.await.unwrap();
    assert_eq!(node.with(|ledger, _| ledger.0.len()).await.unwrap(), 0);
    node.stop().await.unwrap();
}

/// A rollback after a crash. Both binaries have the same required fields, but the new one has an extra enum
/// variant.
async fn rollback_keeps_a_logged_event_with_an_unknown_enum_variant(runtime: ArcRuntime) {
    let event = |line| {
        let mark = if line == 1 { later::Later::Returned } else { later::Later::Paid };
        later::Marked { line, mark: Some(mark) }
    };
    let killed = crash_after_events(&runtime, later::TakesLater::default(), event).await;
    let earlier = |path: &Path| {
        devts::join((), later::TakesEarlier::default()).runtime(runtime.clone()).data(path).into_future()
    };
    earlier(&killed).await.unwrap().stop().await.unwrap();
    let later = devts::join((), later::TakesLater::default()).runtime(runtime.clone()).data(&killed);
    let later = later.await.unwrap();
    assert_eq!(later.with(|ledger, _| ledger.0.clone()).await.unwrap(), [0, 1, 2].into());
    later.stop().await.unwrap();

    // If the old binary receives such an event live, it rejects the event and continues. Its restarts must
    // skip the event too, however often it crashes.
    let mut killed = crash_after_events(&runtime, later::TakesEarlier::default(), event).await;
    for _ in 0..3 {
        let node = earlier(&killed).await.unwrap();
        killed = directory(&runtime, &files(&runtime, &killed));
        assert_eq!(node.with(|ledger, _| ledger.0.clone()).await.unwrap(), [0, 2].into());
        node.stop().await.unwrap();
    }
}

/// During a rolling upgrade, the new binary emits the old version for the nodes that are not upgraded yet.
async fn replay_skips_events_that_the_node_emitted_but_does_not_handle(runtime: ArcRuntime) {
    let path = path();
    let start = |path: &Path| {
        devts::join((), later::TakesSecond::default()).runtime(runtime.clone()).data(path).into_future()
    };
    let node = start(&path).await.unwrap();
    node.emit(Booked(1)).await.unwrap();
    node.with(|_, _| ()).await.unwrap();
    runtime.sleep(Duration::from_millis(100)).await;
    let killed = directory(&runtime, &files(&runtime, &path));
    node.stop().await.unwrap();
    let node = start(&killed).await.unwrap();
    assert_eq!(node.with(|ledger, _| ledger.0.len()).await.unwrap(), 0);
    node.stop().await.unwrap();
}

struct Panics;

#[devts::node("ledger")]
impl Node for Panics {
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        panic!("there is no line {line}");
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        BTreeSet::new()
    }
    #[restore]
    fn restore(&mut self, _: BTreeSet<u64>) {}
}

async fn replay_error_names_the_handler_that_panicked(runtime: ArcRuntime) {
    let path = path();
    let node = ledger(&runtime, &[], &path).await.unwrap();
    book(&node, 3..5).await;
    let killed = directory(&runtime, &files(&runtime, &path));
    node.stop().await.unwrap();
    let Err(error) = devts::join((), Panics).runtime(runtime.clone()).data(&killed).await else {
        panic!("the join should have failed");
    };
    let text = error_chain(error);
    assert_eq!(
        text,
        "cannot restore the node's state: the handler of the stored event `ledger.booked` panicked: fix it and restart the node"
    );
}
