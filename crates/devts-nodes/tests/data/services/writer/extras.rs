//! The nodes that samples have since 0.1.1: a named map, streams, and a state machine with timers.

use super::common::{DEADLINE, SECOND};
use devts::{Process, Result};
use devts_nodes::store::{At, Machine, Store, StoreHandle};
use devts_nodes::streams::{Retention, Streams};
use devts_nodes::{KvHandle, Services};
use serde::{Deserialize, Serialize};

#[derive(Clone)]
pub(super) struct Extras {
    pub(super) carts: KvHandle,
    pub(super) streams: Streams,
    pub(super) alarms: StoreHandle<Alarms>,
}

impl Extras {
    pub(super) async fn start(process: &Process, services: &Services) -> Result<Extras> {
        let carts = services.join_map(process, "carts").await?;
        let retention = Retention { age: 3600 * SECOND, ..Retention::default() };
        let streams = Streams::start_with(process, retention).await?;
        let alarms = process.join(Store::on(process.disk("alarms")?).machine::<Alarms>()).await?.into();
        Ok(Extras { carts, streams, alarms })
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Alarms {
    pub(super) rung: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    RingSoon(String),
    RingAtDeadline(String),
    Cancel(String),
    Ring(String),
}

impl Machine for Alarms {
    const NAME: &'static str = "alarms";
    type Command = Order;
    type Reply = ();

    fn apply(&mut self, order: Order, at: &mut At) {
        let soon = at.time() + SECOND;
        let mut timers = at.timers::<Self>();
        let mut set = |key: &str, time| {
            timers.set_at(key, time, &Order::Ring(key.into())).expect("the timer is within the limits");
        };
        match order {
            Order::RingSoon(key) => set(&key, soon),
            Order::RingAtDeadline(key) => set(&key, DEADLINE),
            Order::Cancel(key) => _ = timers.cancel(&key),
            Order::Ring(key) => self.rung.push(key),
        }
    }
}
