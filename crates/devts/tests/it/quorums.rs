//! Tests `request_quorum` with slow, failing and absent replicas. Runs in virtual time.

use devts::errors::RequestError;
use devts::handlers::Deferred;
use devts::sim::World;
use devts::{Bytes, Context, Error, Event, Node, NodeHandle, NodeId, Result};
use devts_fixtures::load::{Outcome, offer};
use devts_fixtures::{SECOND, with_world};
use futures_util::future::join;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, Default, Serialize, Deserialize, Event)]
#[event("replica.write", reply = u32)]
struct Write(Bytes);

/// Like [`Write`], but the replica handles any number of these at a time.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("replica.upload", reply = ())]
struct Upload;

#[derive(Default)]
struct Replica {
    writes: u32,
    delay: Duration,
    is_broken: bool,
}

#[devts::node("replica")]
impl Node for Replica {
    #[on]
    async fn write(&mut self, _: Write, cx: &mut Context<Self>) -> Result<u32> {
        cx.sleep(self.delay).await;
        self.writes += 1;
        if self.is_broken { Err(Error::msg("disk full")) } else { Ok(self.writes) }
    }

    #[on]
    fn upload(&mut self, _: Upload, cx: &mut Context<Self>) -> Deferred<()> {
        let (reply, later) = cx.defer();
        cx.then(cx.sleep(self.delay), move |_, _, ()| reply.send(()));
        later
    }
}

/// The handler of the last replica takes a second.
fn with_replicas(test: impl AsyncFnOnce(&World, &[NodeHandle<Replica>], [NodeId; 3])) {
    with_world(1, async |world| {
        let mut nodes = Vec::new();
        for (name, delay) in [("n1", Duration::ZERO), ("n2", SECOND / 1000), ("n3", SECOND)] {
            let replica = Replica { delay, ..Replica::default() };
            nodes
                .push(devts::join("n1:4000", replica).runtime(world.machine(name)).bind(4000).await.unwrap());
        }
        world.sleep(SECOND).await;
        test(world, &nodes, [0, 1, 2].map(|index| nodes[index].id())).await;
    });
}

#[test]
fn quorum_does_not_wait_for_a_slow_replica_which_still_gets_the_request() {
    for caller in [0, 2] {
        with_replicas(async |_, nodes, ids| {
            let node = &nodes[caller];
            let start = node.now();
            for number in 1..=3 {
                let mut replies =
                    node.request_quorum(ids, 2, Write::default()).timeout(60 * SECOND).await.unwrap();
                replies.sort_by_key(|(id, _)| *id != ids[0]);
                assert_eq!(replies, [(ids[0], number), (ids[1], number)]);
            }
            assert!(node.now() - start < SECOND / 10);
            node.sleep(4 * SECOND).await;
            assert_eq!(nodes[2].with(|replica, _| replica.writes).await.unwrap(), 3);
        });
    }
}

#[test]
fn call_fails_as_soon_as_the_quorum_is_out_of_reach() {
    with_replicas(async |_, nodes, ids| {
        let node = &nodes[0];
        nodes[1].with(|replica, _| replica.is_broken = true).await.unwrap();
        assert_eq!(node.request_quorum(ids, 2, Write::default()).await.unwrap(), [(ids[0], 1), (ids[2], 1)]);
        let start = node.now();
        let error = node.request_quorum(ids, 3, Write::default()).await.unwrap_err();
        assert!(node.now() - start < SECOND / 10);
        assert!(error.may_have_run() && error.to_string().contains("disk full"), "{error}");
        assert!(
            node.request_quorum(ids, 2, Write::default()).timeout(SECOND / 2).await.unwrap_err().is_timeout()
        );

        let twice = node.request_quorum([ids[0]; 2], 2, Write::default()).await.unwrap_err();
        assert!(matches!(twice, RequestError::NoQuorum { nodes: 1, .. }) && twice.is_retryable());
        assert!(!node.request_quorum(NodeId::new(7), 1, Write::default()).await.unwrap_err().may_have_run());
    });
}

#[test]
fn turn_can_wait_for_a_quorum_of_other_nodes_only() {
    with_replicas(async |_, nodes, ids| {
        let in_turn =
            |ids: Vec<_>| nodes[0].call(|_, cx| Box::pin(cx.request_quorum(ids, 1, Write::default())));
        assert!(matches!(in_turn(ids.into()).await.unwrap(), Err(RequestError::Deadlock { .. })));
        assert_eq!(in_turn(ids[1..].into()).await.unwrap(), Ok(vec![(ids[1], 1)]));
    });
}

#[test]
fn requests_do_not_pile_up_behind_a_slow_replica() {
    with_replicas(async |_, nodes, ids| {
        for _ in 0..40 {
            nodes[0].request_quorum(ids, 2, Write(vec![0; 1 << 20].into())).await.unwrap();
        }
        let left_out = nodes[0].stats().await.unwrap().counted.overloaded;
        assert!((25..40).contains(&left_out), "{left_out}");
    });
}

#[test]
#[ignore = "slow"]
fn stragglers_fail_no_other_request_and_those_that_are_lost_are_counted() {
    // The slots run out at the highest rate, and the time of the requests at the others.
    for (caller, rate, timeout) in [(0, 50, 5), (0, 50, 600), (0, 1000, 5), (2, 50, 5), (2, 50, 600)] {
        with_replicas(async |world, nodes, ids| {
            let node = &nodes[caller];
            nodes[1].with(|replica, _| replica.delay = Duration::ZERO).await.unwrap();
            nodes[2].with(|replica, _| replica.delay = SECOND / 25).await.unwrap();
            let write = async |_| {
                node.request_quorum(ids, 2, Write::default()).timeout(timeout * SECOND).await.unwrap();
                Outcome::Served
            };
            let other = async |_| match node.request(ids[2], Write::default()).await {
                Ok(_) => Outcome::Served,
                Err(_) => Outcome::OtherError,
            };
            let (_, others) = join(offer(world, &[(rate, 15)], write), offer(world, &[(2, 15)], other)).await;
            let case = format!("from {caller} at {rate} per second with {timeout} s");
            assert!(others.slowest_from(0) < 3 * SECOND, "{case}");
            assert!(others.slowest_from(10) < SECOND || timeout > 5, "{case}");

            world.sleep(15 * SECOND).await;
            let arrived = nodes[2].with(|replica, _| replica.writes).await.unwrap() - 2 * 15;
            assert!(arrived >= 20 * 15, "{case}: {arrived}");
            assert_eq!(node.counted().quorum_misses, u64::from(rate * 15 - arrived), "{case}");
        });
    }
}

#[test]
fn stragglers_whose_replies_are_deferred_fail_no_other_request() {
    with_replicas(async |world, nodes, ids| {
        let upload = async |_| {
            nodes[0].request_quorum(ids, 2, Upload).await.unwrap();
            Outcome::Served
        };
        let other = async |_| match nodes[0].request(ids[2], Upload).await {
            Ok(()) => Outcome::Served,
            Err(_) => Outcome::Busy,
        };
        let (_, others) = join(offer(world, &[(1000, 3)], upload), offer(world, &[(5, 3)], other)).await;
        assert!(others.slowest_from(0) < 2 * SECOND);
    });
}

#[test]
fn stragglers_keep_their_place_while_no_other_request_needs_it() {
    with_replicas(async |world, nodes, ids| {
        nodes[2].with(|replica, _| replica.delay = SECOND / 25).await.unwrap();
        for _ in 0..250 {
            nodes[0].request_quorum(ids, 2, Write::default()).timeout(60 * SECOND).await.unwrap();
        }
        world.sleep(8 * SECOND).await;
        assert_eq!(nodes[0].request(ids[2], Write::default()).await, Ok(251));
        assert_eq!(nodes[0].counted().quorum_misses, 0);
    });
}

#[test]
fn stragglers_arrive_although_their_sender_stops() {
    with_replicas(async |world, nodes, ids| {
        for _ in 0..3 {
            nodes[0].request_quorum(ids, 2, Write::default()).await.unwrap();
        }
        nodes[0].stop().await.unwrap();
        world.sleep(4 * SECOND).await;
        assert_eq!(nodes[2].with(|replica, _| replica.writes).await.unwrap(), 3);
    });
}
