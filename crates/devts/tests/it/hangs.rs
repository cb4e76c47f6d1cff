//! Tests what the probes and the peers make of a node whose handler or disk hangs, or whose disk is slow or
//! full. Runs in virtual time.

use devts::sim::{Machine, Shared, World};
use devts::{Builder, Config, Context, Event, Node, NodeHandle, Process, Result};
use devts_fixtures::{SECOND, try_with_world, wait_while, with_history};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The bytes that an fsync counts for on a simulated disk.
const FSYNC_BYTES: u64 = 4096;

/// Waits for a database for this long.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("rooms.query", reply = ())]
struct Query(Duration);

#[derive(Serialize, Deserialize, Event)]
#[event("rooms.opened")]
struct Opened;

/// Fills the event history.
#[derive(Serialize, Deserialize, Event)]
#[event("rooms.described")]
struct Described(String);

/// Its handler emits [`Opened`].
#[derive(Serialize, Deserialize, Event)]
#[event("rooms.knocked")]
struct Knocked;

/// The number of rooms that other nodes have opened.
struct Rooms(u32);

#[devts::node("rooms")]
impl Node for Rooms {
    #[on]
    async fn query(&mut self, Query(time): Query, cx: &mut Context<Self>) {
        cx.sleep(time).await;
    }

    #[on]
    fn opened(&mut self, _: Opened) {
        self.0 += 1;
    }

    #[on]
    fn described(&mut self, _: Described) {}

    #[on]
    fn knocked(&mut self, _: Knocked, cx: &mut Context<Self>) {
        cx.emit(Opened).unwrap();
    }

    #[snapshot]
    fn snapshot(&self) -> u32 {
        self.0
    }

    #[restore]
    fn restore(&mut self, opened: u32) {
        self.0 = opened;
    }
}

struct Instance {
    node: NodeHandle<Rooms>,
    process: Process,
    host: Machine,
}

impl Instance {
    /// Returns whether it passes `can_serve` and `ready`.
    fn probes(&self) -> (bool, bool) {
        (self.process.can_serve().is_ok(), self.process.ready().is_ok())
    }

    /// Returns whether `pick_node` still chooses the other instance.
    fn picks(&self, other: &Instance) -> bool {
        (0..3).any(|_| self.node.pick_node(|_| true).unwrap().id == other.node.id())
    }

    /// Returns whether the other instance is ready in the view of this one.
    fn counts_on(&self, other: &Instance) -> bool {
        self.node.view().member(other.node.id()).unwrap().ready
    }

    /// Lets the handler of the other instance hang, and a request expire there.
    async fn block(&self, other: &Instance, time: Duration) -> Result {
        self.node.send(other.node.id(), Query(time)).await?;
        self.node.sleep(SECOND).await;
        assert!(self.node.request(other.node.id(), Query(Duration::ZERO)).await.unwrap_err().is_timeout());
        Ok(())
    }

    async fn fill_disk(&self) {
        self.host.disk().set_full(true);
        while !self.node.is_disk_full() {
            _ = self.node.emit(Opened).await;
        }
    }

    /// Makes each fsync take about this many seconds, and starts one.
    fn write_slowly(&self, world: &World, seconds: u64) {
        self.host.disk().set_speed(Some(FSYNC_BYTES / seconds));
        let node = self.node.clone();
        world.spawn(async move { node.emit(Opened).await.unwrap() });
    }
}

fn with_short_history() -> Config {
    with_history(1 << 20)
}

fn with_instances(directory: Option<&str>, test: impl AsyncFnOnce(&World, &[Instance]) -> Result) {
    let configure = |builder: Builder<Rooms>| match directory {
        Some(directory) => builder.data(directory),
        None => builder,
    };
    with_configured(configure, test);
}

fn with_configured(
    configure: impl Fn(Builder<Rooms>) -> Builder<Rooms>,
    test: impl AsyncFnOnce(&World, &[Instance]) -> Result,
) {
    try_with_world(1, async |world| {
        let mut instances = Vec::new();
        for name in ["n0", "n1", "n2"] {
            let host = world.machine(name);
            let process = Process::new("n0:4000").with_runtime(host.clone());
            let node = configure(process.join(Rooms(0)).bind(4000)).await?;
            instances.push(Instance { node, process, host });
        }
        world.sleep(SECOND).await;
        test(world, &instances).await
    });
}

#[test]
fn hung_node_is_not_ready_nor_picked_and_stops_serving_once_a_request_expires() {
    with_instances(None, async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        peer.node.send(hung.node.id(), Query(600 * SECOND)).await?;
        world.sleep(5 * SECOND).await;
        hung.process.ready()?;
        assert!(peer.picks(hung));
        world.sleep(15 * SECOND).await;
        assert_eq!(hung.probes(), (true, false));
        assert!(hung.process.ready().unwrap_err().to_string().contains("`rooms.query` has not returned"));

        assert!(peer.node.request(hung.node.id(), Query(Duration::ZERO)).await.unwrap_err().is_timeout());
        for _ in 0..55 {
            world.sleep(10 * SECOND).await;
            assert!(hung.probes() == (false, false) && !peer.picks(hung) && !hung.picks(hung));
        }
        world.sleep(40 * SECOND).await; // the hang ends, and then its probation
        assert!(hung.probes() == (true, true) && peer.picks(hung));
        Ok(())
    });
}

#[test]
fn turn_of_a_minute_makes_a_node_behind_however_few_callers_wait_but_never_failed() {
    for workers in [0, 16] {
        with_instances(None, async |world, instances| {
            let [peer, _, hung] = instances else { unreachable!() };
            peer.node.send(hung.node.id(), Query(1800 * SECOND)).await?;
            world.sleep(SECOND).await;
            for _ in 0..workers {
                let node = hung.node.clone();
                world.spawn(async move { node.with(|_, _| ()).await.unwrap() });
            }
            world.sleep(57 * SECOND).await;
            assert_eq!(hung.probes(), (true, false), "with {workers} workers");
            world.sleep(5 * SECOND).await;
            for _ in 0..173 {
                assert_eq!(hung.probes(), (false, false), "with {workers} workers");
                assert!(peer.counts_on(hung), "a long turn may be intended");
                world.sleep(10 * SECOND).await;
            }
            world.sleep(20 * SECOND).await; // the turn ends, and then the probation
            assert!(hung.probes() == (true, true) && peer.picks(hung));
            Ok(())
        });
    }
}

#[test]
fn turns_of_less_than_a_minute_take_no_instance_out_while_their_callers_are_patient() {
    with_instances(None, async |world, instances| {
        let [peer, _, busy] = instances else { unreachable!() };
        for seconds in [40, 55, 40] {
            let caller = peer.node.clone();
            let to = busy.node.id();
            let query = Query(seconds * SECOND);
            world.spawn(async move { caller.request(to, query).timeout(600 * SECOND).await.unwrap() });
        }
        for _ in 0..150 {
            world.sleep(SECOND).await;
            busy.process.can_serve()?;
        }
        Ok(())
    });
}

#[test]
fn long_turns_on_most_instances_take_none_out() {
    with_instances(None, async |world, instances| {
        for hung in &instances[1..] {
            instances[0].node.send(hung.node.id(), Query(600 * SECOND)).await?;
            world.sleep(20 * SECOND).await;
        }
        for _ in 0..300 {
            world.sleep(SECOND).await;
            assert!(instances.iter().all(|instance| instance.process.can_serve().is_ok()));
        }
        Ok(())
    });
}

#[test]
fn instances_keep_serving_if_most_of_them_hang() {
    with_instances(None, async |world, instances| {
        let caller = &instances[0].node;
        for hung in &instances[1..] {
            caller.send(hung.node.id(), Query(600 * SECOND)).await?;
            world.sleep(2 * SECOND).await;
        }
        for _ in 0..40 {
            for hung in &instances[1..] {
                assert!(caller.request(hung.node.id(), Query(Duration::ZERO)).await.is_err());
                assert!(instances.iter().all(|instance| instance.process.can_serve().is_ok()));
            }
        }
        assert!(instances[1..].iter().all(|hung| hung.process.ready().is_err()));
        Ok(())
    });
}

#[test]
fn node_whose_disk_hangs_fails_its_probes_until_the_write_completes() {
    with_instances(Some("rooms"), async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        hung.write_slowly(world, 256);
        world.sleep(5 * SECOND).await;
        assert!(hung.probes() == (true, true) && peer.picks(hung));
        world.sleep(8 * SECOND).await;
        assert_eq!(hung.probes(), (true, false));
        assert!(hung.process.ready().unwrap_err().to_string().contains("a write to its disk"));

        hung.host.disk().set_speed(None);
        for _ in 0..24 {
            world.sleep(10 * SECOND).await;
            assert!(hung.probes() == (false, false) && !peer.picks(hung) && peer.probes() == (true, true));
        }
        world.sleep(30 * SECOND).await;
        assert!(hung.probes() == (true, true) && peer.picks(hung));
        Ok(())
    });
}

#[test]
fn instances_keep_serving_if_all_of_their_disks_hang() {
    with_instances(Some("rooms"), async |world, instances| {
        instances.iter().for_each(|instance| instance.write_slowly(world, 256));
        for _ in 0..200 {
            world.sleep(SECOND).await;
            assert!(instances.iter().all(|instance| instance.process.can_serve().is_ok()));
        }
        assert!(instances.iter().all(|instance| instance.process.ready().is_err()));
        Ok(())
    });
}

#[test]
fn disk_that_is_always_busy_does_not_hang() {
    with_instances(Some("rooms"), async |world, instances| {
        for _ in 0..60 {
            instances[0].write_slowly(world, 4);
            world.sleep(SECOND).await;
            assert_eq!(instances[0].probes(), (true, true));
        }
        Ok(())
    });
}

#[test]
fn second_hang_does_not_put_an_instance_back_into_service() {
    with_instances(Some("rooms"), async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        peer.node.send(hung.node.id(), Query(600 * SECOND)).await?;
        world.sleep(SECOND).await;
        assert!(peer.node.request(hung.node.id(), Query(Duration::ZERO)).await.unwrap_err().is_timeout());
        world.sleep(20 * SECOND).await;
        hung.write_slowly(world, 256);
        for _ in 0..30 {
            assert_eq!(hung.probes(), (false, false));
            world.sleep(SECOND).await;
        }
        assert!(hung.process.ready().unwrap_err().to_string().contains("a write to its disk"));
        Ok(())
    });
}

#[test]
fn node_whose_handler_hangs_loses_its_keys_and_returns_with_all_confirmed_events() {
    with_instances(None, async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        let start = world.now();
        peer.block(hung, 200 * SECOND).await?;
        world.sleep(start + 70 * SECOND - world.now()).await;
        assert!(peer.counts_on(hung), "a long turn may be intended");
        world.sleep(10 * SECOND).await;
        let mut confirmed = 0;
        while hung.probes() != (true, true) {
            assert!(world.now() < start + 215 * SECOND, "{:?}", hung.process.ready());
            peer.node.request_owner("rooms", format!("{confirmed}"), Query(Duration::ZERO)).await?;
            peer.node.emit(Opened).everywhere().timeout(SECOND).await?;
            confirmed += 1;
            world.sleep(SECOND / 10).await;
        }
        assert!(peer.counts_on(hung));
        assert_eq!(hung.node.with(|rooms, _| rooms.0).await?, confirmed);
        Ok(())
    });
}

#[test]
fn node_fetches_a_snapshot_before_it_returns_even_if_the_donors_were_busy_at_first() {
    let mut config = with_short_history();
    config.donor_timeout = SECOND / 20;
    with_configured(
        |builder| builder.config(config.clone()),
        async |world, instances| {
            let [first, second, hung] = instances else { unreachable!() };
            let heals_at = world.now() + 120 * SECOND;
            first.block(hung, 120 * SECOND).await?;
            world.sleep(80 * SECOND).await;
            for _ in 0..100 {
                first.node.emit(Described("x".repeat(100_000))).await?;
                first.node.emit(Opened).include_self().everywhere().await?;
            }
            world.sleep(heals_at - SECOND - world.now()).await;
            first.node.send(second.node.id(), Query(9 * SECOND)).await?;
            second.node.send(first.node.id(), Query(9 * SECOND)).await?;
            while hung.process.can_serve().is_err() {
                assert!(world.now() < heals_at + 30 * SECOND, "{:?}", hung.process.can_serve());
                world.sleep(SECOND / 10).await;
            }
            assert!(hung.node.stats().await?.counted.missed > 0, "the first search should have failed");
            assert_eq!(hung.node.with(|rooms, _| rooms.0).await?, 100);
            Ok(())
        },
    );
}

#[test]
fn wait_in_progress_ends_as_soon_as_its_member_steps_aside() {
    with_instances(None, async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        peer.block(hung, 600 * SECOND).await?;
        let confirmed = async {
            peer.node.emit(Opened).everywhere().timeout(300 * SECOND).await.unwrap();
            world.now()
        };
        let stepped_aside = async {
            wait_while(world, SECOND / 100, || peer.counts_on(hung) && world.now() < 300 * SECOND).await;
            world.now()
        };
        let (confirmed_at, aside_at) = futures_util::future::join(confirmed, stepped_aside).await;
        assert!(confirmed_at.abs_diff(aside_at) <= SECOND / 100, "{confirmed_at:?}, {aside_at:?}");
        Ok(())
    });
}

#[test]
fn node_returns_although_the_disk_of_a_peer_has_begun_to_hang() {
    with_instances(Some("rooms"), async |world, instances| {
        let [peer, second, first] = instances else { unreachable!() };
        first.write_slowly(world, 64);
        world.sleep(30 * SECOND).await;
        first.host.disk().set_speed(None);
        second.write_slowly(world, 512);
        world.sleep(30 * SECOND).await;
        assert!(!peer.counts_on(first) && peer.counts_on(second), "most nodes stay");
        world.sleep(30 * SECOND).await;
        assert_eq!(first.probes(), (true, true));
        assert!(peer.counts_on(first) && !peer.counts_on(second));
        Ok(())
    });
}

/// Keeps emitting, and counts the rooms whose `emit` has returned.
fn keep_opening(world: &World, instance: &Instance, description_len: usize, opened: &Shared<u32>) {
    let node = instance.node.clone();
    let opened = opened.clone();
    world.spawn(async move {
        while node.emit(Opened).await.is_ok() {
            opened.with(|count| *count += 1);
            _ = node.emit(Described("x".repeat(description_len))).await;
        }
    });
}

/// The journal and the driver form their batches independently, so these differ in some of the rounds.
#[test]
fn events_that_were_emitted_before_a_disk_hangs_reach_the_peers() {
    with_instances(Some("rooms"), async |world, instances| {
        let [peer, _, sick] = instances else { unreachable!() };
        let opened = Shared::default();
        sick.host.disk().set_speed(Some(100 * FSYNC_BYTES));
        (0..8).for_each(|_| keep_opening(world, sick, 0, &opened));
        for round in 0..20 {
            world.sleep(SECOND).await;
            sick.host.disk().set_speed(Some(FSYNC_BYTES / 4));
            world.sleep(7 * SECOND / 2).await;
            assert_eq!(peer.node.with(|rooms, _| rooms.0).await?, opened.get(), "round {round}");
            sick.host.disk().set_speed(Some(100 * FSYNC_BYTES));
            world.sleep(SECOND).await;
        }
        Ok(())
    });
}

#[test]
fn events_that_waited_for_a_slow_peer_do_not_wait_for_a_disk_that_hangs_later() {
    with_configured(
        |builder| builder.data("rooms").config(with_short_history()),
        async |world, instances| {
            let [peer, slow, sick] = instances else { unreachable!() };
            let opened = Shared::default();
            peer.node.send(slow.node.id(), Query(3 * SECOND)).await?;
            keep_opening(world, sick, 100_000, &opened);
            world.sleep(5 * SECOND / 2).await;
            assert!(peer.node.with(|rooms, _| rooms.0).await? < opened.get(), "the window should be full");
            sick.host.disk().set_speed(Some(FSYNC_BYTES / 256));
            peer.node.emit(Knocked).await?;
            world.sleep(5 * SECOND).await;
            // The slow peer has opened a room too, at the knock.
            assert_eq!(peer.node.with(|rooms, _| rooms.0).await?, opened.get() + 1);
            Ok(())
        },
    );
}

#[test]
fn node_does_not_return_between_writes_that_all_stall() {
    with_instances(Some("rooms"), async |world, instances| {
        let [peer, _, hung] = instances else { unreachable!() };
        for second in 0..200 {
            hung.write_slowly(world, 20);
            world.sleep(SECOND).await;
            assert!(second < 20 || !peer.counts_on(hung), "after {second} s");
        }
        Ok(())
    });
}

#[test]
fn joiner_waits_for_the_state_of_a_node_that_has_stepped_aside() {
    with_instances(None, async |world, instances| {
        let [hung, peer, other] = instances else { unreachable!() };
        peer.node.emit(Opened).everywhere().await?;
        peer.block(hung, 100 * SECOND).await?;
        world.sleep(80 * SECOND).await;
        assert!(!peer.counts_on(hung));
        peer.process.stop().await?;
        other.process.stop().await?;
        let process = Process::new("n0:4000").with_runtime(world.machine("n3"));
        let joiner = process.join(Rooms(0)).bind(4000).timeout(60 * SECOND).await?;
        assert_eq!(joiner.with(|rooms, _| rooms.0).await?, 1);
        world.sleep(20 * SECOND).await;
        assert_eq!(hung.probes(), (true, true));
        Ok(())
    });
}

#[test]
fn node_that_only_reports_its_health_keeps_its_duties() {
    with_configured(
        |builder| builder.data("rooms").enforce_health(false),
        async |world, instances| {
            let [peer, _, hung] = instances else { unreachable!() };
            hung.write_slowly(world, 256);
            peer.block(hung, 200 * SECOND).await?;
            for _ in 0..15 {
                world.sleep(10 * SECOND).await;
                assert_eq!(hung.probes(), (true, false));
                assert!(peer.counts_on(hung) && peer.picks(hung) && hung.picks(hung));
            }
            Ok(())
        },
    );
}

#[test]
fn slow_disk_delays_a_confirmation_only_if_the_handler_has_emitted() {
    with_instances(Some("rooms"), async |world, instances| {
        let [peer, _, slow] = instances else { unreachable!() };
        for _ in 0..5 {
            slow.write_slowly(world, 4);
            world.sleep(SECOND).await;
            peer.node.emit(Opened).everywhere().timeout(SECOND).await?;
        }
        world.sleep(20 * SECOND).await;
        assert!(peer.node.emit(Knocked).everywhere().timeout(3 * SECOND).await.is_err());
        Ok(peer.node.emit(Opened).everywhere().await?)
    });
}

#[test]
fn instance_with_a_full_disk_serves_only_if_most_peers_are_no_better_off() {
    with_instances(Some("rooms"), async |world, instances| {
        let [first, second, third] = instances else { unreachable!() };
        let probes = || Vec::from_iter(instances.iter().map(Instance::probes));
        first.fill_disk().await;
        world.sleep(SECOND / 10).await;
        assert_eq!(probes(), [(false, false), (true, true), (true, true)]);
        assert!(third.counts_on(first) && !third.picks(first));
        second.fill_disk().await;
        world.sleep(SECOND / 10).await;
        assert_eq!(probes(), [(true, false), (true, false), (true, true)]);
        third.fill_disk().await;
        for _ in 0..300 {
            assert_eq!(probes(), [(true, false); 3]);
            world.sleep(SECOND).await;
        }
        instances.iter().for_each(|instance| instance.host.disk().set_full(false));
        world.sleep(3 * SECOND).await;
        assert!(probes() == [(true, true); 3] && third.picks(first));
        Ok(())
    });
}

/// A second kind of node, which hangs like the first.
struct Desk;

#[devts::node("desk")]
impl Node for Desk {
    #[on]
    async fn query(&mut self, Query(time): Query, cx: &mut Context<Self>) {
        cx.sleep(time).await;
    }
}

#[test]
fn nodes_of_different_kinds_do_not_take_out_most_instances() {
    with_instances(None, async |world, instances| {
        let [peer, second, first] = instances else { unreachable!() };
        let mut desks = Vec::new();
        for instance in instances {
            desks.push(instance.process.join(Desk).await?);
        }
        peer.block(first, 600 * SECOND).await?;
        world.sleep(20 * SECOND).await;
        assert_eq!(first.probes(), (false, false));
        peer.node.send(desks[1].id(), Query(600 * SECOND)).await?;
        assert!(peer.node.request(desks[1].id(), Query(Duration::ZERO)).await.unwrap_err().is_timeout());
        world.sleep(20 * SECOND).await;
        assert_eq!([first, second].map(Instance::probes), [(true, false); 2]);
        Ok(())
    });
}
