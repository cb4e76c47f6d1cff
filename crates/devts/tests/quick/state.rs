//! Tests state transfer: joiners restore a snapshot while other nodes emit, and fall back to another donor if
//! one does not respond.

use crate::common::cut::Cable;
use crate::common::{ArcRuntime, Ledger, Note, free_address, ledger, ledgers, life, stop, until};
use devts::errors::{JoinError, TurnError};
use devts::settings::OnPanic;
use devts::sim::{Fault, MachineId};
use devts::{Config, Node, NodeHandle, NodeId};
use devts_sim::World;
use futures_util::future::{AbortHandle, Abortable, join, join_all, join3, join4, pending};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

on_every_runtime!(
    a_joiner_restores_while_others_emit,
    a_snapshot_contains_events_of_members_that_left,
    stateless_members_of_the_same_kind_do_not_prevent_a_join,
    a_restore_that_panics_fails_the_join,
);

in_virtual_time!(
    a_donor_with_a_blocked_handler_is_replaced,
    a_join_that_times_out_names_the_silent_donor,
    a_joiner_does_not_wait_for_a_donor_that_restarted,
    a_turn_can_wait_for_an_emitter_while_a_snapshot_is_requested,
);

async fn a_joiner_restores_while_others_emit(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let over = AtomicBool::new(false);
    let emitting = join_all(nodes.iter().enumerate().map(async |(index, node)| {
        let mut number = 0;
        while !over.load(SeqCst) || number < 100 {
            // The first node also emits to itself, so its state contains its own events.
            match index {
                0 => node.emit(Note(number)).include_self().await.unwrap(),
                _ => node.emit(Note(number)).await.unwrap(),
            }
            number += 1;
            runtime.sleep(Duration::from_micros(200)).await;
        }
        number
    }));
    let joining = async {
        let mut late = Vec::new();
        for seed in [1, 0, 1] {
            let node = ledger(&runtime, nodes[seed].address()).must_join().await.unwrap();
            assert!(node.with(|ledger, _| ledger.restored).await.unwrap());
            late.push(node);
        }
        over.store(true, SeqCst);
        late
    };
    let (counts, late) = join(emitting, joining).await;
    for node in &late {
        for (emitter, count) in nodes.iter().zip(&counts) {
            let origin = life(emitter);
            let count = *count;
            // The second node does not apply its own events, so they are missing from its state and its
            // snapshots.
            let len = async || node.with(move |ledger, _| ledger.of(origin).len() as u64).await.unwrap();
            let last = async || node.with(move |ledger, _| ledger.of(origin).last().copied()).await.unwrap();
            until(&runtime, async || last().await == Some(count - 1)).await;
            let notes = node.with(move |ledger, _| ledger.of(origin)).await.unwrap();
            assert!(notes.is_sorted_by(|a, b| a + 1 == *b), "notes were lost or repeated");
            assert!(emitter.id() == nodes[1].id() || len().await == count);
        }
    }
    stop(late).await;
    stop(nodes).await;
}

async fn a_snapshot_contains_events_of_members_that_left(runtime: ArcRuntime) {
    let mut nodes = ledgers(&runtime, 3).await;
    let released = nodes.remove(1);
    for number in 0..50 {
        released.emit(Note(number)).await.unwrap();
    }
    let origin = life(&released);
    released.stop().await.unwrap();
    let late = ledger(&runtime, nodes[0].address()).must_join().await.unwrap();
    assert_eq!(late.with(move |ledger, _| ledger.of(origin)).await.unwrap(), (0..50).collect::<Vec<_>>());
    stop([late]).await;
    stop(nodes).await;
}

/// Starts a turn that blocks until the returned handle is aborted.
fn block(node: &NodeHandle<Ledger>) -> (AbortHandle, impl Future<Output = Result<(), TurnError>>) {
    let (release, released) = AbortHandle::new_pair();
    let blocked = Abortable::new(pending::<()>(), released);
    let turn = node.call(move |_, _| {
        Box::pin(async move {
            let _ended = blocked.await;
        })
    });
    (release, turn)
}

/// The first donor's driver refuses the request after `donor_timeout`, and the joiner tries the next donor.
async fn a_donor_with_a_blocked_handler_is_replaced(runtime: ArcRuntime) {
    let mut config = Config::local();
    config.donor_timeout = Duration::from_millis(200);
    let first = ledger(&runtime, ()).config(config).await.unwrap();
    let second = ledger(&runtime, first.address()).must_join().await.unwrap();
    let (release, blocked) = block(&first);
    let joining = async {
        // The sponsor is the first donor.
        let late = ledger(&runtime, first.address()).must_join().await.unwrap();
        assert!(late.with(|ledger, _| ledger.restored).await.unwrap());
        release.abort();
        late
    };
    let (blocked, late) = join(blocked, joining).await;
    blocked.unwrap();
    stop([late, second, first]).await;
}

async fn a_join_that_times_out_names_the_silent_donor(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).await.unwrap();
    let (release, blocked) = block(&first);
    let joining = async {
        let late = ledger(&runtime, first.address()).must_join().timeout(Duration::from_millis(500)).await;
        release.abort();
        late.unwrap_err()
    };
    let (blocked, error) = join(blocked, joining).await;
    blocked.unwrap();
    assert!(
        error.is_timeout() && error.to_string().contains(&format!("snapshot of node {}.", first.id())),
        "{error}"
    );
    stop([first]).await;
}

/// Otherwise the two joiners would wait for each other.
async fn a_joiner_does_not_wait_for_a_donor_that_restarted(runtime: ArcRuntime) {
    let id = NodeId::new(7).unwrap();
    let cable = Cable::new(runtime.transport());
    let first = ledger(&runtime, ()).node_id(id).transport(cable.clone()).await.unwrap();
    let (release, blocked) = block(&first);
    let started_at = runtime.now();
    let address = free_address(&runtime).await;
    let joining = ledger(&runtime, first.address()).bind(address).must_join().into_future();
    let again = async {
        until(&runtime, async || first.view().len() == 2).await;
        cable.set_cut(true); // other nodes see a crash
        let again = ledger(&runtime, address).node_id(id).must_join().await.unwrap();
        release.abort();
        again
    };
    let (_, joined, again) = join3(blocked, joining, again).await;
    assert!(
        runtime.now() - started_at < Duration::from_secs(9),
        "the two joiners waited for each other until their deadline"
    );
    stop([joined.unwrap(), again, first]).await;
}

async fn a_turn_can_wait_for_an_emitter_while_a_snapshot_is_requested(runtime: ArcRuntime) {
    let mut config = Config::local();
    config.donor_timeout = Duration::from_millis(200);
    let first = ledger(&runtime, ()).config(config).await.unwrap();
    let (release, blocked) = block(&first);
    let emitted = Arc::new(AtomicBool::new(false));
    let clock = runtime.clone();
    let waits = first.call(move |_, cx| {
        let node = cx.handle();
        let done = emitted.clone();
        cx.spawn(async move {
            node.emit(Note(2)).await.unwrap();
            done.store(true, SeqCst);
        });
        Box::pin(async move { until(&clock, async || emitted.load(SeqCst)).await })
    });
    let rest = async {
        until(&runtime, async || first.view().len() == 2).await;
        runtime.sleep(Duration::from_millis(50)).await; // the joiner has requested the snapshot
        first.emit(Note(1)).include_self().await.unwrap();
        release.abort();
    };
    let joining = ledger(&runtime, first.address()).must_join().into_future();
    let (blocked, waits, (), late) = join4(blocked, waits, rest, joining).await;
    blocked.and(waits).unwrap();
    stop([late.unwrap(), first]).await;
}

/// The previous version of the application, which has no snapshot.
struct WithoutState;

#[devts::node("ledger")]
impl Node for WithoutState {}

/// During a rolling upgrade, the first node with a snapshot finds no donor.
async fn stateless_members_of_the_same_kind_do_not_prevent_a_join(runtime: ArcRuntime) {
    let older = devts::join((), WithoutState).runtime(runtime.clone()).await.unwrap();
    let node = ledger(&runtime, older.address()).must_join().await.unwrap();
    assert!(!node.with(|ledger, _| ledger.restored).await.unwrap());
    let next = ledger(&runtime, older.address()).must_join().await.unwrap();
    assert!(next.with(|ledger, _| ledger.restored).await.unwrap());
    stop([next, node]).await;
    older.stop().await.unwrap();
}

struct PanickingRestore;

#[devts::node("ledger")]
impl Node for PanickingRestore {
    #[snapshot]
    fn snapshot(&self) -> BTreeMap<(u64, u64), Vec<u64>> {
        BTreeMap::new()
    }

    #[restore]
    fn restore(&mut self, _: BTreeMap<(u64, u64), Vec<u64>>) {
        panic!("on purpose")
    }
}

async fn a_restore_that_panics_fails_the_join(runtime: ArcRuntime) {
    let node = ledger(&runtime, ()).await.unwrap();
    for policy in [OnPanic::Stop, OnPanic::Continue] {
        let joining = devts::join(node.address(), PanickingRestore).runtime(runtime.clone()).on_panic(policy);
        let result = joining.must_join().await;
        assert!(matches!(result, Err(JoinError::Restore(_))), "{result:?}");
    }
    stop([node]).await;
}

struct Unrelated;

#[devts::node("other")]
impl Node for Unrelated {}

/// The third node's first welcome message is lost. Its second welcome lists the fourth node, whose own
/// welcome lists the third. Each therefore has the other as a donor, although neither has a state.
#[test]
fn simultaneous_first_joiners_do_not_wait_for_each_other() {
    let world = World::new(1);
    let machines = ["n1", "n2", "n3", "n4"].map(|name| Arc::new(world.machine(name)) as ArcRuntime);
    let far = |to, millis| Fault::slow(MachineId(2), MachineId(to), Duration::from_millis(millis));
    let joined = world.block_on(async {
        let first = devts::join((), Unrelated).runtime(machines[0].clone()).await.unwrap();
        let second = devts::join(first.address(), Unrelated).runtime(machines[1].clone()).await.unwrap();
        first.emit(Note(1)).await.unwrap();
        world.apply(&far(0, 100)).unwrap();
        world.apply(&far(1, 300)).unwrap();
        let third = ledger(&machines[2], [first.address(), second.address()]).must_join().into_future();
        let fourth = async {
            // The first node has accepted the third one, and the welcome is on its way.
            world.sleep(Duration::from_millis(450)).await;
            world.apply(&Fault::one_way(MachineId(0), MachineId(2))).unwrap();
            until(&machines[1], async || second.view().len() == 3).await;
            ledger(&machines[3], second.address()).must_join().await
        };
        let (third, fourth) = join(third, fourth).await;
        let took = world.now();
        for node in [third.unwrap(), fourth.unwrap()] {
            assert_eq!(
                node.with(|ledger, _| ledger.gaps.len()).await,
                Ok(0),
                "no state existed, so none is missing"
            );
            node.stop().await.unwrap();
        }
        took
    });
    let joined = joined.unwrap();
    assert!(joined < Duration::from_secs(4), "both waited until their deadline: {joined:?}");
}
