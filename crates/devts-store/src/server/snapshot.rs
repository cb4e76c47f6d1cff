//! Sends and installs snapshots, for a follower that needs entries which the leader has discarded.
//!
//! The map alone fits into one message. The state of a state machine is streamed through a channel, and the
//! follower keeps running until it has decoded all of it.

use super::Server;
use super::context::Cx;
use crate::compat::machine_entries::{self, Part};
use crate::machine::replay::DecodedMachine;
use crate::raft::members::short;
use crate::raft::message::{Body, Packet};
use crate::storage::blob::Blob;
use crate::storage::discard::discard;
use crate::storage::encoded::EncodedMachine;
use crate::storage::map::Map;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use bytes::Bytes;
use devts::toolkit::{format_size, unblock_disk};
use devts::{Channel, Cluster, Event, NodeId};
use log::Level;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::snapshot";

const PIECE: usize = 64 << 10;
/// How much of a state is read from or written to a file at a time.
const DISK_BATCH: usize = 1 << 20;
/// How often a received snapshot checks whether the compaction that it waits for has finished.
const COMPACTION_POLL: Duration = Duration::from_millis(50);

/// Opens a channel for a snapshot with a state machine. The values of its parts follow in pieces, and the
/// follower closes the channel once it has handled the snapshot.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.snapshot", background)]
pub(crate) struct SnapshotOffer {
    /// The snapshot without the state.
    packet: Packet,
    /// The key, the version and the length of each part.
    parts: Vec<(String, u64, u64)>,
}

/// A snapshot that has arrived completely, but is not decoded yet.
struct ReceivedSnapshot {
    /// The snapshot without the state.
    packet: Packet,
    encoded: EncodedMachine,
    /// The leader sends no further snapshot while this is open.
    channel: Channel<(), Bytes>,
}

/// Returns the encoded state machine in a snapshot packet.
fn machine(packet: &mut Packet) -> Option<&mut EncodedMachine> {
    match &mut packet.body {
        Body::InstallSnapshot { map, .. } => Some(&mut map.machine),
        _ => None,
    }
}

/// Formats the size of a state and its commands for a log line.
fn length(state: &EncodedMachine) -> String {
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
        log_line(cx, Level::Info, LOG_TARGET, text);
        self.transfers.start_sending(to);
        cx.then(send(Cluster::clone(cx), node, packet), move |server, cx, _| {
            server.transfers.finish_sending(to, cx.now()); // after a failure, Raft requests another snapshot
        });
    }

    /// Receives a snapshot with a state machine, unless another one is being received or the disk is full.
    pub(crate) fn receive_snapshot(
        &mut self,
        offer: SnapshotOffer,
        channel: Channel<(), Bytes>,
        cx: &mut Cx,
    ) {
        let is_own = self.replica.as_ref().is_some_and(|replica| replica.store_id() == offer.packet.store_id);
        if !is_own || self.journal.is_full() || !self.transfers.start_receiving() {
            return;
        }
        let received = async move {
            let encoded = receive(&channel, offer.parts).await?;
            Some(ReceivedSnapshot { packet: offer.packet, encoded, channel })
        };
        cx.then(received, |server, cx, received| {
            let Some(received) = received else { return server.transfers.finish_receiving() };
            let sender = short(received.channel.peer());
            let text = format!("received a snapshot ({}) from node {sender}", length(&received.encoded));
            log_line(cx, Level::Info, LOG_TARGET, text);
            server.decode_snapshot(received, cx);
        });
    }

    /// Decodes a snapshot on another thread, and passes it to the replica.
    ///
    /// A running compaction has to finish first, and none starts until the snapshot is handled. Otherwise the
    /// node would hold three decoded states: the running one, the compaction's and the snapshot's.
    fn decode_snapshot(&mut self, received: ReceivedSnapshot, cx: &mut Cx) {
        if self.machine.is_compacting() {
            return cx.then(cx.sleep(COMPACTION_POLL), |server, cx, ()| server.decode_snapshot(received, cx));
        }
        let ReceivedSnapshot { mut packet, mut encoded, channel } = received;
        let machine_type = self.machine_type;
        let decoded = unblock_disk(cx, move || (DecodedMachine::of(machine_type, &mut encoded), encoded));
        cx.then(decoded, move |server, cx, (loaded, encoded)| {
            server.transfers.finish_receiving();
            let Some(state) = machine(&mut packet) else { return };
            *state = encoded.clone();
            let mut loaded = match loaded {
                Ok(loaded) => Some(loaded),
                Err(why) => return server.halt(why, cx),
            };
            server.receive(packet, &mut loaded, cx);
            // If the snapshot was not installed, these are the last references.
            discard(cx, (encoded, loaded));
            drop(channel);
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
        loaded: &mut Option<DecodedMachine>,
        cx: &Cx,
    ) -> Result<(), String> {
        let replica = self.replica.as_ref().expect("the replica has just received the snapshot");
        self.watchers.replaced(&old, replica.map(), replica.applied());
        self.writers.forget(replica.applied_at());
        let loaded = match loaded.take() {
            Some(loaded) => loaded,
            None => DecodedMachine::of(self.machine_type, &mut replica.map().machine.clone())?,
        };
        self.machine.restore(loaded, cx);
        discard(cx, old);
        Ok(())
    }
}

async fn send(node: Cluster, to: NodeId, mut packet: Packet) -> devts::Result {
    let state = machine(&mut packet).map(std::mem::take).unwrap_or_default();
    let entries: Vec<Part> = machine_entries::to_parts(state).collect();
    let parts = entries.iter().map(|part| (part.key.clone(), part.version, part.value.len()));
    let sent = async {
        let channel: Channel<Bytes, ()> =
            node.open(to, SnapshotOffer { packet, parts: parts.collect() }).await?;
        for part in &entries {
            send_blob(&node, &channel, part.value.clone()).await?;
        }
        Ok(channel.recv().await.map(drop)?)
    };
    let sent = sent.await;
    discard(&node, entries);
    sent
}

async fn send_blob(node: &Cluster, channel: &Channel<Bytes, ()>, mut blob: Blob) -> devts::Result {
    while !blob.is_empty() {
        let batch = match blob.split_to(DISK_BATCH as u64) {
            Blob::Memory(bytes) => bytes,
            in_file => unblock_disk(node, move || in_file.into_bytes()).await?,
        };
        for piece in batch.chunks(PIECE) {
            channel.send(batch.slice_ref(piece)).await?;
        }
    }
    Ok(())
}

/// Receives the parts of a state. Returns `None` if the channel closes early.
async fn receive(channel: &Channel<(), Bytes>, parts: Vec<(String, u64, u64)>) -> Option<EncodedMachine> {
    let mut entries = Vec::new();
    for (key, version, len) in parts {
        let mut value = Vec::with_capacity(len as usize);
        while (value.len() as u64) < len {
            value.extend_from_slice(&channel.recv().await.ok()??);
        }
        entries.push(Part { key, value: Bytes::from(value).into(), version });
    }
    machine_entries::assemble(entries).ok()
}
