//! A node that books lines and can persist them, and the calls to a simulated cluster of such nodes.

use devts::sim::SimCluster;
use devts::{Bytes, Context, Event, Node, NodeHandle, NodeId, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("ledger.booked")]
pub(crate) struct Booked(pub(crate) u64);

#[derive(Serialize, Deserialize, Event)]
#[event("ledger.book", reply = bool)]
pub(crate) struct Book(pub(crate) u64);

/// Makes the handler emit an event and then await a request to another node.
#[derive(Serialize, Deserialize, Event)]
#[event("ledger.copy", reply = bool)]
pub(crate) struct Copy(pub(crate) u64, pub(crate) NodeId);

/// A ledger line with a payload of arbitrary size.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event("ledger.scanned")]
pub(crate) struct Scanned(pub(crate) u64, pub(crate) Bytes);

#[derive(Default)]
pub(crate) struct Ledger(pub(crate) BTreeSet<u64>);

#[devts::node("ledger")]
impl Node for Ledger {
    #[on]
    fn book(&mut self, Book(line): Book, cx: &mut Context<Self>) -> Result<bool> {
        cx.emit(Booked(line))?;
        Ok(self.0.insert(line))
    }
    #[on]
    async fn copy(&mut self, Copy(line, to): Copy, cx: &mut Context<Self>) -> Result<bool> {
        cx.emit(Booked(line))?;
        self.0.insert(line);
        Ok(cx.request(to, Book(line + 1)).await?)
    }
    #[on]
    fn booked(&mut self, Booked(line): Booked) {
        self.0.insert(line);
    }
    #[on]
    fn scanned(&mut self, Scanned(line, _): Scanned) {
        self.0.insert(line);
    }
    #[snapshot]
    fn snapshot(&self) -> BTreeSet<u64> {
        self.0.clone()
    }
    #[restore]
    fn restore(&mut self, lines: BTreeSet<u64>) {
        self.0 = lines;
    }
    #[merge]
    fn merge(&mut self, lines: BTreeSet<u64>) {
        self.0.extend(lines);
    }
}

pub(crate) const SEEDS: [&str; 3] = ["n1:4000", "n2:4000", "n3:4000"];

pub(crate) fn running(cluster: &SimCluster<Ledger>, node: usize) -> NodeHandle<Ledger> {
    cluster.node(node).unwrap_or_else(|| panic!("n{} does not run", node + 1))
}

pub(crate) async fn book(cluster: &SimCluster<Ledger>, node: usize, lines: Range<u64>) {
    let node = running(cluster, node);
    for line in lines {
        node.request(node.id(), Book(line)).await.unwrap();
    }
}

pub(crate) async fn lines(cluster: &SimCluster<Ledger>, node: usize) -> BTreeSet<u64> {
    running(cluster, node).with(|ledger, _| ledger.0.clone()).await.unwrap()
}

/// Asserts that each of the nodes has exactly these lines.
pub(crate) async fn assert_lines(cluster: &SimCluster<Ledger>, nodes: Range<usize>, expected: Range<u64>) {
    for node in nodes {
        assert_eq!(lines(cluster, node).await, expected.clone().collect(), "n{}", node + 1);
    }
}

/// Stops a node gracefully.
pub(crate) async fn stop(cluster: &SimCluster<Ledger>, node: usize) {
    running(cluster, node).stop().await.unwrap();
}
