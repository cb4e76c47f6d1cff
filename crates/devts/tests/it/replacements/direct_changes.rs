//! Tests what it costs to check a state for changes that no event has made.

use super::{HasOrders, Ordered, Orders, Path, Scene, WithoutMerge};
use devts::Node;
use devts_fixtures::{SECOND, with_world};
use std::cell::Cell;
use std::ops::Range;

/// This many orders are more than 1 MiB.
const LARGE: Range<u32> = 1 << 30..(1 << 30) + 250_000;

thread_local! {
    /// The number of snapshots of a [`Probe`]. A simulated world runs on one thread.
    static SNAPSHOTS: Cell<usize> = const { Cell::new(0) };
}

/// A ledger that counts its snapshots.
#[derive(Default)]
struct Probe {
    orders: Orders,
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
