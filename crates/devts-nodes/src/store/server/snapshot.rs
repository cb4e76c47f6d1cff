//! Sends and installs snapshots, for a follower that needs entries which the leader has discarded.
//!
//! The map alone fits into one message. The state of a state machine is streamed through a channel, and the
//! follower keeps running until it has decoded all of it.

use super::Server;
use super::context::Cx;
use crate::store::machine::replay::Loaded;
use crate::store::raft::members::short;
use crate::store::raft::message::{Body, Packet};
use crate::store::storage::discard::discard;
use crate::store::storage::encoded::Encoded;
use crate::store::storage::map::{Map, Versioned};
use crate::store::storage::record::DiskId;
use bytes::Bytes;
use devts::toolkit::{format_size, log_line, unblock_disk};
use devts::{Channel, ChannelError, Cluster, Event, NodeId};
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const PIECE: usize = 64 << 10;

/// Opens a channel for a snapshot with a state machine. The values of its parts follow in pieces, and the
/// follower closes the channel once it has handled the snapshot.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.snapshot")]
pub(crate) struct Offer {
    /// The snapshot without the state.
    packet: Packet,
    /// The key, the version and the length of each part.
    parts: Vec<(String, u64, u64)>,
}

/// Returns the encoded state machine in a snapshot packet.
fn machine(packet: &mut Packet) -> Option<&mut Encoded> {
    match &mut packet.body {
        Body::Snapshot { map, .. } => Some(&mut map.machine),
        _ => None,
    }
}

/// Formats the size of a state and its commands for a log line.
fn length(state: &Encoded) -> String {
    format_size(state.state_len() + state.commands_len())
}

impl Server {
    /// Sends a snapshot to a follower, unless one is in progress or was sent very recently.
    pub(super) fn send_snapshot(&mut self, to: DiskId, cx: &mut Cx) {
        let is_due = self.transfers.may_send(to, cx.now());
        let Some((replica, node)) = self.replica.as_ref().zip(self.members.node(to)).filter(|_| is_due)
        else {
            return;
        };
        let Some(packet) = replica.snapshot() else { return };
        if self.machine_type.is_none() {
            self.transfers.finish_sending(to, cx.now());
            return self.send(to, packet, cx);
        }
        let len = length(&replica.map().machine);
        let text =
            format!("sending the state of `{}` ({len}) to node {}", self.machine_type.name, short(node));
        log_line(cx, Level::Info, module_path!(), text);
        self.transfers.start_sending(to);
        cx.then(send(Cluster::clone(cx), node, packet), move |server, cx, _| {
            server.transfers.finish_sending(to, cx.now()); // after a failure, Raft requests another snapshot
        });
    }

    /// Receives a snapshot with a state machine, unless another one is being received or the disk is full.
    pub(crate) fn receive_snapshot(&mut self, offer: Offer, channel: Channel<(), Bytes>, cx: &mut Cx) {
        let node = Cluster::clone(cx);
        let machine_type = self.machine_type;
        let is_own = self.replica.as_ref().is_some_and(|replica| replica.store_id() == offer.packet.store_id);
        if !is_own || self.journal.is_full() || !self.transfers.start_receiving() {
            return;
        }
        let arrived = async move {
            let Offer { mut packet, parts } = offer;
            let mut encoded = receive(&channel, parts).await?;
            let text =
                format!("received a snapshot ({}) from node {}", length(&encoded), short(channel.peer()));
            log_line(&node, Level::Info, module_path!(), text);
            let (loaded, encoded) =
                unblock_disk(&node, move || (Loaded::of(machine_type, &mut encoded), encoded)).await;
            *machine(&mut packet)? = encoded;
            Some((packet, loaded, channel))
        };
        cx.then(arrived, |server, cx, arrived| {
            server.transfers.finish_receiving();
            match arrived {
                Some((mut packet, Ok(loaded), _channel)) => {
                    let encoded = machine(&mut packet).cloned();
                    let mut loaded = Some(loaded);
                    server.receive(packet, &mut loaded, cx);
                    // If the snapshot was not installed, these are the last references.
                    discard(cx, (encoded, loaded));
                }
                Some((_, Err(why), _)) => server.halt(why, cx),
                None => {}
            }
        });
    }

    /// Completes the installation of a snapshot, after the replica has replaced `old` with the snapshot's
    /// map.
    ///
    /// Takes the state machine out of `loaded`. That is empty only for a store without a state machine, whose
    /// snapshots arrive as plain messages.
    pub(super) fn install_snapshot(
        &mut self,
        old: Map,
        loaded: &mut Option<Loaded>,
        cx: &Cx,
    ) -> Result<(), String> {
        let replica = self.replica.as_ref().expect("the replica has just received the snapshot");
        self.watchers.replaced(&old, replica.map(), replica.applied());
        self.writers.forget(replica.applied_at());
        let loaded = match loaded.take() {
            Some(loaded) => loaded,
            None => Loaded::of(self.machine_type, &mut replica.map().machine.clone())?,
        };
        self.machine.restore(loaded, cx);
        discard(cx, old);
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

/// Receives the parts of a state. Returns `None` if the channel closes early.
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
