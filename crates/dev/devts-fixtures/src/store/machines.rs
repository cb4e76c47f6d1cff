//! State machines in memory, for the tests in which the machine itself is not the subject.

use bytes::Bytes;
use devts_store::{At, Machine};
use serde::{Deserialize, Serialize};

/// Counts boxes of tea. Unless `TIMES` is 1, it is a version with a bug in `apply`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Stock<const TIMES: u64 = 1> {
    pub tea: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Order {
    Tea(u64),
}

impl<const TIMES: u64> Machine for Stock<TIMES> {
    const NAME: &'static str = "stock";
    type Command = Order;
    type Reply = u64;

    fn apply(&mut self, Order::Tea(boxes): Order, _at: &mut At) -> u64 {
        self.tea += TIMES * boxes;
        self.tea
    }
}

/// Adds up its commands.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counter(pub u64);

impl Machine for Counter {
    const NAME: &'static str = "counter";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _: &mut At) {
        self.0 += amount;
    }
}

/// Keeps all its commands, so that its state grows with each.
#[derive(Default, Serialize, Deserialize)]
pub struct Book(pub Vec<Bytes>);

impl Machine for Book {
    const NAME: &'static str = "book";
    type Command = Bytes;
    type Reply = ();

    fn apply(&mut self, page: Bytes, _at: &mut At) {
        self.0.push(page);
    }
}
