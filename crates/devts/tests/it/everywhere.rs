//! Tests `Emit::everywhere` and `Context::emit_everywhere`, which wait until an event has been applied.

use crate::common::gate::gate;
use crate::common::{ArcRuntime, Page, until};
use devts::errors::{EverywhereError, UnconfirmedReason as Reason};
use devts::settings::OnPanic;
use devts::{Builder, Cluster, Config, Context, Error, Event, Node, NodeHandle, NodeId, Result};
use devts_fixtures::SECOND;
use futures_util::future::{join, join_all, join3, try_join_all};
use serde::{Deserialize, Serialize};
use std::time::Duration;

in_virtual_time!(
    event_is_applied_on_every_member_when_the_wait_completes,
    #[ignore = "slow"]
    twenty_members_confirm,
    concurrent_waits_share_their_requests,
    timeout_names_only_the_slow_member,
    other_kinds_names_and_guests_are_not_waited_for,
    member_that_leaves_is_no_longer_waited_for,
    wait_fails_when_its_node_stops,
    panic_fails_only_its_own_event,
    failed_handler_of_a_node_type_does_not_confirm,
    failed_or_undecodable_event_does_not_confirm,
    member_without_a_handler_does_not_confirm,
    snapshot_confirms_an_event_and_a_gap_does_not,
    member_that_joins_during_the_wait_does_not_block_it,
    waiting_in_a_turn_fails_instead_of_deadlocking,
    handlers_of_two_nodes_can_wait_for_each_other_in_the_background,
);

#[derive(Serialize, Deserialize, Event)]
#[event("sum.change")]
enum Change {
    Add(u64),
    Fail,
    Panic,
}

#[derive(Default)]
struct Sum(u64);

#[devts::node("sum")]
impl Node for Sum {
    #[on]
    fn change(&mut self, change: Change) -> Result {
        match change {
            Change::Add(number) => self.0 += number,
            Change::Fail => return Err(Error::msg("refused")),
            Change::Panic => panic!("an expected panic"),
        }
        Ok(())
    }

    #[on]
    fn page(&mut self, _: Page) {}

    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.0
    }

    #[restore]
    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

/// Of the same kind as `Sum`, but it can only report a gap.
struct Stateless;

#[devts::node("sum")]
impl Node for Stateless {
    #[on]
    fn change(&mut self, _: Change) {}

    #[on]
    fn page(&mut self, _: Page) {}
}

/// Uses small buffers, so that a blocked node soon misses events.
fn configured<N: Node>(runtime: &ArcRuntime, builder: Builder<N>) -> Builder<N> {
    let mut config = Config::local();
    config.engine.history = 1 << 20;
    config.engine.receive_window = 128 << 10;
    config.engine.slow_after = SECOND / 10;
    builder.runtime(runtime.clone()).config(config).on_panic(OnPanic::Continue)
}

async fn add<N: Node>(runtime: &ArcRuntime, first: &Cluster, builder: Builder<N>) -> NodeHandle<N> {
    let node = configured(runtime, builder).must_join().await.unwrap();
    until(runtime, async || first.view().member(node.id()).is_some_and(|member| member.ready)).await;
    node
}

async fn sums<const N: usize>(runtime: &ArcRuntime) -> [NodeHandle<Sum>; N] {
    let mut nodes = vec![configured(runtime, devts::join((), Sum::default())).await.unwrap()];
    while nodes.len() < N {
        nodes.push(add(runtime, &nodes[0], devts::join(nodes[0].address(), Sum::default())).await);
    }
    nodes.try_into().unwrap()
}

async fn sum(node: &NodeHandle<Sum>) -> u64 {
    node.with(|sum, _| sum.0).await.unwrap()
}

fn unconfirmed<E>(result: std::result::Result<(), EverywhereError<E>>) -> Vec<(NodeId, Reason)> {
    match result {
        Ok(()) => Vec::new(),
        Err(EverywhereError::Unconfirmed(error)) => error.members().to_vec(),
        Err(error) => panic!("{error}"),
    }
}

async fn block<N: Node>(node: &NodeHandle<N>, time: Duration) {
    node.call(move |_, cx| Box::pin(cx.sleep(time))).await.unwrap();
}

async fn check_confirms<const N: usize>(runtime: &ArcRuntime) {
    let nodes = sums::<N>(runtime).await;
    for expected in 1..=3 {
        let emit = nodes[0].emit(Change::Add(1)).include_self().everywhere().timeout(Duration::MAX);
        let read = async {
            emit.await.unwrap();
            join_all(nodes.iter().map(sum)).await
        };
        assert_eq!(join(block(&nodes[N - 1], SECOND), read).await.1, [expected; N]);
    }
}

async fn event_is_applied_on_every_member_when_the_wait_completes(runtime: ArcRuntime) {
    check_confirms::<1>(&runtime).await;
    check_confirms::<3>(&runtime).await;
    check_confirms::<5>(&runtime).await;
}

async fn twenty_members_confirm(runtime: ArcRuntime) {
    check_confirms::<20>(&runtime).await;
}

async fn concurrent_waits_share_their_requests(runtime: ArcRuntime) {
    let [first, second] = sums(&runtime).await;
    try_join_all((0..300).map(|_| first.emit(Change::Add(1)).everywhere())).await.unwrap();
    assert_eq!(sum(&second).await, 300);
    assert_eq!(first.stats().await.unwrap().counted.engine.calls_sent, 2);
    assert_eq!(second.counted().unknown, 0);
}

async fn timeout_names_only_the_slow_member(runtime: ArcRuntime) {
    let [first, _second, slow] = sums(&runtime).await;
    let waits =
        join_all((0..3).map(|_| first.emit(Change::Add(1)).include_self().everywhere().timeout(SECOND)));
    for result in join(block(&slow, 2 * SECOND), waits).await.1 {
        assert_eq!(unconfirmed(result), [(slow.id(), Reason::Timeout)]);
    }
    until(&runtime, async || sum(&slow).await == 3).await;
}

async fn other_kinds_names_and_guests_are_not_waited_for(runtime: ArcRuntime) {
    let [first, _second] = sums(&runtime).await;
    let named = add(&runtime, &first, devts::join(first.address(), Sum::default()).name("other")).await;
    let guest = configured(&runtime, devts::join(first.address(), Stateless)).guest().await.unwrap();
    let wait = first.emit(Change::Add(1)).everywhere().timeout(SECOND);
    join3(block(&named, 2 * SECOND), block(&guest, 2 * SECOND), wait).await.2.unwrap();
    assert!(matches!(guest.emit(Change::Add(1)).everywhere().await, Err(EverywhereError::Guest(_))));
    let confirmation = guest.with(|_, cx| cx.emit_everywhere(Change::Add(1))).await.unwrap().unwrap();
    assert_eq!(confirmation.await.unwrap_err().members(), [(guest.id(), Reason::Guest)]);
}

async fn member_that_leaves_is_no_longer_waited_for(runtime: ArcRuntime) {
    let [first, leaver] = sums(&runtime).await;
    let waits = async {
        while first.view().len() == 2 {
            first.emit(Change::Add(1)).everywhere().await.unwrap();
        }
    };
    join(leaver.stop(), waits).await.0.unwrap();
}

async fn wait_fails_when_its_node_stops(runtime: ArcRuntime) {
    let [first, slow] = sums(&runtime).await;
    let waits = join_all((0..3).map(|_| first.emit(Change::Add(1)).everywhere().timeout(Duration::MAX)));
    let stop = async {
        runtime.sleep(SECOND).await;
        first.stop().await
    };
    for result in join3(block(&slow, 45 * SECOND), waits, stop).await.1 {
        assert_eq!(unconfirmed(result), [(slow.id(), Reason::Stopped)]);
    }
}

/// Emits `bad` between good events of the same round, and checks that only it fails, and on `member`.
async fn check_fails_alone(emitter: &Cluster, member: NodeId, bad: Change) {
    let events = [Change::Add(1), Change::Add(1), bad, Change::Add(1)];
    let results = join_all(events.map(|event| emitter.emit(event).everywhere())).await;
    let results: Vec<_> = results.into_iter().map(unconfirmed).collect();
    assert_eq!(results, [vec![], vec![], vec![(member, Reason::Failed)], vec![]]);
}

async fn panic_fails_only_its_own_event(runtime: ArcRuntime) {
    let [first, second] = sums(&runtime).await;
    check_fails_alone(&first, second.id(), Change::Panic).await;
    let failed = unconfirmed(first.emit(Change::Panic).include_self().everywhere().await);
    assert!(failed.contains(&(first.id(), Reason::Failed)) && failed.len() == 2, "{failed:?}");
}

async fn failed_handler_of_a_node_type_does_not_confirm(runtime: ArcRuntime) {
    let [first, second] = sums(&runtime).await;
    check_fails_alone(&first, second.id(), Change::Fail).await;
}

#[derive(Serialize, Deserialize, Event)]
#[event("sum.note", codec = "cbor")]
struct Note<T: Serialize + serde::de::DeserializeOwned + Send + 'static> {
    #[serde(bound = "")]
    value: T,
}

struct Picky;

#[devts::node("sum")]
impl Node for Picky {
    #[on]
    fn note(&mut self, _: Note<u8>) {}

    #[on]
    fn change(&mut self, change: Change) -> Result {
        match change {
            Change::Add(_) => Ok(()),
            _ => Err(Error::msg("refused")),
        }
    }
}

async fn failed_or_undecodable_event_does_not_confirm(runtime: ArcRuntime) {
    let [first] = sums(&runtime).await;
    let picky = add(&runtime, &first, devts::join(first.address(), Picky)).await;
    check_fails_alone(&first, picky.id(), Change::Fail).await;
    let note = |value: u32| devts::codecs::Named::<_, ()>::new("sum.note", Note { value }).unwrap();
    first.emit(note(1)).everywhere().await.unwrap();
    assert_eq!(unconfirmed(first.emit(note(1000)).everywhere().await), [(picky.id(), Reason::Failed)]);
}

struct Deaf;

#[devts::node("sum")]
impl Node for Deaf {}

async fn member_without_a_handler_does_not_confirm(runtime: ArcRuntime) {
    let [first] = sums(&runtime).await;
    let deaf = add(&runtime, &first, devts::join(first.address(), Deaf)).await;
    assert_eq!(unconfirmed(first.emit(Change::Add(1)).everywhere().await), [(deaf.id(), Reason::NoHandler)]);
}

async fn snapshot_confirms_an_event_and_a_gap_does_not(runtime: ArcRuntime) {
    let [first, restoring] = sums(&runtime).await;
    let stateless = add(&runtime, &first, devts::join(first.address(), Stateless)).await;
    let (release_restoring, restoring_gate) = gate();
    let (release_stateless, stateless_gate) = gate();
    let blocked = join(
        restoring.call(move |_, _| Box::pin(restoring_gate)),
        stateless.call(move |_, _| Box::pin(stateless_gate)),
    );
    let flood = async || {
        for number in 0..800 {
            first.emit(Page::new(number)).await.unwrap();
        }
        until(&runtime, async || first.stats().await.unwrap().queue("batch").unwrap().held == 0).await;
    };
    let emitting = async {
        flood().await;
        let bury = async {
            flood().await;
            release_restoring();
            release_stateless();
        };
        join(first.emit(Change::Add(7)).include_self().everywhere().timeout(30 * SECOND), bury).await.0
    };
    assert_eq!(unconfirmed(join(blocked, emitting).await.1), [(stateless.id(), Reason::Gap)]);
    assert_eq!(sum(&restoring).await, 7);
}

async fn member_that_joins_during_the_wait_does_not_block_it(runtime: ArcRuntime) {
    let [first, slow] = sums(&runtime).await;
    let joiners = async {
        runtime.sleep(SECOND / 10).await;
        let stateless = add(&runtime, &first, devts::join(first.address(), Stateless)).await;
        (stateless, add(&runtime, &first, devts::join(first.address(), Sum::default())).await)
    };
    let wait = first.emit(Change::Add(1)).include_self().everywhere().timeout(40 * SECOND);
    let ((), result, (_stateless, joiner)) = join3(block(&slow, 20 * SECOND), wait, joiners).await;
    result.unwrap();
    assert_eq!(sum(&joiner).await, 1);
}

async fn waiting_in_a_turn_fails_instead_of_deadlocking(runtime: ArcRuntime) {
    let [first, second] = sums(&runtime).await;
    let turn = first.call(|_, cx| {
        Box::pin(async move {
            let refused = cx.handle().emit(Change::Add(10)).everywhere().await;
            assert!(matches!(refused, Err(EverywhereError::InTurn(_))));
            cx.emit_everywhere(Change::Add(1)).unwrap().await
        })
    });
    assert_eq!(turn.await.unwrap().unwrap_err().members(), [(first.id(), Reason::InTurn)]);
    first.emit(Change::Add(0)).everywhere().await.unwrap();
    assert_eq!(sum(&second).await, 1);
}

async fn handlers_of_two_nodes_can_wait_for_each_other_in_the_background(runtime: ArcRuntime) {
    let nodes = sums::<2>(&runtime).await;
    let turn = |_: &mut Sum, cx: &mut Context<Sum>| {
        let confirmation = cx.emit_everywhere(Change::Add(1)).unwrap();
        cx.then(confirmation, |sum, _, confirmed| sum.0 += confirmed.map_or(0, |()| 100));
    };
    try_join_all(nodes.iter().map(|node| node.with(turn))).await.unwrap();
    for node in &nodes {
        until(&runtime, async || sum(node).await == 101).await;
        assert_eq!(node.stats().await.unwrap().counted.engine.deadlocks, 0);
    }
}
