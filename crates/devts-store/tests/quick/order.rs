//! Tests that the commands of one node are applied in the order in which their calls were first polled.

use devts::sim::{Faults, Run, Shared, Sim, seeds};
use devts_fixtures::MILLISECOND;
use devts_fixtures::store::recovery::must_recover;
use devts_fixtures::store::stores::{checked, leader};
use devts_fixtures::store::trail::{Trail, pipeline};
use devts_fixtures::store::workload::Scripted;
use devts_store::{Store, StoreHandle};
use futures_util::future::{join, join_all};

#[test]
fn order_holds_while_the_leader_is_killed() {
    Scripted::<Trail>::checked(3).within(60, async |run| {
        for _ in 0..3 {
            run.sleep(5000 * MILLISECOND).await;
            let killed = leader(&run).await;
            let kill = async {
                run.sleep(100 * MILLISECOND).await;
                run.kill(killed);
            };
            assert_eq!(join(pipeline(&run, (killed + 1) % 3, 400, 10 * MILLISECOND), kill).await.0, 400);
            run.start(killed);
        }
        Ok(())
    });
}

/// One of the senders becomes the leader while its commands are on their way to the previous one.
#[test]
#[ignore = "slow"]
fn order_holds_and_no_call_fails_while_the_leader_stops_gracefully() {
    Scripted::<Trail>::checked(3).seeds(2).within(40, async |run| {
        run.sleep(10_000 * MILLISECOND).await;
        let stopping = leader(&run).await;
        let node = run.node(stopping).expect("the node is running");
        let stop = async {
            run.sleep(100 * MILLISECOND).await;
            node.stop().await
        };
        let clients = (1..3).map(|offset| pipeline(&run, (stopping + offset) % 3, 400, 10 * MILLISECOND));
        let (succeeded, stopped) = join(join_all(clients), stop).await;
        assert_eq!(succeeded, [400; 2]);
        run.start(stopping);
        Ok(stopped?)
    });
}

/// The calls wait for a quorum, and then for the restarted nodes to report their commands.
#[test]
#[ignore = "slow"]
fn order_holds_among_calls_that_wait_for_a_quorum() {
    Scripted::<Trail>::checked(3).within(60, async |run| {
        run.sleep(5000 * MILLISECOND).await;
        (1..3).for_each(|node| run.kill(node));
        run.sleep(15_000 * MILLISECOND).await;
        let restart = async {
            run.sleep(1000 * MILLISECOND).await;
            (1..3).for_each(|node| run.start(node));
        };
        assert_eq!(join(pipeline(&run, 0, 400, 13 * MILLISECOND), restart).await.0, 400);
        Ok(())
    });
}

#[test]
#[ignore = "slow"]
fn order_holds_for_any_number_of_nodes() {
    for nodes in [1, 5, 20] {
        Scripted::<Trail>::checked(nodes).within(10, async move |run| {
            let clients = (0..nodes).map(|node| pipeline(&run, node, 20, MILLISECOND / 4));
            assert_eq!(join_all(clients).await, vec![20; nodes]);
            Ok(())
        });
    }
}

/// The leader leaves its commit index to the next append, which does not come after the last command.
#[test]
fn followers_apply_the_end_of_a_pipeline_without_waiting_for_a_heartbeat() {
    Scripted::<Trail>::checked(3).within(10, async |run| {
        run.sleep(5000 * MILLISECOND).await;
        let leader = leader(&run).await;
        let follower = StoreHandle::from(run.node((leader + 1) % 3).expect("the node is running"));
        for _ in 0..5 {
            assert_eq!(pipeline(&run, leader, 30, MILLISECOND).await, 30);
            run.sleep(20 * MILLISECOND).await;
            assert!(follower.read_local(|trail| trail.0.values().all(|last| *last == 30)).await?);
        }
        Ok(())
    });
}

/// The faults include power losses.
#[test]
#[ignore = "slow"]
fn order_holds_under_random_faults() {
    let succeeded = Shared::<usize>::default();
    seeds(5).check(|sim: &mut Sim<Store<Trail>>| {
        checked(sim, 3);
        sim.faults(Faults::all());
        must_recover(sim);
        sim.lasting(20_000 * MILLISECOND);
        for node in 0..3 {
            let succeeded = succeeded.clone();
            sim.workload(async move |run: Run<Store<Trail>>| {
                while !run.is_over() {
                    let gap = (1 + run.below(300) as u32) * MILLISECOND;
                    let count = pipeline(&run, node, 12, gap).await;
                    succeeded.with(|succeeded| *succeeded += count);
                    run.sleep(gap).await;
                }
                Ok(())
            });
        }
    });
    assert!(succeeded.get() > 50, "too little coverage: only {} calls have succeeded", succeeded.get());
}
