//! The state machine of the `bank` example: account balances, changed by payment commands.

use devts_store::{At, Machine};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Bank(pub(crate) BTreeMap<String, i64>);

#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    Pay { from: String, to: String, amount: i64 },
}

impl Machine for Bank {
    const NAME: &'static str = "bank";
    type Command = Order;
    type Reply = i64;

    fn apply(&mut self, Order::Pay { from, to, amount }: Order, _at: &mut At) -> i64 {
        *self.0.entry(from).or_default() -= amount;
        let account = self.0.entry(to).or_default();
        *account += amount;
        *account
    }
}
