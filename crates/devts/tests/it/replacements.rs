//! Tests an old disk that returns after an empty replacement has taken over. Runs in virtual time.

mod direct_changes;

use crate::common::workers::{Worker, worker};
use devts::__private::backup::{BackupRequest, BackupResponse, Generation, Mode};
use devts::sim::{Fault, Machine, World};
use devts::{Context, Event, Node, NodeHandle};
use devts_fixtures::{SECOND, with_world};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

type Orders = BTreeSet<u32>;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("shop.ordered")]
struct Ordered(u32);

/// Changes the state without an event.
#[derive(Serialize, Deserialize, Event)]
#[event("ledger.book", reply = bool)]
struct Book(u32);

trait HasOrders: Node + Default {
    fn orders(&self) -> Orders;
}

macro_rules! ledger {
    ($node:ident, #[$snapshot:meta], { $($other_hooks:tt)* }) => {
        #[derive(Default)]
        struct $node(Orders);

        impl HasOrders for $node {
            fn orders(&self) -> Orders {
                self.0.clone()
            }
        }

        #[devts::node("ledger")]
        impl Node for $node {
            #[on]
            fn ordered(&mut self, Ordered(order): Ordered) {
                self.0.insert(order);
            }
            #[on]
            fn book(&mut self, Book(order): Book) -> bool {
                self.0.insert(order)
            }
            #[$snapshot]
            fn snapshot(&self) -> Orders {
                self.0.clone()
            }
            #[restore]
            fn restore(&mut self, orders: Orders) {
                self.0 = orders;
            }
            $($other_hooks)*
        }
    };
}

ledger!(WithMerge, #[snapshot], {
    #[merge]
    fn merge(&mut self, orders: Orders) {
        self.0.extend(orders);
    }
});
ledger!(WithoutMerge, #[snapshot], {});
ledger!(InBackground, #[snapshot(in_background)], {});
ledger!(Importing, #[snapshot], {
    async fn joined(&mut self, _: &mut Context<Self>) -> devts::Result {
        self.0.extend(1000..1005);
        Ok(())
    }
});

/// How orders reach a ledger.
#[derive(Clone, Copy, Debug)]
enum Path {
    ShopEvents,
    OwnEvents,
    Requests,
}

struct Scene {
    world: World,
    shop: NodeHandle<Worker>,
    old: Machine,
    new: Machine,
}

impl Scene {
    /// Lets a ledger store the orders below 100, and switches its machine off.
    async fn after_failure<N: HasOrders>(world: &World, path: Path) -> Scene {
        Scene::after_failure_with::<N>(world, path, 0..100).await
    }

    async fn after_failure_with<N: HasOrders>(world: &World, path: Path, orders: Range<u32>) -> Scene {
        let shop = worker(world).await;
        let scene =
            Scene { world: world.clone(), shop, old: world.machine("old"), new: world.machine("new") };
        let ledger = scene.start::<N>(&scene.old, None).await;
        scene.order(&ledger, path, orders).await;
        scene.power_off(&scene.old).await;
        scene
    }

    /// Starts a ledger, and gives it time to exchange states with the other one.
    async fn start<N: HasOrders>(&self, machine: &Machine, events_from: Option<&[&str]>) -> NodeHandle<N> {
        let mut builder = devts::join("worker:4000", N::default()).runtime(machine.start()).must_join();
        if let Some(kinds) = events_from {
            builder = builder.events_from(kinds);
        }
        let ledger = builder.bind(4000).bootstrap(true).data("ledger").await.unwrap();
        self.world.sleep(30 * SECOND).await;
        ledger
    }

    async fn order<N: Node>(&self, ledger: &NodeHandle<N>, path: Path, orders: Range<u32>) {
        for order in orders {
            match path {
                Path::ShopEvents => self.shop.emit(Ordered(order)).await.unwrap(),
                Path::OwnEvents => ledger.emit(Ordered(order)).include_self().await.unwrap(),
                Path::Requests => _ = self.shop.request(ledger.id(), Book(order)).await.unwrap(),
            }
        }
        self.world.sleep(10 * SECOND).await;
    }

    async fn power_off(&self, machine: &Machine) {
        self.world.apply(&Fault::power_off(machine.id())).unwrap();
        self.world.sleep(10 * SECOND).await;
    }

    /// Returns the number of orders on the old and on the new disk. Each starts alone for that.
    async fn stored<N: HasOrders>(&self) -> [usize; 2] {
        self.power_off(&self.old).await;
        self.power_off(&self.new).await;
        let mut counts = [0; 2];
        for (count, machine) in counts.iter_mut().zip([&self.old, &self.new]) {
            let ledger = self.start::<N>(machine, None).await;
            *count = ledger.with(|ledger, _| ledger.orders().len()).await.unwrap();
            self.power_off(machine).await;
        }
        counts
    }
}

/// Returns the number of orders on both disks, if the old one has got 100 and its replacement 10.
fn after_return<N: HasOrders>(old: Path, new: Path, events_from: Option<&[&str]>) -> [usize; 2] {
    with_world(1, async |world| {
        let scene = Scene::after_failure::<N>(world, old).await;
        let replacement = scene.start::<N>(&scene.new, events_from).await;
        scene.order(&replacement, new, 100..110).await;
        scene.start::<N>(&scene.old, None).await;
        scene.stored::<N>().await
    })
}

#[test]
fn old_disk_and_its_replacement_merge_however_their_changes_were_made() {
    for old in [Path::ShopEvents, Path::OwnEvents, Path::Requests] {
        for new in [Path::ShopEvents, Path::OwnEvents, Path::Requests] {
            assert_eq!(after_return::<WithMerge>(old, new, None), [110, 110], "{old:?}, then {new:?}");
        }
    }
}

#[test]
fn old_disk_keeps_the_events_that_its_replacement_ignores() {
    let narrow = Some(&["till"][..]);
    assert_eq!(after_return::<WithMerge>(Path::ShopEvents, Path::OwnEvents, narrow), [110, 110]);
    assert_eq!(after_return::<WithoutMerge>(Path::ShopEvents, Path::OwnEvents, narrow), [100, 10]);
}

#[test]
fn old_disk_without_merge_keeps_its_state_and_reports_the_conflict() {
    assert_eq!(after_return::<WithoutMerge>(Path::Requests, Path::OwnEvents, None), [100, 10]);
    with_world(1, async |world| {
        let scene = Scene::after_failure::<WithoutMerge>(world, Path::Requests).await;
        let replacement = scene.start::<WithoutMerge>(&scene.new, None).await;
        scene.order(&replacement, Path::OwnEvents, 100..110).await;
        let old = scene.start::<WithoutMerge>(&scene.old, None).await;
        let report = old.why(old.id()).await.unwrap().to_string();
        assert!(report.contains("has started empty at another time"), "{report}");
    });
}

#[test]
fn replacement_without_merge_keeps_the_changes_that_no_event_has_made() {
    for old in [Path::OwnEvents, Path::Requests] {
        assert_eq!(after_return::<WithoutMerge>(old, Path::Requests, None), [100, 10], "{old:?}");
    }
}

#[test]
fn unchanged_replacement_without_merge_takes_the_state_of_the_old_disk() {
    with_world(1, async |world| {
        let scene = Scene::after_failure::<WithoutMerge>(world, Path::Requests).await;
        let replacement = scene.start::<WithoutMerge>(&scene.new, None).await;
        assert_eq!(replacement.with(|ledger, _| ledger.0.len()).await.unwrap(), 0);
        scene.start::<WithoutMerge>(&scene.old, None).await;

        // From now on they are ordinary replicas, which restore each other's snapshots.
        scene.power_off(&scene.old).await;
        scene.order(&replacement, Path::OwnEvents, 100..110).await;
        scene.start::<WithoutMerge>(&scene.old, None).await;
        assert_eq!(scene.stored::<WithoutMerge>().await, [110, 110]);
    });
}

#[test]
fn replacement_keeps_a_large_state_whose_changes_it_could_not_check() {
    with_world(1, async |world| {
        let scene = Scene::after_failure::<InBackground>(world, Path::Requests).await;
        let replacement = scene.start::<InBackground>(&scene.new, None).await;
        replacement.with(|ledger, _| ledger.0.extend(1 << 30..(1 << 30) + 250_000)).await.unwrap();
        world.sleep(130 * SECOND).await;
        scene.start::<InBackground>(&scene.old, None).await;
        assert_eq!(replacement.with(|ledger, _| ledger.0.len()).await.unwrap(), 250_000);
    });
}

#[test]
fn replacement_keeps_what_its_joined_hook_has_imported() {
    with_world(1, async |world| {
        let scene = Scene::after_failure::<WithoutMerge>(world, Path::Requests).await;
        scene.start::<Importing>(&scene.new, None).await;
        scene.start::<WithoutMerge>(&scene.old, None).await;
        assert_eq!(scene.stored::<WithoutMerge>().await, [100, 5]);
    });
}

#[test]
fn replacement_gives_way_if_the_old_disk_has_started_with_the_same_import() {
    with_world(1, async |world| {
        let scene = Scene::after_failure::<Importing>(world, Path::Requests).await;
        scene.start::<Importing>(&scene.new, None).await;
        scene.start::<Importing>(&scene.old, None).await;
        assert_eq!(scene.stored::<Importing>().await, [105, 105]);
    });
}

fn after_return_of_unchanged_disk<N: HasOrders>(path: Path, orders: Range<u32>) -> [usize; 2] {
    with_world(1, async |world| {
        let scene = Scene::after_failure_with::<N>(world, path, 0..0).await;
        let replacement = scene.start::<N>(&scene.new, None).await;
        scene.order(&replacement, path, orders).await;
        scene.start::<N>(&scene.old, None).await;
        scene.stored::<N>().await
    })
}

#[test]
fn unchanged_old_disk_takes_the_state_of_its_replacement() {
    for path in [Path::ShopEvents, Path::OwnEvents, Path::Requests] {
        assert_eq!(after_return_of_unchanged_disk::<WithoutMerge>(path, 0..10), [10, 10], "{path:?}");
        assert_eq!(after_return_of_unchanged_disk::<Importing>(path, 0..10), [15, 15], "{path:?}");
    }
}

async fn backup_request<N: Node>(ledger: &NodeHandle<N>, request: BackupRequest) -> BackupResponse {
    ledger.request(ledger.id(), request).await.unwrap()
}

#[test]
fn old_disk_keeps_what_is_missing_from_the_backup_on_its_replacement() {
    with_world(1, async |world| {
        let scene = Scene::after_failure::<WithMerge>(world, Path::Requests).await;
        let old = scene.start::<WithMerge>(&scene.old, None).await;
        let saved = backup_request(&old, BackupRequest::Save { after: Vec::new() }).await;
        let BackupResponse::Transfer { transfer, .. } = saved else { panic!("{saved:?}") };
        let read = backup_request(&old, BackupRequest::Read { transfer, offset: 0 }).await;
        let BackupResponse::Piece(piece) = read else { panic!("{read:?}") };
        scene.order(&old, Path::Requests, 100..150).await;
        scene.power_off(&scene.old).await;

        let replacement = scene.start::<WithMerge>(&scene.new, None).await;
        let created = backup_request(&replacement, BackupRequest::Create).await;
        let BackupResponse::Transfer { transfer, .. } = created else { panic!("{created:?}") };
        backup_request(&replacement, BackupRequest::Write { transfer, piece }).await;
        let generation = Generation::default();
        let install = BackupRequest::Install { transfer, mode: Mode::Keep, after: Vec::new(), generation };
        backup_request(&replacement, install).await;
        assert_eq!(replacement.with(|ledger, _| ledger.0.len()).await.unwrap(), 100);
        scene.start::<WithMerge>(&scene.old, None).await;
        assert_eq!(scene.stored::<WithMerge>().await, [150, 150]);
    });
}
