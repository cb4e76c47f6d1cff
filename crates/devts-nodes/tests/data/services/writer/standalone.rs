//! What the writer shares with the tests of incidents: nodes that run alone on a host, and their files.

use super::notes::Notes;
use devts::rt::Runtime;
use devts::sim::Machine as Host;
use devts::{Node, NodeHandle, Result};
use devts_nodes::store::{At, Machine, OnDisk, Store, StoreHandle};
use devts_nodes::{Kv, KvHandle};
use serde::{Deserialize, Serialize};

pub(super) const PORT: u16 = 4000;
/// The command on which a buggy [`Entries`] panics.
pub(super) const POISON: &str = "poison";
/// The command that a buggy [`Entries`] loses.
pub(super) const UNLUCKY: &str = "unlucky";
/// The children that the parent job pushes in each round.
pub(super) const CHILDREN: [u64; 2] = [1, 2];

/// A state machine that lists its commands.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Entries<const IS_BUGGY: bool>(pub(super) Vec<String>);

impl<const IS_BUGGY: bool> Machine for Entries<IS_BUGGY> {
    const NAME: &'static str = "entries";
    type Command = String;
    type Reply = ();

    fn apply(&mut self, entry: String, _: &mut At) {
        match entry.as_str() {
            POISON if IS_BUGGY => panic!("planted bug"),
            UNLUCKY if IS_BUGGY => {}
            _ => self.0.push(entry),
        }
    }
}

/// Returns a note that does not fit into one frame of a snapshot.
pub(super) fn long_note() -> String {
    format!("first{}last", ".".repeat(16 << 20))
}

pub(super) fn store_on(host: &Host) -> Result<Store> {
    Ok(Store::on(Runtime::disk(host, "data/store".as_ref())?))
}

/// Starts a node that waits for no other.
pub(super) async fn start<N: Node>(host: &Host, seeds: &[&str], node: N) -> Result<NodeHandle<N>> {
    Ok(devts::join(seeds.to_vec(), node).expect(1).bind(PORT).runtime(host.clone()).await?)
}

pub(super) async fn start_store(host: &Host, seeds: &[&str]) -> Result<StoreHandle> {
    Ok(start(host, seeds, store_on(host)?).await?.into())
}

pub(super) async fn start_machine<M: Machine>(host: &Host) -> Result<StoreHandle<M>> {
    Ok(start(host, &[], store_on(host)?.machine::<M>()).await?.into())
}

pub(super) async fn start_notes(host: &Host) -> Result<(Notes, StoreHandle<OnDisk<Notes>>)> {
    let engine = Notes::open(Runtime::disk(host, "data/engine".as_ref())?)?;
    let store = start(host, &[], store_on(host)?.disk_machine(engine.clone())).await?;
    Ok((engine, store.into()))
}

pub(super) async fn start_kv(host: &Host, seeds: &[&str]) -> Result<KvHandle> {
    let node = devts::join(seeds.to_vec(), Kv::default()).expect(1).bind(PORT).data("data/kv");
    Ok(node.runtime(host.clone()).await?.into())
}
