//! The program's own state machine, which has timers, and its own node.

use devts::{Event, Node};
use devts_nodes::store::{At, Machine};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub(crate) const HOUR: Duration = Duration::from_secs(3600);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Alarms {
    rung: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    /// Sets one timer that fires at once, and one that stays pending.
    Set(String),
    Ring(String),
    /// Returns whether both timers of `Set` are as they should be.
    Check(String),
}

impl Machine for Alarms {
    const NAME: &'static str = "alarms";
    type Command = Order;
    type Reply = bool;

    fn apply(&mut self, order: Order, at: &mut At) -> bool {
        let mut timers = at.timers::<Self>();
        match order {
            Order::Set(key) => {
                let ring = Order::Ring(key.clone());
                timers.set_after("soon", Duration::from_millis(1), &ring).is_ok()
                    && timers.set_after(&key, HOUR, &ring).is_ok()
            }
            Order::Ring(key) => {
                self.rung.push(key);
                true
            }
            Order::Check(key) => self.rung.contains(&key) && timers.get(&key).is_some(),
        }
    }
}

#[derive(Serialize, Deserialize, Event)]
#[event("batches.add")]
pub(crate) struct Add(pub(crate) String);

#[derive(Default)]
pub(crate) struct Batches(pub(crate) Vec<String>);

#[devts::node("batches")]
impl Node for Batches {
    #[on]
    fn on_add(&mut self, Add(batch): Add) {
        self.0.push(batch);
    }

    #[snapshot]
    fn snapshot(&self) -> Vec<String> {
        self.0.clone()
    }

    #[restore]
    fn restore(&mut self, batches: Vec<String>) {
        self.0 = batches;
    }
}
