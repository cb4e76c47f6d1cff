//! The program's own store, whose state machine is in memory or on disk.

use super::board::{Board, Effect};
use super::hardware::{Hardware, MACHINE_COST};
use super::plan::Engine;
use bytes::Bytes;
use devts::{FeedItem, Process, Result};
use devts_fixtures::SECOND;
use devts_fixtures::cpu::compute;
use devts_fixtures::disks::directory;
use devts_fixtures::load::Outcome;
use devts_fixtures::store::ledger::{Appended, COSTLY, Ledger};
use devts_fixtures::store::workload::outcome;
use devts_store::{At, DiskMachine, Machine, OnDisk, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The name of both machines, which have the same commands.
pub(super) const NAME: &str = <Ledger as DiskMachine>::NAME;

/// The counterpart of a [`Ledger`] in memory.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Counter(u64);

impl Machine for Counter {
    const NAME: &'static str = NAME;
    type Command = Bytes;
    type Reply = ();

    fn apply(&mut self, entry: Bytes, at: &mut At) {
        if entry == COSTLY {
            compute(MACHINE_COST);
        }
        at.announce(&entry, || Appended(entry.clone()));
        self.0 += 1;
    }
}

pub(super) enum AnyStore {
    Memory(StoreHandle<Counter>),
    Disk(StoreHandle<OnDisk<Ledger>>),
}

/// Evaluates an expression with the handle in an [`AnyStore`], whatever its engine.
macro_rules! with_store {
    ($any:expr, |$store:ident| $body:expr) => {
        match $any {
            $crate::store::AnyStore::Memory($store) => $body,
            $crate::store::AnyStore::Disk($store) => $body,
        }
    };
}
pub(super) use with_store;

impl AnyStore {
    pub(super) async fn join(process: &Process, engine: Engine, hardware: &Hardware) -> Result<AnyStore> {
        let store = Store::on(directory(&hardware.host, "store"));
        Ok(match engine {
            Engine::Memory => {
                let node = process.join(store.machine::<Counter>()).runtime(hardware.for_store_in_memory());
                AnyStore::Memory(node.await?.into())
            }
            Engine::Disk => {
                let ledger = Ledger::open(directory(&hardware.host, "engine"))?;
                ledger.hook.with(|hook| *hook = Some(hardware.ledger_hook()));
                AnyStore::Disk(process.join(store.disk_machine(ledger)).await?.into())
            }
        })
    }

    pub(super) fn within(&self, timeout: Option<Duration>) -> AnyStore {
        match self {
            AnyStore::Memory(store) => AnyStore::Memory(timeout.map_or(store.clone(), |t| store.within(t))),
            AnyStore::Disk(store) => AnyStore::Disk(timeout.map_or(store.clone(), |t| store.within(t))),
        }
    }

    pub(super) async fn command(&self) -> Outcome {
        with_store!(self, |store| outcome(store.apply(COSTLY.into()).await))
    }

    pub(super) async fn read(&self) -> Outcome {
        match self {
            AnyStore::Memory(store) => outcome(store.read(|_| compute(MACHINE_COST)).await),
            AnyStore::Disk(store) => outcome(store.barrier().await),
        }
    }

    /// Applies a command that takes no time, and whose event has this number.
    pub(super) async fn announce(&self, number: u64) -> Outcome {
        with_store!(self, |store| outcome(store.apply(format!("{NUMBER}{number}").into()).await))
    }

    /// Starts a subscriber that posts the numbers of [`AnyStore::announce`].
    pub(super) fn subscribe(&self, instance: usize, board: Board) {
        with_store!(self, |store| store.node().spawn(post_numbers(store.clone(), instance, board)));
    }
}

const NUMBER: &str = "number ";

async fn post_numbers<M: Machine>(store: StoreHandle<M>, instance: usize, board: Board) {
    let mut feed = loop {
        match store.subscribe::<Appended, _>(NUMBER, |_| ()).await {
            Ok(((), feed)) => break feed,
            Err(_) => store.node().sleep(SECOND).await,
        }
    };
    while let Some(item) = feed.next().await {
        if let FeedItem::Item(announced) = item {
            let number = str::from_utf8(&announced.events[0].0[NUMBER.len()..]).unwrap().parse().unwrap();
            board.post(Effect::Received { instance, number });
        }
    }
}
