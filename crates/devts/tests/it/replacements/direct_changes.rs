//! Tests which turns keep a replacement from giving way to the old disk: all that change its state without an
//! event, and no others.

use super::{Book, HasOrders, Ordered, Orders, Path, Scene, WithoutMerge};
use devts::membership::PeerEvent;
use devts::sim::{Machine, World};
use devts::{Context, Node, NodeHandle};
use devts_fixtures::{SECOND, with_world};
use std::cell::Cell;
use std::ops::Range;

/// This many orders are more than 1 MiB.
const LARGE: Range<u32> = 1 << 30..(1 << 30) + 250_000;

thread_local! {
    /// The number of snapshots of a [`Probe`]. A simulated world runs on one thread.
    static SNAPSHOTS: Cell<usize> = const { Cell::new(0) };
}

/// A ledger that counts its snapshots, and whose `stopping` hook books the orders in `last`.
#[derive(Default)]
struct Probe {
    orders: Orders,
    last: Orders,
}

impl HasOrders for Probe {
    fn orders(&self) -> Orders {
        self.orders.clone()
    }
}

#[devts::node("ledger")]
impl Node for Probe {
    #[on]
    fn ordered(&mut self, Ordered(order): Ordered) {
        self.orders.insert(order);
    }
    #[snapshot]
    fn snapshot(&self) -> Orders {
        SNAPSHOTS.set(SNAPSHOTS.get() + 1);
        self.orders.clone()
    }
    #[restore]
    fn restore(&mut self, orders: Orders) {
        self.orders = orders;
    }
    async fn stopping(&mut self, _: &mut Context<Self>) {
        self.orders.append(&mut self.last);
    }
}

/// A ledger that one event makes large.
#[derive(Default)]
struct Bulk(Orders);

impl HasOrders for Bulk {
    fn orders(&self) -> Orders {
        self.0.clone()
    }
}

#[devts::node("ledger")]
impl Node for Bulk {
    #[on]
    fn ordered(&mut self, Ordered(order): Ordered) {
        self.0.extend(if order == 100 { LARGE } else { order..order + 1 });
    }
    #[snapshot]
    fn snapshot(&self) -> Orders {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, orders: Orders) {
        self.0 = orders;
    }
}

/// Books an order that the ledgers have already, as soon as one of them appears.
struct Auditor;

#[devts::node("auditor")]
impl Node for Auditor {
    async fn peer(&mut self, event: PeerEvent, cx: &mut Context<Self>) {
        if let PeerEvent::Joined(member) = event {
            let auditor = cx.handle();
            cx.spawn(async move { _ = auditor.request(member.id, Book(100)).await });
        }
    }
}

/// Starts a replacement, and lets it handle ten events that the old disk will get too.
async fn with_replacement<N: HasOrders>(world: &World) -> (Scene, NodeHandle<N>) {
    let scene = Scene::after_failure::<N>(world, Path::ShopEvents).await;
    let replacement = scene.start::<N>(&scene.new, None).await;
    scene.order(&replacement, Path::ShopEvents, 100..110).await;
    (scene, replacement)
}

/// Lets the old disk return and receive the ten events while no other ledger runs. Then restarts the ledger
/// on `machine`, and returns its orders.
async fn orders_after_return<N: HasOrders>(scene: &Scene, machine: &Machine) -> Orders {
    scene.power_off(machine).await;
    scene.start::<N>(&scene.old, None).await;
    scene.start::<N>(machine, None).await.with(|ledger, _| ledger.orders()).await.unwrap()
}

async fn gives_way_after_stop<N: HasOrders>(scene: &Scene, replacement: NodeHandle<N>) -> bool {
    replacement.stop().await.unwrap();
    orders_after_return::<N>(scene, &scene.new).await.contains(&0)
}

#[test]
fn replacement_that_has_only_handled_events_gives_way() {
    with_world(1, async |world| {
        let (scene, _) = with_replacement::<WithoutMerge>(world).await;
        assert_eq!(orders_after_return::<WithoutMerge>(&scene, &scene.new).await.len(), 110);
    });
}

#[test]
#[ignore = "slow"]
fn change_that_the_donor_has_not_checked_yet_is_kept_by_its_recipient() {
    with_world(1, async |world| {
        let (scene, donor) = with_replacement::<Bulk>(world).await;
        world.sleep(130 * SECOND).await;
        donor.with(|ledger, _| ledger.0.insert(7777)).await.unwrap();
        let recipient = world.machine("third");
        scene.start::<Bulk>(&recipient, None).await;
        scene.power_off(&scene.new).await;
        assert!(orders_after_return::<Bulk>(&scene, &recipient).await.contains(&7777));
    });
}

#[test]
fn replacement_without_hooks_gives_way_after_a_graceful_restart() {
    with_world(1, async |world| {
        let (scene, replacement) = with_replacement::<WithoutMerge>(world).await;
        assert!(gives_way_after_stop(&scene, replacement).await);
    });
}

/// No comparison precedes the default `peer` hook, which runs when the old disk returns.
#[test]
#[ignore = "slow"]
fn large_replacement_without_hooks_gives_way() {
    with_world(1, async |world| {
        let (scene, replacement) = with_replacement::<Bulk>(world).await;
        world.sleep(130 * SECOND).await;
        scene.order(&replacement, Path::ShopEvents, 110..111).await;
        assert!(gives_way_after_stop(&scene, replacement).await);
    });
}

#[test]
fn stopping_hook_counts_only_if_it_changes_the_state() {
    for last in [Orders::new(), Orders::from([7777])] {
        with_world(1, async |world| {
            let (scene, replacement) = with_replacement::<Probe>(world).await;
            let is_unchanged = last.is_empty();
            replacement.with(move |ledger, _| ledger.last = last).await.unwrap();
            scene.order(&replacement, Path::ShopEvents, 110..111).await;
            assert_eq!(gives_way_after_stop(&scene, replacement).await, is_unchanged);
        });
    }
}

#[test]
fn call_that_waits_for_the_join_and_changes_nothing_does_not_count() {
    with_world(1, async |world| {
        let (scene, _) = with_replacement::<WithoutMerge>(world).await;
        let auditor = devts::join("worker:4000", Auditor).runtime(world.machine("auditor"));
        let _auditor = auditor.bind(4000).must_join().await.unwrap();
        let recipient = world.machine("third");
        scene.start::<WithoutMerge>(&recipient, None).await;
        scene.power_off(&scene.new).await;
        assert!(orders_after_return::<WithoutMerge>(&scene, &recipient).await.contains(&0));
    });
}

#[test]
fn large_state_that_is_known_to_have_changed_is_not_encoded_to_check_it_again() {
    with_world(1, async |world| {
        let scene = Scene::after_failure::<Probe>(world, Path::ShopEvents).await;
        let replacement = scene.start::<Probe>(&scene.new, None).await;
        scene.order(&replacement, Path::ShopEvents, 100..110).await;
        replacement.with(|ledger, _| ledger.orders.extend(LARGE)).await.unwrap();
        world.sleep(200 * SECOND).await;
        replacement.with(|_, _| ()).await.unwrap();
        let before = SNAPSHOTS.get();
        scene.start::<WithoutMerge>(&scene.old, None).await;
        assert_eq!(SNAPSHOTS.get(), before + 1, "only the snapshot that the old disk has requested");
    });
}
