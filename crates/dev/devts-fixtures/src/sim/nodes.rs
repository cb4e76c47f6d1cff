//! Nodes that handle no events. They differ in their kinds, which name their roles in a test.

use devts::membership::PeerEvent;
use devts::{Context, Node};

pub struct Quiet;

#[devts::node("quiet")]
impl Node for Quiet {}

pub struct Gateway;

#[devts::node("gateway")]
impl Node for Gateway {}

pub struct Operator;

#[devts::node("operator")]
impl Node for Operator {}

pub struct Script;

#[devts::node("script")]
impl Node for Script {}

/// A node that has a state.
pub struct Counter(pub u64);

#[devts::node("counter")]
impl Node for Counter {
    #[snapshot]
    fn snapshot(&self) -> u64 {
        self.0
    }

    #[restore]
    fn restore(&mut self, count: u64) {
        self.0 = count;
    }
}

/// Counts the calls of its `peer` hook.
#[derive(Default)]
pub struct Observer(pub u32);

#[devts::node("observer")]
impl Node for Observer {
    async fn peer(&mut self, _: PeerEvent, _: &mut Context<Self>) {
        self.0 += 1;
    }
}
