//! Tests network partitions: the errors that callers get, and how the two sides merge afterwards.

use crate::common::cut::Cable;
use crate::common::gate::gate;
use crate::common::{ArcRuntime, Ledger, Note, Page, ledger, life, until};
use devts::errors::RequestError;
use devts::handlers::Gap;
use devts::sim::{Fault, MachineId, SimCluster};
use devts::{Config, Context, Node, NodeHandle, NodeId};
use devts_fixtures::{Operate, with_world};
use futures_util::future::{Either, join, join_all, select};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

in_virtual_time!(
    missed_events_arrive_after_a_partition_heals,
    #[ignore = "slow"]
    returning_member_gets_the_events_of_many_short_lived_processes,
    states_that_diverged_in_a_partition_are_merged,
    messages_to_self_keep_their_order_during_a_merge,
    closure_can_wait_for_another_emitter_during_a_merge,
    undeliverable_calls_to_failed_members_are_reported,
);

/// Returns a config with fast failure detection, fast redials and a small event history.
fn quick() -> Config {
    let mut config = Config::local();
    config.engine.heartbeat = Duration::from_millis(100);
    config.engine.redial_after = Duration::from_millis(200);
    config.engine.silent_after = Duration::from_millis(400);
    config.engine.redial = (Duration::from_millis(50), Duration::from_millis(200));
    config.engine.history = 1 << 20;
    config
}

/// Waits until each node sees only itself.
async fn separated<N>(runtime: &ArcRuntime, nodes: [&NodeHandle<N>; 2]) {
    for node in nodes {
        until(runtime, async || node.view().len() == 1).await;
    }
}

async fn pair(runtime: &ArcRuntime) -> (NodeHandle<Ledger>, NodeHandle<Ledger>, Cable) {
    let cable = Cable::new(runtime.transport());
    let first = ledger(runtime, ()).config(quick()).await.unwrap();
    let second = ledger(runtime, first.address()).config(quick()).transport(cable.clone()).must_join();
    (first, second.await.unwrap(), cable)
}

async fn missed_events_arrive_after_a_partition_heals(runtime: ArcRuntime) {
    let (first, second, cable) = pair(&runtime).await;
    let a = life(&first);
    let b = life(&second);
    first.emit(Note(0)).await.unwrap();
    second.emit(Note(0)).await.unwrap();
    cable.set_cut(true);
    for number in 1..100 {
        first.emit(Note(number)).await.unwrap();
        second.emit(Note(number)).await.unwrap();
    }
    separated(&runtime, [&first, &second]).await;
    for number in 100..200 {
        first.emit(Note(number)).await.unwrap();
        second.emit(Note(number)).await.unwrap();
    }
    cable.set_cut(false);
    for (node, origin) in [(&first, b), (&second, a)] {
        until(&runtime, async || node.with(move |ledger, _| ledger.of(origin).len()).await.unwrap() == 200)
            .await;
        assert!(node.with(move |ledger, _| ledger.of(origin).iter().copied().eq(0..200)).await.unwrap());
        let peers = node.with(|ledger, _| ledger.peers.clone()).await.unwrap();
        let words = ["Failed", "Rejoined"].map(|word| peers.iter().filter(|peer| *peer == word).count());
        assert!(words[0] >= 1 && words[0] == words[1], "{peers:?}");
        assert!(!peers.contains(&"Left".to_string()));
    }
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

/// Only the most recent origins' events stay in the event history. The rest must come from another member's
/// snapshot.
async fn returning_member_gets_the_events_of_many_short_lived_processes(runtime: ArcRuntime) {
    let (first, second, cable) = pair(&runtime).await;
    cable.set_cut(true);
    separated(&runtime, [&first, &second]).await;
    for number in 0..100 {
        let short = ledger(&runtime, first.address()).config(quick()).must_join().await.unwrap();
        short.emit(Note(number)).await.unwrap();
        short.stop().await.unwrap();
    }
    runtime.sleep(Duration::from_secs(20)).await;
    cable.set_cut(false);
    until(&runtime, async || second.with(|ledger, _| ledger.total()).await.unwrap() == 100).await;
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

/// A grow-only set, which merges by union.
#[derive(Default)]
struct GrowingSet {
    numbers: BTreeSet<u64>,
    /// Local only: not part of the snapshot.
    notes: Vec<u64>,
    merges: usize,
    gaps: usize,
}

#[devts::node("growing-set")]
impl Node for GrowingSet {
    #[on]
    fn page(&mut self, page: Page) {
        self.numbers.insert(page.0);
    }

    #[on]
    fn note(&mut self, Note(number): Note) {
        self.notes.push(number);
    }

    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.numbers.clone()
    }

    #[restore]
    fn restore(&mut self, numbers: BTreeSet<u64>) {
        self.numbers = numbers;
    }

    #[merge]
    fn merge(&mut self, numbers: BTreeSet<u64>) {
        self.numbers.extend(numbers);
        self.merges += 1;
    }

    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {
        self.gaps += 1;
    }
}

/// More pages than the event history holds.
const MANY: u64 = 500;

/// Returns two partitioned nodes that have both overflowed their event histories. The cable is still cut.
async fn diverged(runtime: &ArcRuntime) -> (NodeHandle<GrowingSet>, NodeHandle<GrowingSet>, Cable) {
    let cable = Cable::new(runtime.transport());
    let joining = || devts::join((), GrowingSet::default()).runtime(runtime.clone()).config(quick());
    let first = joining().await.unwrap();
    let second = devts::join(first.address(), GrowingSet::default()).runtime(runtime.clone()).config(quick());
    let second = second.transport(cable.clone()).must_join().await.unwrap();
    cable.set_cut(true);
    separated(runtime, [&first, &second]).await;
    for number in 0..MANY {
        first.emit(Page::new(2 * number)).include_self().await.unwrap();
        second.emit(Page::new(2 * number + 1)).include_self().await.unwrap();
    }
    (first, second, cable)
}

async fn states_that_diverged_in_a_partition_are_merged(runtime: ArcRuntime) {
    let (first, second, cable) = diverged(&runtime).await;
    cable.set_cut(false);
    for node in [&first, &second] {
        let count = async || node.with(|node, _| node.numbers.len()).await.unwrap();
        until(&runtime, async || count().await == 2 * MANY as usize).await;
        let (merges, gaps) = node.with(|node, _| (node.merges, node.gaps)).await.unwrap();
        assert!(merges >= 1 && gaps == 0, "{merges} merges, {gaps} gaps");
    }
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

async fn messages_to_self_keep_their_order_during_a_merge(runtime: ArcRuntime) {
    let (first, second, cable) = diverged(&runtime).await;
    let (release, released) = gate();
    let blocked = second.call(move |_, _| Box::pin(released));
    cable.set_cut(false);
    // These messages are queued behind the gap.
    let messages = async {
        until(&runtime, async || second.counted().engine.events_missed > 0).await;
        second.send(second.id(), Note(1)).await.unwrap();
        second.emit(Note(2)).include_self().await.unwrap();
        let third = second.with(|node, _| node.notes.push(3));
        let last = async {
            second.send(second.id(), Note(4)).await.unwrap();
            release();
        };
        join(third, last).await.0.unwrap();
    };
    join(blocked, messages).await.0.unwrap();
    until(&runtime, async || second.with(|node, _| node.merges > 0).await.unwrap()).await;
    assert_eq!(second.with(|node, _| node.notes.clone()).await.unwrap(), [1, 2, 3, 4]);
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

async fn closure_can_wait_for_another_emitter_during_a_merge(runtime: ArcRuntime) {
    let (first, second, cable) = diverged(&runtime).await;
    let (release, released) = gate();
    let blocked = second.call(move |_, _| Box::pin(released));
    cable.set_cut(false);
    let ((begin, begun), (end, ended)) = (gate(), gate());
    let closure = async {
        until(&runtime, async || second.counted().engine.events_missed > 0).await;
        let waits = second.call(move |_, _| {
            begin();
            Box::pin(ended)
        });
        let caller = async {
            release();
            begun.await;
            second.emit(Page::new(2 * MANY)).include_self().await.unwrap();
            end();
        };
        join(waits, caller).await.0.unwrap();
    };
    let both = Box::pin(join(blocked, closure));
    let late = Box::pin(runtime.sleep(Duration::from_secs(60)));
    assert!(matches!(select(both, late).await, Either::Left(_)), "the closure deadlocked");
    for node in [&first, &second] {
        let count = async || node.with(|node, _| node.numbers.len()).await.unwrap();
        until(&runtime, async || count().await == 2 * MANY as usize + 1).await;
    }
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

async fn undeliverable_calls_to_failed_members_are_reported(runtime: ArcRuntime) {
    let (first, second, cable) = pair(&runtime).await;
    let to = second.id();
    cable.set_cut(true);
    first.send(to, Note(1)).await.unwrap();
    let confirmed = first.send(to, Note(2)).delivered();
    let response = first.request(to, crate::common::Count).timeout(Duration::from_secs(20));
    let (confirmed, response) = futures_util::future::join(confirmed, response).await;
    assert!(matches!(confirmed, Err(devts::errors::SendError::Undeliverable { .. })), "{confirmed:?}");
    assert_eq!(response, Err(RequestError::PeerDown { to }));
    separated(&runtime, [&first, &second]).await;
    until(&runtime, async || {
        let rejected = first.with(|ledger, _| ledger.rejected.clone()).await.unwrap();
        rejected.iter().filter(|text| text.contains("`test.note` cannot be delivered")).count() == 2
    })
    .await;
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

/// A grow-only counter with one total per node, which merges by taking the maximum.
#[derive(Default)]
struct Totals(BTreeMap<NodeId, u64>);

#[devts::node("totals")]
impl Node for Totals {
    #[on]
    fn page(&mut self, _: Page, cx: &mut Context<Self>) {
        self.count(cx.from());
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeMap<NodeId, u64> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, totals: BTreeMap<NodeId, u64>) {
        self.0 = totals;
    }
    #[merge]
    fn merge(&mut self, totals: BTreeMap<NodeId, u64>) {
        for (node, total) in totals {
            let known = self.0.entry(node).or_default();
            *known = total.max(*known);
        }
    }
}

impl Totals {
    fn count(&mut self, node: NodeId) {
        *self.0.entry(node).or_default() += 1;
    }
}

/// Emits two events in one turn: one with `include_self`, and one that the turn applies directly. Returns how
/// many were accepted.
async fn count(node: &NodeHandle<Totals>) -> u64 {
    let turn = node.call(|totals, cx| {
        Box::pin(async move {
            let mut count = u64::from(cx.handle().emit(Page::new(0)).include_self().await.is_ok());
            if cx.emit(Page::new(0)).is_ok() {
                totals.count(cx.id());
                count += 1;
            }
            count
        })
    });
    turn.await.unwrap()
}

#[test]
#[ignore = "slow"]
fn merged_states_count_each_event_once() {
    for seed in crate::common::seeds() {
        with_world(seed, async |world| {
            let cluster = SimCluster::new(world, 3, |place| {
                devts::join(place.seeds(), Totals::default()).config(quick())
            });
            cluster.start_together(0..3, Duration::from_secs(5)).await;
            let nodes = [0, 1, 2].map(|node| cluster.handle(node));
            cluster.apply(&Fault::partition(MachineId(0), MachineId(1))).unwrap();
            cluster.apply(&Fault::partition(MachineId(0), MachineId(2))).unwrap();
            cluster.apply(&Fault::partition(MachineId(1), MachineId(2))).unwrap();
            let counted = nodes.iter().map(async |node| {
                let mut counted = 0;
                for round in 0..1000 {
                    counted += count(node).await;
                    if round == 500 {
                        world.sleep(Duration::from_secs(2)).await;
                        cluster.heal();
                    }
                    world.sleep(Duration::from_millis(world.random() % 10)).await;
                }
                (node.id(), counted)
            });
            let counted: BTreeMap<_, _> = join_all(counted).await.into_iter().collect();
            world.sleep(Duration::from_secs(60)).await;
            for node in &nodes {
                let totals = node.with(|totals, _| totals.0.clone()).await.unwrap();
                assert_eq!(totals, counted, "random seed {seed}");
            }
        });
    }
}
