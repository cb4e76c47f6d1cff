//! Tests of `request_owner` and `request_all`, in virtual time.

use devts::errors::RequestError;
use devts::sim::{Fault, Machine, World};
use devts::{Builder, Cluster, Context, Event, Node, NodeHandle, NodeId, Result};
use devts_fixtures::{SECOND, try_with_world};
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// The handler takes this long, and replies with its node's id.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("room.enter", reply = u64)]
struct Enter(Duration);

const AT_ONCE: Enter = Enter(Duration::ZERO);

struct Room {
    runs: Arc<AtomicUsize>,
}

#[devts::node("room")]
impl Node for Room {
    #[on]
    async fn enter(&mut self, Enter(time): Enter, cx: &mut Context<Self>) -> u64 {
        self.runs.fetch_add(1, Relaxed);
        cx.sleep(time).await;
        cx.id().get()
    }
}

struct Rooms {
    world: World,
    /// How often the handler has started, on any node.
    runs: Arc<AtomicUsize>,
    machines: Vec<Machine>,
    nodes: Vec<NodeHandle<Room>>,
}

impl Rooms {
    fn builder(&self, machine: Machine) -> Builder<Room> {
        devts::join("n0:4000", Room { runs: self.runs.clone() }).runtime(machine).bind(4000)
    }

    async fn guest(&self) -> NodeHandle<Room> {
        self.builder(self.world.machine("guest")).guest().await.unwrap()
    }

    /// Returns a key that the node with this index owns.
    fn key_of(&self, node: usize) -> String {
        let node = &self.nodes[node];
        (0..).map(|key| format!("{key}")).find(|key| owner(node, key) == node.id()).unwrap()
    }
}

fn owner(cluster: &Cluster, key: &str) -> NodeId {
    cluster.view().owners("room", key).next().unwrap().id
}

fn with_rooms(count: usize, test: impl AsyncFnOnce(&Rooms) -> Result) {
    try_with_world(1, async |world| {
        let machines = (0..count).map(|number| world.machine(&format!("n{number}"))).collect();
        let mut rooms = Rooms { world: world.clone(), runs: Arc::default(), machines, nodes: Vec::new() };
        for machine in rooms.machines.clone() {
            let node = rooms.builder(machine).await?;
            rooms.nodes.push(node);
        }
        world.sleep(SECOND).await;
        test(&rooms).await
    });
}

fn check_routing(count: usize) {
    with_rooms(count, async |rooms| {
        let guest = rooms.guest().await;
        let mut ids: Vec<u64> = rooms.nodes.iter().map(|node| node.id().get()).collect();
        ids.sort_unstable();
        for caller in [&rooms.nodes[0], &guest] {
            for (index, node) in rooms.nodes.iter().enumerate() {
                assert_eq!(
                    caller.request_owner("room", rooms.key_of(index), AT_ONCE).await?,
                    node.id().get()
                );
            }
            let replies = caller.request_all("room", AT_ONCE).await?;
            assert_eq!(replies.into_iter().map(|(_, reply)| reply.unwrap()).collect::<Vec<_>>(), ids);
        }
        assert_eq!(rooms.runs.load(Relaxed), 4 * count);
        Ok(())
    });
}

#[test]
fn members_and_guests_reach_the_owner_and_all_members() {
    [1, 3, 5].into_iter().for_each(check_routing);
}

#[test]
#[ignore = "slow"]
fn requests_are_routed_among_twenty_members() {
    check_routing(20);
}

#[test]
fn named_kind_is_separate_and_is_awaited_until_the_timeout() {
    with_rooms(2, async |rooms| {
        let caller = &rooms.nodes[0];
        let missing = RequestError::NoMemberOfKind { kind: "room#vip".into() };
        assert_eq!(caller.request_all("room#vip", AT_ONCE).await, Err(missing.clone()));
        assert_eq!(caller.request_owner("room#vip", "a", AT_ONCE).await, Err(missing));

        let joining = rooms.builder(rooms.world.machine("vip")).name("vip").into_future();
        let (reply, vip) = join(caller.request_owner("room#vip", "a", AT_ONCE), joining).await;
        let vip = vip?;
        assert_eq!(reply?, vip.id().get());
        assert_eq!(vip.request_all(vip.kind(), AT_ONCE).await?.len(), 1);
        assert_eq!(vip.request_all("room", AT_ONCE).await?.len(), 2);
        Ok(())
    });
}

#[test]
fn guest_does_not_own_keys_of_its_own_kind() {
    with_rooms(1, async |rooms| {
        let guest = rooms.guest().await;
        let reply = guest.request_owner(guest.kind(), "a", AT_ONCE).await;
        assert!(matches!(reply, Err(RequestError::NoMemberOfKind { .. })), "{reply:?}");
        Ok(())
    });
}

/// Sends a request every millisecond while the owner stops, and returns the errors.
async fn errors_during_stop(rooms: &Rooms, is_idempotent: bool) -> Vec<RequestError> {
    let key = rooms.key_of(2);
    let request = async |number| {
        rooms.world.sleep(SECOND / 1000 * number).await;
        let request = rooms.nodes[0].request_owner("room", &key, Enter(SECOND / 200));
        if is_idempotent { request.idempotent() } else { request }.await
    };
    let stop = async {
        rooms.world.sleep(SECOND / 50).await;
        rooms.nodes[2].stop().await.unwrap();
    };
    let (replies, ()) = join(join_all((0..200).map(request)), stop).await;
    assert_eq!(replies[0], Ok(rooms.nodes[2].id().get()));
    assert_eq!(replies[199], Ok(owner(&rooms.nodes[0], &key).get()));
    let errors: Vec<_> = replies.into_iter().filter_map(|reply| reply.err()).collect();
    assert_eq!(rooms.runs.load(Relaxed), 200 - errors.len());
    errors
}

#[test]
fn every_idempotent_request_succeeds_while_its_owner_stops() {
    with_rooms(3, async |rooms| {
        assert_eq!(errors_during_stop(rooms, true).await, []);
        Ok(())
    });
}

/// The caller cannot tell whether a request that has crossed the owner's departure was handled.
#[test]
fn only_requests_in_flight_fail_when_their_owner_leaves() {
    with_rooms(3, async |rooms| {
        let errors = errors_during_stop(rooms, false).await;
        assert!(errors.iter().all(|error| matches!(error, RequestError::PeerDown { .. })), "{errors:?}");
        Ok(())
    });
}

/// Kills a node while it is handling the request.
async fn during_crash<T>(rooms: &Rooms, node: usize, request: impl Future<Output = T>) -> T {
    let crash = async {
        rooms.world.sleep(SECOND / 2).await;
        rooms.world.apply(&Fault::kill(rooms.machines[node].id())).unwrap();
    };
    join(request, crash).await.0
}

#[test]
fn request_is_repeated_after_a_crash_of_its_owner_only_if_it_is_idempotent() {
    with_rooms(5, async |rooms| {
        let request = |node| {
            rooms.nodes[0].request_owner("room", rooms.key_of(node), Enter(SECOND)).timeout(60 * SECOND)
        };
        let reply = during_crash(rooms, 4, request(4)).await;
        assert_eq!(reply, Err(RequestError::PeerDown { to: rooms.nodes[4].id() }));
        assert_eq!(rooms.runs.swap(0, Relaxed), 1);

        rooms.world.sleep(5 * SECOND).await;
        assert_ne!(during_crash(rooms, 3, request(3).idempotent()).await?, rooms.nodes[3].id().get());
        assert_eq!(rooms.runs.load(Relaxed), 2);
        Ok(())
    });
}

#[test]
fn error_after_retries_reports_that_an_earlier_attempt_may_have_run() {
    with_rooms(2, async |rooms| {
        let machine = rooms.world.machine("vip");
        rooms.builder(machine.clone()).name("vip").await?;
        let request = rooms.nodes[0].request_owner("room#vip", "a", Enter(5 * SECOND)).timeout(60 * SECOND);
        let crash = async {
            rooms.world.sleep(SECOND).await;
            rooms.world.apply(&Fault::kill(machine.id())).unwrap();
        };
        let error = join(request.idempotent(), crash).await.0.unwrap_err();
        assert!(matches!(error, RequestError::PeerDown { .. }), "{error}");
        Ok(())
    });
}

#[test]
fn request_all_reports_a_crashed_member_and_the_replies_of_the_others() {
    with_rooms(3, async |rooms| {
        let replies = during_crash(rooms, 2, rooms.nodes[0].request_all("room", Enter(SECOND))).await?;
        let failed = replies.iter().filter(|(_, reply)| reply.is_err()).map(|(member, _)| member.id);
        assert_eq!((replies.len(), failed.collect()), (3, vec![rooms.nodes[2].id()]));
        Ok(())
    });
}

#[test]
fn turn_cannot_await_its_own_kind_even_for_a_key_of_another_member() {
    with_rooms(2, async |rooms| {
        let key = rooms.key_of(1);
        let reply = rooms.nodes[0].call(|_, cx| Box::pin(cx.request_owner(cx.kind(), key, AT_ONCE))).await?;
        assert!(matches!(reply, Err(RequestError::Deadlock { .. })), "{reply:?}");
        Ok(())
    });
}

#[test]
fn waiting_for_an_owner_ends_when_the_caller_stops() {
    with_rooms(1, async |rooms| {
        let request = rooms.nodes[0].request_owner("other", "a", AT_ONCE).timeout(Duration::MAX);
        assert_eq!(join(request, rooms.nodes[0].stop()).await.0, Err(RequestError::Stopped));
        Ok(())
    });
}
