//! Issues commands and reads, and checks that they are linearizable and in order.
//!
//! The reference knows the order of the commands, so no search is needed: an operation must not see an
//! earlier version than any operation that completed before it started.

use super::machine::{Checked, NODES, Run, Testbed};
use super::reference::Command;
use super::report::Rule;
use crate::api::handle::StoreHandle;
use crate::error::StoreError;
use devts::Result;
use devts::sim::Shared;
use devts::sim::host::Rng;
use futures_util::future::{join, try_join_all};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Clients {
    run: Run,
    testbed: Arc<Testbed>,
    /// The highest version that a completed operation has seen.
    seen: Shared<usize>,
    /// The nodes and ids of the commands whose errors say that they were not applied.
    refused: Shared<Vec<(usize, u64)>>,
    /// For each node and each of its processes, the ids of the commands in the order of their calls.
    called: Shared<BTreeMap<(usize, u64), Vec<u64>>>,
}

impl Clients {
    pub(super) fn new(run: Run, testbed: Arc<Testbed>) -> Clients {
        Clients {
            run,
            testbed,
            seen: Shared::default(),
            refused: Shared::default(),
            called: Shared::default(),
        }
    }

    /// Uses one node until the future is dropped. Commands come in bursts, so that batches differ in size.
    /// Half of the bursts are spread out, so that a fault can separate their commands.
    pub(super) async fn keep_busy(&self, node: usize) -> Result {
        loop {
            self.run.sleep(Duration::from_millis(1 + self.run.below(1500))).await;
            let gap = Duration::from_millis(self.run.below(2) * self.run.below(200));
            let write = async |number| {
                self.run.sleep(gap * number as u32).await;
                self.write(node).await
            };
            let burst = try_join_all((0..=self.run.below(4)).map(write));
            join(burst, self.read(node)).await.0?;
            self.read(self.run.below(NODES as u64) as usize).await;
        }
    }

    /// Returns whether the command was acknowledged.
    pub(super) async fn write(&self, node: usize) -> Result<bool> {
        let Some(store) = self.run.node(node).map(StoreHandle::from) else { return Ok(false) };
        let id = self.run.random(); // the generator does not repeat a number
        let encoded = (self.testbed.subject.command)(&mut Rng::new(id))?;
        let earliest = self.seen.get() + 1;
        let process = self.testbed.hosts[node].with(|host| host.process);
        self.called.with(|called| called.entry((node, process)).or_default().push(id));
        let result = store.apply(Command { id, encoded }).await;
        match result {
            Ok(version) if self.version_of(id) == Some(version) => {
                self.complete(node, "command", version, earliest)
            }
            Ok(_) => self.fail(node, "a command has received the reply of another"),
            Err(StoreError::Unknown | StoreError::Stopped) => {}
            Err(_) => self.refused.with(|refused| refused.push((node, id))),
        }
        Ok(result.is_ok())
    }

    /// Returns whether the read succeeded.
    pub(super) async fn read(&self, node: usize) -> bool {
        let Some(store) = self.run.node(node).map(StoreHandle::from) else { return false };
        let machine = Checked::new(&self.testbed, node);
        let earliest = self.seen.get();
        if store.barrier().await.is_err() {
            return false;
        }
        let version = machine.with("in a read", |replica, reference| replica.read(reference));
        version.map(|version| self.complete(node, "read", version, earliest)).is_ok()
    }

    pub(super) fn check_refusals(&self) {
        if let Some((node, _)) = self.refused.get().into_iter().find(|(_, id)| self.version_of(*id).is_some())
        {
            self.fail(node, "a command was applied, although its error says that it was not");
        }
    }

    pub(super) fn check_order(&self) {
        for ((node, _), ids) in self.called.get() {
            if !ids.into_iter().filter_map(|id| self.version_of(id)).is_sorted() {
                self.testbed.fail(
                    node,
                    "for a client",
                    &Rule::ORDERED.broken("a command has been overtaken"),
                );
            }
        }
    }

    fn version_of(&self, id: u64) -> Option<usize> {
        self.testbed.reference.with(|reference| reference.version_of(id))
    }

    fn complete(&self, node: usize, operation: &str, version: usize, earliest: usize) {
        if version < earliest {
            self.fail(node, &format!("a {operation} has missed {} earlier commands", earliest - version));
        }
        self.seen.with(|seen| *seen = version.max(*seen));
        self.testbed.coverage.count(operation);
    }

    fn fail(&self, node: usize, found: &str) {
        self.testbed.fail(node, "for a client", &Rule::LINEARIZABLE.broken(found));
    }
}
