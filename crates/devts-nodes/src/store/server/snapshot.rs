//! Snapshots: a follower that lacks entries which the leader no longer has gets the map.
//!
//! The map alone fits into a message. With the state of a machine it goes through a channel, in pieces, and the follower goes on until it has decoded all.

use super::apply::discard;
use super::membership::short;
use crate::store::api::node::Store;
use crate::store::machine::Machine;
use crate::store::machine::replay::Loaded;
use crate::store::raft::message::{Body, Packet};
use crate::store::storage::encoded::Encoded;
use crate::store::storage::map::Versioned;
use crate::store::storage::record::DiskId;
use bytes::Bytes;
use devts::__private::{log_line, on_disk, size};
use devts::{Channel, ChannelError, Cluster, Context, Event, NodeId};
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A follower gets no other snapshot for this time after the last one.
const RETRY: Duration = Duration::from_secs(3);
const PIECE: usize = 64 << 10;

/// The snapshots that a node sends and gets.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// When each follower can get the next one.
    next: BTreeMap<DiskId, Duration>,
    /// Whether one arrives now.
    arrives: bool,
}

/// Opens a channel for the state of a machine. The values of its parts follow, in pieces. The follower drops its end once it has taken them.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.snapshot")]
pub(crate) struct Offer {
    /// The snapshot without the state.
    packet: Packet,
    /// The key, the version and the length of each part.
    parts: Vec<(String, u64, u64)>,
}

/// The state of the machine in a snapshot.
fn machine(packet: &mut Packet) -> Option<&mut Encoded> {
    match &mut packet.body {
        Body::Snapshot { map, .. } => Some(&mut map.machine),
        _ => None,
    }
}

/// The length of a state with its commands, for the log.
fn length(state: &Encoded) -> String {
    size(state.state_len() + state.commands_len())
}

impl<M: Machine> Store<M> {
    /// Sends a follower the map, unless it is getting one.
    pub(crate) fn send_snapshot(&mut self, to: DiskId, cx: &mut Context<Store<M>>) {
        let is_due = self.snapshots.next.get(&to).is_none_or(|next| cx.now() >= *next);
        let Some((replica, node)) = self.replica.as_ref().zip(self.members.node(to)).filter(|_| is_due)
        else {
            return;
        };
        let Some(packet) = replica.snapshot() else { return };
        if M::NAME.is_empty() {
            self.snapshots.next.insert(to, cx.now() + RETRY);
            return self.send(to, packet, cx);
        }
        let len = length(&replica.map().machine);
        let text = format!("sends node {} the state of `{}`, {len}", short(node), M::NAME);
        log_line(cx, Level::Info, module_path!(), text);
        self.snapshots.next.insert(to, Duration::MAX);
        cx.then(send(Cluster::clone(cx), node, packet), move |store, cx, _| {
            store.snapshots.next.insert(to, cx.now() + RETRY); // a follower that still lacks entries says so
        });
    }

    /// Takes a snapshot with the state of a machine, unless another one arrives or the disk has no room.
    pub(crate) fn accept(&mut self, offer: Offer, cx: &mut Context<Store<M>>) -> devts::Result {
        let (channel, node) = (cx.accept::<Bytes, ()>()?, Cluster::clone(cx));
        let is_own = self.replica.as_ref().is_some_and(|replica| replica.store_id() == offer.packet.store_id);
        if !is_own || self.journal.is_full() || std::mem::replace(&mut self.snapshots.arrives, true) {
            return Ok(());
        }
        let arrived = async move {
            let Offer { mut packet, parts } = offer;
            let mut encoded = receive(&channel, parts).await?;
            let text = format!("has got the state from node {}, {}", short(channel.peer()), length(&encoded));
            log_line(&node, Level::Info, module_path!(), text);
            let (loaded, encoded) = on_disk(&node, move || (Loaded::of(&mut encoded), encoded)).await;
            *machine(&mut packet)? = encoded;
            Some((packet, loaded, channel))
        };
        cx.then(arrived, |store, cx, arrived| {
            store.snapshots.arrives = false;
            match arrived {
                Some((mut packet, Ok(loaded), _channel)) => {
                    let (encoded, mut loaded) = (machine(&mut packet).cloned(), Some(loaded));
                    store.receive(packet, &mut loaded, cx);
                    discard(cx, (encoded, loaded)); // the node may not have taken them
                }
                Some((_, Err(why), _)) => store.halt(why, cx),
                None => {}
            }
        });
        Ok(())
    }
}

async fn send(node: Cluster, to: NodeId, mut packet: Packet) -> Result<(), ChannelError> {
    let state = machine(&mut packet).map(std::mem::take).unwrap_or_default();
    let entries: Vec<(String, Versioned)> = state.into_entries().collect();
    let parts = entries.iter().map(|(key, part)| (key.clone(), part.version, part.value.len() as u64));
    let sent = async {
        let channel: Channel<Bytes, ()> = node.open(to, Offer { packet, parts: parts.collect() }).await?;
        for (_, Versioned { value, .. }) in &entries {
            for piece in value.chunks(PIECE) {
                channel.send(value.slice_ref(piece)).await?;
            }
        }
        channel.recv().await.map(drop)
    };
    let sent = sent.await;
    discard(&node, entries);
    sent
}

/// `None` if the channel ends early.
async fn receive(channel: &Channel<(), Bytes>, parts: Vec<(String, u64, u64)>) -> Option<Encoded> {
    let mut entries = BTreeMap::new();
    for (key, version, len) in parts {
        let mut value = Vec::with_capacity(len as usize);
        while (value.len() as u64) < len {
            value.extend_from_slice(&channel.recv().await.ok()??);
        }
        entries.insert(key, Versioned { value: value.into(), version });
    }
    Some(Encoded::take(&mut entries))
}
