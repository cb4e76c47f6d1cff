//! Tests CBOR events whose schemas differ between the nodes of a cluster.

#![allow(clippy::needless_update, reason = "only one of the generated reply types has more fields")]

use crate::common::{ArcRuntime, stop, until};
use devts::codecs::Cbor;
use devts::errors::{JoinError, RequestError};
use devts::handlers::Rejected;
use devts::membership::PeerEvent;
use devts::{Channel, Context, Event, Node, NodeHandle, NodeId};
use futures_util::FutureExt;
use serde::de::IntoDeserializer;
use serde::de::value::Error;
use serde::{Deserialize, Serialize};
use skipping::{Line, Sum};
use std::cell::RefCell;
use std::fmt;
use std::net::IpAddr;

on_every_runtime!(
    cbor_schemas_with_optional_differences_are_compatible,
    a_missing_required_field_is_reported,
    a_newer_version_may_have_another_codec,
    one_version_with_two_codecs_is_reported_as_incompatible,
    cbor_state_is_transferred_between_old_and_new_binaries,
    events_that_do_not_round_trip_are_not_sent,
    only_decodable_values_are_sent,
    values_that_omit_a_required_field_are_not_sent,
    serde_default_can_emit_during_the_round_trip_check,
    cbor_inside_of_postcard_is_readable_or_refused,
    restore_error_names_the_missing_required_field,
);

/// Defines several application versions, each with its own schema for the same event.
macro_rules! app_versions {
    ($($node_type:ident $event:ident, $codec:literal $body:tt $reply:ident $answer:tt)+) => {$(
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Event)]
        #[event("test.order", reply = $reply, codec = $codec)]
        struct $event $body

        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        struct $reply $answer

        #[derive(Default)]
        struct $node_type {
            orders: Vec<$event>,
            reports: Vec<String>,
        }

        #[devts::node("shop")]
        impl Node for $node_type {
            #[on]
            fn order(&mut self, order: $event) -> $reply {
                self.orders.push(order);
                $reply { orders: self.orders.len(), ..$reply::default() }
            }

            async fn rejected(&mut self, rejected: Rejected, _: &mut Context<Self>) {
                self.reports.push(rejected.to_string());
            }

            async fn peer(&mut self, event: PeerEvent, _: &mut Context<Self>) {
                if let PeerEvent::Incompatible(notice) = event {
                    self.reports.push(notice.to_string());
                }
            }
        }
    )+};
}

app_versions! {
    Old OldOrder, "cbor" { what: String, count: u8 } OldReply { orders: usize }
    New NewOrder, "cbor" {
        #[serde(default)] note: Option<String>,
        count: u32,
        what: String,
        #[serde(default)] tags: Vec<(u8, String)>,
    } NewReply { orders: usize, #[serde(default)] late: bool }
    Strict StrictOrder, "cbor" { what: String, count: u8, by: u64 } StrictReply { orders: usize }
    InPostcard PostcardOrder, "postcard" { what: String, count: u8 } PostcardReply { orders: usize }
}

fn old(what: &str) -> OldOrder {
    OldOrder { what: what.into(), count: 1 }
}

fn new(what: &str) -> NewOrder {
    NewOrder { note: Some("soon".into()), count: 1, what: what.into(), tags: vec![(7, "x".into())] }
}

async fn two<A: Node, B: Node>(runtime: &ArcRuntime, one: A, two: B) -> (NodeHandle<A>, NodeHandle<B>) {
    let one = devts::join((), one).runtime(runtime.clone()).await.unwrap();
    let two = devts::join(one.address(), two).runtime(runtime.clone()).must_join().await.unwrap();
    until(runtime, async || one.view().len() == 2).await;
    (one, two)
}

async fn cbor_schemas_with_optional_differences_are_compatible(runtime: ArcRuntime) {
    let (before, now) = two(&runtime, Old::default(), New::default()).await;
    before.emit(old("tea")).await.unwrap();
    now.emit(new("rice")).await.unwrap();
    until(&runtime, async || now.with(|node, _| node.orders.len()).await.unwrap() == 1).await;
    until(&runtime, async || before.with(|node, _| node.orders.len()).await.unwrap() == 1).await;
    assert_eq!(before.request(now.id(), old("salt")).await.unwrap(), OldReply { orders: 2 });
    assert_eq!(now.request(before.id(), new("oil")).await.unwrap(), NewReply { orders: 2, late: false });
    assert_eq!(now.request(now.id(), new("oil")).await.unwrap().orders, 3);
    let (orders, reports) = now.with(|node, _| (node.orders.clone(), node.reports.clone())).await.unwrap();
    let plain = |what: &str| NewOrder { what: what.into(), count: 1, ..NewOrder::default() };
    assert_eq!((orders, reports), (vec![plain("tea"), plain("salt"), new("oil")], vec![]));
    let (orders, reports) = before.with(|node, _| (node.orders.clone(), node.reports.clone())).await.unwrap();
    assert_eq!((orders, reports), (vec![old("rice"), old("oil")], vec![]));
    stop([now]).await;
    stop([before]).await;
}

async fn a_missing_required_field_is_reported(runtime: ArcRuntime) {
    let (before, strict) = two(&runtime, Old::default(), Strict::default()).await;
    before.emit(old("tea")).await.unwrap();
    until(&runtime, async || strict.with(|node, _| node.reports.len()).await.unwrap() == 1).await;
    let reports = strict.with(|node, _| node.reports.clone()).await.unwrap();
    assert!(reports[0].contains("test.order") && reports[0].contains("missing field `by`"), "{reports:?}");
    assert_eq!(strict.counted().undecodable, 1);
    match before.request(strict.id(), old("tea")).await {
        Err(RequestError::Remote { text, .. }) => assert!(text.contains("missing field `by`"), "{text}"),
        other => panic!("{other:?}"),
    }
    // Additional fields are ignored.
    let order = StrictOrder { what: "oil".into(), count: 2, by: 9 };
    assert_eq!(strict.request(before.id(), order).await.unwrap().orders, 1);
    stop([strict]).await;
    stop([before]).await;
}

/// Version 1, which is encoded with postcard.
#[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("test.note", reply = (u8, String))]
struct Note1(u8);

#[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("test.note", version = 2, from(1 = Note1), reply = (u8, String), codec = "cbor")]
struct Note {
    number: u8,
}

impl From<Note1> for Note {
    fn from(Note1(number): Note1) -> Note {
        Note { number }
    }
}

struct Notes(Vec<u8>);

#[devts::node("notes")]
impl Node for Notes {
    #[on]
    fn note(&mut self, Note { number }: Note) -> (u8, String) {
        self.0.push(number);
        (number, format!("{:?}", self.0))
    }
}

/// A reply is encoded with the same codec as its request.
async fn a_newer_version_may_have_another_codec(runtime: ArcRuntime) {
    let app = devts::join((), Notes(Vec::new())).runtime(runtime.clone()).await.unwrap();
    let other =
        devts::join(app.address(), Old::default()).runtime(runtime.clone()).must_join().await.unwrap();
    assert_eq!(other.request(app.id(), Note1(1)).await.unwrap(), (1, "[1]".into()));
    assert_eq!(other.request(app.id(), Note { number: 2 }).await.unwrap(), (2, "[1, 2]".into()));
    assert_eq!(app.request(app.id(), Note1(3)).await.unwrap(), (3, "[1, 2, 3]".into()));
    stop([other]).await;
    stop([app]).await;
}

async fn one_version_with_two_codecs_is_reported_as_incompatible(runtime: ArcRuntime) {
    let (named, positional) = two(&runtime, Old::default(), InPostcard::default()).await;
    named.emit(old("tea")).await.unwrap();
    // Both nodes are notified of the incompatible schema.
    until(&runtime, async || positional.with(|node, _| node.reports.len()).await.unwrap() == 1).await;
    until(&runtime, async || named.with(|node, _| node.reports.len()).await.unwrap() == 1).await;
    let refused = positional.request(named.id(), PostcardOrder::default()).await.unwrap_err();
    assert!(matches!(refused, RequestError::NoHandler { .. }), "{refused}");
    let reports = positional.with(|node, _| (node.reports.clone(), node.orders.len())).await.unwrap();
    assert!(
        reports.0[0].contains("`test.order` version 1 is defined differently here") && reports.1 == 0,
        "{reports:?}"
    );
    stop([positional]).await;
    stop([named]).await;
}

/// Defines several application versions, each with its own schema for the state.
macro_rules! stocks {
    ($($node:ident $stock:ident $body:tt)+) => {$(
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        struct $stock $body

        #[derive(Default)]
        struct $node($stock);

        #[devts::node("stock")]
        impl Node for $node {
            #[snapshot]
            fn snapshot(&self) -> Cbor<$stock> {
                Cbor(self.0.clone())
            }

            #[restore]
            fn restore(&mut self, Cbor(stock): Cbor<$stock>) {
                self.0 = stock;
            }
        }
    )+};
}

stocks! {
    OldShop OldStock { tea: u32, open: bool }
    NewShop NewStock { #[serde(default)] names: Vec<String>, open: bool, tea: u64 }
    LongShop LongStock { tea: u32, open: bool, by: u64 }
}

async fn restore_error_names_the_missing_required_field(runtime: ArcRuntime) {
    let old = devts::join((), OldShop::default()).runtime(runtime.clone()).await.unwrap();
    let long = devts::join(old.address(), LongShop::default()).runtime(runtime.clone()).must_join().await;
    match long {
        Err(JoinError::Restore(error)) => {
            assert!(error.to_string().contains("missing field `by`"), "{error:?}")
        }
        other => panic!("{other:?}"),
    }
    stop([old]).await;
}

async fn cbor_state_is_transferred_between_old_and_new_binaries(runtime: ArcRuntime) {
    let first = OldShop(OldStock { tea: 300, open: true });
    let first = devts::join((), first).runtime(runtime.clone()).await.unwrap();
    let seed = first.address();
    let new = devts::join(seed, NewShop::default()).runtime(runtime.clone()).must_join().await.unwrap();
    let stock = new.with(|shop, _| shop.0.clone()).await.unwrap();
    assert_eq!(stock, NewStock { names: vec![], open: true, tea: 300 });
    new.with(|shop, _| shop.0.names.push("green".into())).await.unwrap();
    let seed = new.address();
    stop([first]).await;
    let last = devts::join(seed, OldShop::default()).runtime(runtime.clone()).must_join().await.unwrap();
    assert_eq!(last.with(|shop, _| shop.0.clone()).await.unwrap(), OldStock { tea: 300, open: true });
    stop([last]).await;
    stop([new]).await;
}

/// Types whose `Serialize` and `Deserialize` disagree.
macro_rules! misread {
    ($($name:literal $codec:literal $item:item)*) => {$(
        #[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
        #[event($name, codec = $codec)]
        $item
    )*};
}

misread! {
    "test.step" "postcard" enum Step { Start, #[serde(skip)] #[allow(dead_code, reason = "decoders do not know this variant")] Pause, Walk, Run }
    "test.note" "postcard" struct Remark { #[serde(default, skip_serializing_if = "Option::is_none")] by: Option<u8>, text: String }
    "test.size" "cbor" struct Size { #[serde(flatten)] area: Area }
    "test.maybe" "cbor" struct Maybe(Option<Option<u8>>);
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Area {
    area: i128,
}

struct Steps(u8);

#[devts::node("steps")]
impl Node for Steps {
    #[on]
    fn step(&mut self, _: Step) {
        self.0 += 1;
    }
}

/// The sender must get an error, because the receivers would otherwise decode a different value.
async fn events_that_do_not_round_trip_are_not_sent(runtime: ArcRuntime) {
    let steps = devts::join((), Steps(0)).runtime(runtime.clone()).await.unwrap();
    let other =
        devts::join(steps.address(), Old::default()).runtime(runtime.clone()).must_join().await.unwrap();
    for node in [&*other, &*steps] {
        let refused = node.emit(Step::Walk).await.unwrap_err();
        let text = refused.to_string();
        assert!(
            ["`Step`", "variant `Walk` is read as `Run`", "codec = \"cbor\""]
                .iter()
                .all(|word| text.contains(word)),
            "{text}"
        );
        assert_eq!(refused.into_event(), Step::Walk);
    }
    let remark = |by| Remark { by, text: "x".into() };
    other.emit(remark(Some(1))).await.unwrap();
    let text = other.send(steps.id(), remark(None)).await.unwrap_err().to_string();
    assert!(["`by`", "`Remark`", "codec = \"cbor\""].iter().all(|word| text.contains(word)), "{text}");
    let text = other.request(steps.id(), Size { area: Area { area: 1 } }).await.unwrap_err().to_string();
    assert!(["`Size`", "i128 is not supported"].iter().all(|word| text.contains(word)), "{text}");
    other.emit(Maybe(Some(Some(1)))).await.unwrap();
    let text = other.emit(Maybe(Some(None))).await.unwrap_err().to_string();
    assert!(text.contains("Some(None)"), "{text}");
    assert_eq!(steps.with(|_, _| ()).await, Ok(()));
    stop([other]).await;
    stop([steps]).await;
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Event)]
#[event("test.seen", reply = Vec<Seen>, codec = "cbor")]
#[serde(tag = "kind")]
enum Seen {
    #[default]
    Nothing,
    Node {
        id: NodeId,
        ip: IpAddr,
    },
    Many {
        times: i128,
    },
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("test.tree")]
struct Tree(Vec<Tree>);

/// Opens a channel that echoes its messages.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("test.watch")]
struct Watch;

#[derive(Debug, Serialize, Deserialize, Event)]
#[event("test.told")]
struct Told(Cbor<Seen>);

#[derive(Default)]
struct Watcher(Vec<Seen>);

#[devts::node("watcher")]
impl Node for Watcher {
    #[on]
    fn seen(&mut self, seen: Seen) -> Vec<Seen> {
        self.0.push(seen);
        self.0.clone()
    }

    #[on]
    fn tree(&mut self, _: Tree) {}

    #[on]
    fn told(&mut self, Told(Cbor(seen)): Told) {
        self.0.push(seen);
    }

    #[on]
    fn watch(&mut self, _: Watch, cx: &mut Context<Self>) -> devts::Result {
        let channel = cx.accept::<Cbor<Seen>, Cbor<Seen>>()?;
        cx.spawn(async move {
            while let Ok(Some(seen)) = channel.recv().await {
                channel.send(seen).await.ok();
            }
        });
        Ok(())
    }

    #[snapshot]
    fn snapshot(&self) -> Cbor<Vec<Seen>> {
        Cbor(self.0.clone())
    }

    #[restore]
    fn restore(&mut self, Cbor(all): Cbor<Vec<Seen>>) {
        self.0 = all;
    }
}

/// The round-trip check covers every value, not only the first of each type. Replies and states are exercised
/// too.
async fn only_decodable_values_are_sent(runtime: ArcRuntime) {
    let (one, other) = two(&runtime, Watcher::default(), Watcher::default()).await;
    let node = Seen::Node { id: one.id(), ip: [10, 0, 0, 7].into() };
    one.emit(Seen::Nothing).await.unwrap();
    one.emit(node.clone()).await.unwrap();
    until(&runtime, async || other.with(|watcher, _| watcher.0.len()).await.unwrap() == 2).await;
    let all = vec![Seen::Nothing, node.clone(), node.clone()];
    assert_eq!(one.request(other.id(), node.clone()).await.unwrap(), all);
    let third = devts::join(other.address(), Watcher::default()).runtime(runtime.clone()).must_join();
    let third = third.await.unwrap();
    assert!(third.with(move |watcher, _| watcher.0.contains(&node)).await.unwrap());

    let text = one.emit(Seen::Many { times: 1 }).await.unwrap_err().to_string();
    assert!(["`Seen`", "i128 is not supported"].iter().all(|word| text.contains(word)), "{text}");
    let nested = |levels| (0..levels).fold(Tree(vec![]), |tree, _| Tree(vec![tree]));
    one.send(other.id(), nested(60)).delivered().await.unwrap();
    let text = one.emit(nested(70)).await.unwrap_err().to_string();
    assert!(text.contains("more than 128 values are nested"), "{text}");
    assert_eq!(other.counted().undecodable, 0);
    stop([one, other, third]).await;
}

/// Structs that skip serializing a field which has no default, or whose default differs from the skipped
/// value.
mod skipping {
    use super::{Deserialize, Event, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
    #[event("test.line", reply = Line, codec = "cbor")]
    pub(super) struct Line {
        pub(super) count: u8,
        #[serde(skip_serializing_if = "String::is_empty")]
        pub(super) note: String,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
    #[event("test.sum", codec = "cbor")]
    pub(super) struct Sum {
        #[serde(default = "ten", skip_serializing_if = "is_zero")]
        pub(super) sum: u8,
    }

    fn ten() -> u8 {
        10
    }

    fn is_zero(sum: &u8) -> bool {
        *sum == 0
    }
}

struct Lines;

#[devts::node("lines")]
impl Node for Lines {
    #[on]
    fn line(&mut self, line: Line) -> Line {
        Line { note: line.note.replace('x', ""), ..line }
    }
}

async fn values_that_omit_a_required_field_are_not_sent(runtime: ArcRuntime) {
    let lines = devts::join((), Lines).runtime(runtime.clone()).await.unwrap();
    let other = devts::join(lines.address(), Old::default()).runtime(runtime.clone()).must_join();
    let other = other.await.unwrap();
    let line = |note: &str| Line { count: 1, note: note.into() };
    assert_eq!(other.request(lines.id(), line("xy")).await.unwrap(), line("y"));
    match other.request(lines.id(), line("x")).await {
        Err(RequestError::Remote { text, .. }) => assert!(text.contains("missing field `note`"), "{text}"),
        other => panic!("{other:?}"),
    }
    let text = other.emit(line("")).await.unwrap_err().to_string();
    assert!(["`Line`", "missing field `note`"].iter().all(|word| text.contains(word)), "{text}");
    other.emit(Sum { sum: 1 }).await.unwrap();
    let text = other.emit(Sum { sum: 0 }).await.unwrap_err().to_string();
    assert!(["`Sum`", "another value"].iter().all(|word| text.contains(word)), "{text}");
    assert_eq!(lines.counted().undecodable, 0);
    stop([other]).await;
    stop([lines]).await;
}

thread_local! {
    /// The node that emits an event whenever a [`Late`] is deserialized without its field.
    static EMITTER: RefCell<Option<NodeHandle<Watcher>>> = const { RefCell::new(None) };
}

#[derive(Debug, Serialize, Deserialize, Event)]
#[event("test.late", codec = "cbor")]
struct Late {
    #[serde(default = "emitted", skip_serializing_if = "Option::is_none")]
    by: Option<u8>,
}

fn emitted() -> Option<u8> {
    let node = EMITTER.with_borrow(Clone::clone)?;
    node.emit(Seen::Nothing).now_or_never().expect("there is capacity").expect("the node is running");
    None
}

/// The round-trip check runs user code such as serde defaults, so it must not hold a lock that `emit` needs.
async fn serde_default_can_emit_during_the_round_trip_check(runtime: ArcRuntime) {
    let (one, other) = two(&runtime, Watcher::default(), Watcher::default()).await;
    EMITTER.set(Some(one.clone()));
    for by in [Some(1), None, None] {
        one.emit(Late { by }).now_or_never().expect("there is capacity").unwrap();
    }
    EMITTER.take();
    until(&runtime, async || !other.with(|watcher, _| watcher.0.is_empty()).await.unwrap()).await;
    stop([one, other]).await;
}

async fn cbor_inside_of_postcard_is_readable_or_refused(runtime: ArcRuntime) {
    let (one, other) = two(&runtime, Watcher::default(), Watcher::default()).await;
    let seen = Seen::Node { id: one.id(), ip: [10, 0, 0, 7].into() };
    let channel: Channel<Cbor<Seen>, Cbor<Seen>> = one.open(other.id(), Watch).await.unwrap();
    channel.send(Cbor(seen.clone())).await.unwrap();
    assert_eq!(channel.recv().await, Ok(Some(Cbor(seen.clone()))));
    one.set_info(&Cbor(seen.clone())).unwrap();
    let info =
        async || other.view().member(one.id()).unwrap().info::<Cbor<Seen>>().is_ok_and(|info| info.0 == seen);
    until(&runtime, info).await;
    one.emit(Told(Cbor(seen.clone()))).await.unwrap();
    until(&runtime, async || other.with(|watcher, _| watcher.0.len()).await.unwrap() == 1).await;
    assert_eq!(other.with(|watcher, _| watcher.0.clone()).await.unwrap(), [seen]);
    let text = one.emit(Told(Cbor(Seen::Many { times: 1 }))).await.unwrap_err().to_string();
    assert!(["`Told`", "i128 is not supported"].iter().all(|word| text.contains(word)), "{text}");
    stop([one, other]).await;
}

/// Displays a value in serde's human-readable form.
struct Readable<T>(T);

impl<T: Serialize> fmt::Display for Readable<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.serialize(f)
    }
}

#[test]
fn node_id_serializes_as_hex_if_human_readable_and_as_integer_otherwise() {
    let id = NodeId::new(42).unwrap();
    assert_eq!(Readable(id).to_string(), "000000000000002a");
    let read = |text: &str| NodeId::deserialize(IntoDeserializer::<Error>::into_deserializer(text));
    assert_eq!(read("000000000000002a"), Ok(id));
    assert!([read("0"), read("n1"), read("")].iter().all(Result::is_err));
    assert_eq!(postcard::to_slice(&id, &mut [0; 9]), Ok(&mut [42][..]));
    assert_eq!((postcard::from_bytes(&[42]), postcard::from_bytes::<NodeId>(&[0]).is_err()), (Ok(id), true));
}
