//! Sends and installs snapshots, for a follower that needs entries which the leader has discarded.
//!
//! The map alone fits into one message. The state of a state machine is streamed through a channel, and the
//! follower keeps running until it has decoded all of it.

pub(crate) mod pieces;

use crate::disk_machine::image::Image;
use crate::disk_machine::transfer::Transfer;
use crate::format::machine_entries::{self, Part, is_large_state};
use crate::machine::replay::DecodedMachine;
use crate::raft::members::short;
use crate::raft::message::{Body, Packet};
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::host::state::IncomingState;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;
use crate::storage::discard::discard;
use crate::storage::encoded::EncodedMachine;
use crate::storage::map::Map;
use crate::storage::record::DiskId;
use crate::storage::scratch::Scratch;
use crate::support::busy::BusyToken;
use crate::support::logging::{log_line, warn_throttled};
use bytes::Bytes;
use devts::__private::{format_file_size, format_size};
use devts::toolkit::unblock_disk;
use devts::{Cluster, Event, NodeId};
use log::Level;
use pieces::{BLOCK, Inbound, Interruption, Outbound, ReceivingChannel};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How often a snapshot checks whether the compaction or the other snapshot that it waits for has ended.
const POLL: Duration = Duration::from_millis(50);
/// How long an offer waits for another snapshot to fail, before it is declined.
const OFFER_TIMEOUT: Duration = Duration::from_secs(3);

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
    channel: Arc<Inbound>,
    receiving: BusyToken,
}

/// Returns the encoded state machine in a snapshot packet.
fn machine(packet: &mut Packet) -> Option<&mut EncodedMachine> {
    match &mut packet.body {
        Body::InstallSnapshot { map, .. } => Some(&mut map.machine),
        _ => None,
    }
}

impl Server {
    pub(crate) fn on_snapshot_offer(&mut self, offer: SnapshotOffer, channel: ReceivingChannel, cx: &Cx) {
        let Some(member) = self.phase.member() else { return };
        if member.replica.store_id() != offer.packet.store_id {
            return;
        }
        if self.common.machine.receiving.is_set() {
            member.hold_offer(offer, channel, cx.now() + OFFER_TIMEOUT, &mut self.common, cx);
        } else {
            member.consider_offer(offer, channel, &mut self.common, cx);
        }
    }

    pub(crate) fn on_snapshot_resumed(&mut self, channel: ReceivingChannel) {
        self.common.resumptions.on_resume(channel);
    }
}

impl Member {
    /// Sends a snapshot to a follower, unless one is in progress or was sent very recently.
    pub(super) fn send_snapshot(&mut self, to: DiskId, common: &mut Common, cx: &mut Cx) {
        let is_due = |node: &NodeId| self.transfers.may_send(to, *node, cx.now());
        let Some(node) = self.known.members.node(to).filter(is_due) else { return };
        if common.machine_type.is_none() {
            let Some(packet) = self.replica.snapshot() else { return };
            self.transfers.start_sending(to, node);
            self.transfers.finish_sending(to, node, cx.now());
            return self.send(to, packet, cx);
        }
        self.transfers.start_sending(to, node);
        common.host.pin_image(self, cx, move |member, common, cx, image| {
            match image {
                Ok(image) => member.stream_snapshot(to, node, image, common, cx),
                Err(_) => member.transfers.finish_sending(to, node, cx.now()),
            }
            Ok(())
        });
    }

    fn stream_snapshot(&mut self, to: DiskId, node: NodeId, image: Option<Image>, common: &Common, cx: &Cx) {
        let Some(mut packet) = self.replica.snapshot() else {
            return self.transfers.finish_sending(to, node, cx.now());
        };
        let state = machine(&mut packet).map(std::mem::take).unwrap_or_default();
        let len = match image.as_ref().map(Image::estimated_len) {
            None => format_size(state.state_len() + state.commands_len()),
            Some(Some(len)) => format!("about {}", format_file_size(len)),
            Some(None) => "of unknown size".into(),
        };
        let text =
            format!("sending the state of `{}` ({len}) to node {}", common.machine_type.name, short(node));
        log_line(cx, Level::Info, text);
        let sent = send(Cluster::clone(cx), node, packet, state, image);
        self.then(cx, sent, move |member, common, cx, sent| {
            member.transfers.finish_sending(to, node, cx.now()); // after a failure, Raft requests another snapshot
            if let Err(Interruption::Unreadable(_)) = sent {
                common.host.on_unreadable_snapshot(cx.now());
            }
            if let Err(Interruption::Stalled(why) | Interruption::Unreadable(why)) = sent {
                let text = format!("cannot send a snapshot to node {}, retrying: {why}", short(node));
                warn_throttled(cx, "send", text);
            }
            Ok(())
        });
    }

    /// Keeps an offer while another snapshot is being received, and considers it if that transfer fails.
    /// After a transfer that succeeds, the offer is probably obsolete.
    ///
    /// If the sender has died, the offer comes from the next leader, which may need this node for its quorum
    /// and would pause for seconds after a refusal. The signal that aborts a broken stream is repeated at
    /// each poll, because this node may notice the break only after the offer has arrived.
    fn hold_offer(
        &self,
        offer: SnapshotOffer,
        channel: ReceivingChannel,
        deadline: Duration,
        common: &mut Common,
        cx: &Cx,
    ) {
        common.resumptions.on_other_offer();
        self.then(cx, cx.sleep(POLL), move |member, common, cx, ()| {
            if common.machine.receiving.is_set() {
                if cx.now() < deadline {
                    member.hold_offer(offer, channel, deadline, common, cx);
                }
            } else if member.transfers.failure().is_some() {
                member.consider_offer(offer, channel, common, cx);
            }
            Ok(())
        });
    }

    /// Accepts an offer if this node can store a snapshot. Dropping the channel declines it.
    fn consider_offer(&self, offer: SnapshotOffer, channel: ReceivingChannel, common: &mut Common, cx: &Cx) {
        if self.transfers.may_receive(offer.packet.term, cx.now())
            && !self.persistence.is_full()
            && !common.replacement.is_checking()
        {
            let inbound = Inbound::new(channel, self.epoch.watch(), &mut common.resumptions);
            self.receive_snapshot(offer, inbound, common, cx);
        }
    }

    /// Receives a snapshot with a state machine.
    fn receive_snapshot(&self, offer: SnapshotOffer, channel: Inbound, common: &mut Common, cx: &Cx) {
        let SnapshotOffer { packet, parts } = offer;
        let transfer = Arc::new(Transfer::default());
        transfer.set_expected(parts.iter().map(|(_, _, len)| len).sum());
        common.transfer = Arc::downgrade(&transfer);
        let receiving = common.machine.receiving.set();
        let node = Cluster::clone(cx);
        let scratch = common.machine.scratch.clone();
        let received = async move {
            let encoded = match parts.iter().any(|(key, _, len)| is_large_state(key, *len)) {
                true => receive_into_file(&node, &scratch, &channel, parts, &transfer).await?,
                false => receive(&node, &channel, parts, &transfer).await?,
            };
            Ok((encoded, Arc::new(channel)))
        };
        self.then(cx, received, |member, common, cx, received| {
            match received {
                Ok((encoded, channel)) => {
                    member.decode_snapshot(
                        ReceivedSnapshot { packet, encoded, channel, receiving },
                        common,
                        cx,
                    );
                }
                Err(why) => member.abandon_snapshot(packet.term, why, cx),
            }
            Ok(())
        });
    }

    fn abandon_snapshot(&mut self, term: u64, why: String, cx: &Cx) {
        let text = format!("cannot receive a snapshot, waiting for another: {why}");
        warn_throttled(cx, "receive", text);
        self.transfers.fail_receiving(term, why, cx.now());
    }

    /// Decodes a snapshot on another thread.
    ///
    /// A running compaction has to finish first, and none starts until the snapshot is handled. Otherwise the
    /// node would hold three decoded states: the running one, the compaction's and the snapshot's.
    fn decode_snapshot(&self, mut received: ReceivedSnapshot, common: &Common, cx: &Cx) {
        if common.machine.is_compacting() {
            return self.then(cx, cx.sleep(POLL), |member, common, cx, ()| {
                member.decode_snapshot(received, common, cx);
                Ok(())
            });
        }
        let machine_type = common.machine_type;
        let scratch = common.machine.scratch.clone();
        let read_errors = scratch.read_errors();
        let triage = common.machine.triage.untraced();
        let thread = common.machine.thread.clone();
        let encoded = std::mem::take(&mut received.encoded);
        let decode = move |mut encoded| {
            let loaded = DecodedMachine::load(machine_type, &scratch, &triage, &mut encoded);
            (loaded, ReceivedSnapshot { encoded, ..received })
        };
        let decoded = unblock_disk(cx, move || thread.run(encoded, decode));
        self.then(cx, decoded, move |member, common, cx, (loaded, received)| {
            if common.machine.scratch.read_errors() > read_errors {
                member.abandon_snapshot(received.packet.term, "its scratch file cannot be read".into(), cx);
                discard(cx, (loaded, received));
                return Ok(());
            }
            member.await_image(received, loaded.map_err(Fault::Halt)?, common, cx)
        });
    }

    /// Lets the host receive its part of the snapshot, and only then passes the map to the replica.
    fn await_image(
        &self,
        received: ReceivedSnapshot,
        loaded: DecodedMachine,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<(), Fault> {
        let incoming = IncomingState::new(&received.encoded, received.channel.clone());
        let Common { host, directory, replacement, .. } = common;
        host.receive_image(self, incoming, directory, replacement, cx, |member, common, cx, installed| {
            match installed {
                Ok(()) => member.deliver_snapshot(received, loaded, common, cx)?,
                Err(why) => member.abandon_snapshot(received.packet.term, why, cx),
            }
            Ok(())
        })
    }

    fn deliver_snapshot(
        &mut self,
        received: ReceivedSnapshot,
        loaded: DecodedMachine,
        common: &mut Common,
        cx: &mut Cx,
    ) -> Result<(), Fault> {
        let ReceivedSnapshot { mut packet, encoded, channel, receiving } = received;
        drop(receiving);
        self.transfers.finish_receiving();
        let Some(state) = machine(&mut packet) else { return Ok(()) };
        *state = encoded.clone();
        let mut loaded = Some(loaded);
        let outcome = self.receive(packet, &mut loaded, common, cx);
        // If the snapshot was not installed, these are the last references.
        discard(cx, (encoded, loaded));
        drop(channel);
        outcome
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
        common: &mut Common,
        cx: &Cx,
    ) -> Result<(), Fault> {
        let replica = &self.replica;
        common.watchers.replaced(&old, replica.map(), replica.applied());
        self.proposals.on_snapshot(replica.applied_at());
        let decode = || DecodedMachine::of(common.machine_type, &mut replica.map().machine.clone());
        let loaded = loaded.take().map_or_else(decode, Ok).map_err(Fault::Halt)?;
        self.replace_state(loaded, common, cx);
        discard(cx, old);
        Ok(())
    }
}

async fn send(
    node: Cluster,
    to: NodeId,
    packet: Packet,
    state: EncodedMachine,
    mut image: Option<Image>,
) -> Result<(), Interruption> {
    let entries: Vec<Part> = machine_entries::to_parts(state).collect();
    let parts = entries.iter().map(|part| (part.key.clone(), part.version, part.value.len())).collect();
    let sent = async {
        let opened = node.open(to, SnapshotOffer { packet, parts }).await;
        let mut stream = Outbound::new(node.clone(), opened.map_err(|_| Interruption::Closed)?);
        for part in &entries {
            stream.send_all(part.value.clone()).await?;
        }
        if let Some(image) = image.take() {
            stream.send_all(image).await?;
            stream.send(Bytes::new()).await?;
        }
        stream.finish().await
    };
    let sent = sent.await;
    discard(&node, (entries, image));
    sent
}

/// Receives the parts of a state.
async fn receive(
    node: &Cluster,
    channel: &Inbound,
    parts: Vec<(String, u64, u64)>,
    transfer: &Transfer,
) -> Result<EncodedMachine, String> {
    let mut entries = Vec::new();
    for (key, version, len) in parts {
        let mut value = Vec::with_capacity(len as usize);
        while (value.len() as u64) < len {
            let piece = channel.receive(node).await?;
            transfer.add_received(piece.len() as u64);
            value.extend_from_slice(&piece);
        }
        entries.push(Part { key, value: Bytes::from(value).into(), version });
    }
    machine_entries::assemble(entries).map_err(|error| error.to_string())
}

/// Like [`receive`], for a large state.
async fn receive_into_file(
    node: &Cluster,
    scratch: &Scratch,
    channel: &Inbound,
    parts: Vec<(String, u64, u64)>,
    transfer: &Transfer,
) -> Result<EncodedMachine, String> {
    let mut writer = scratch.writer();
    let mut missing: u64 = parts.iter().map(|(_, _, len)| len).sum();
    while missing > 0 {
        let mut block = Vec::with_capacity(BLOCK);
        while (block.len() as u64) < missing.min(BLOCK as u64) {
            match channel.receive(node).await {
                Ok(piece) => block.extend_from_slice(&piece),
                Err(why) => {
                    discard(node, writer);
                    return Err(why);
                }
            }
        }
        transfer.add_received(block.len() as u64);
        missing = missing.checked_sub(block.len() as u64).ok_or("it is longer than announced")?;
        let write = move || {
            writer.push(&block);
            writer
        };
        writer = unblock_disk(node, write).await;
    }
    let assemble = move || {
        let mut values = writer.finish();
        let part = |(key, version, len)| Part { key, value: values.split_to(len), version };
        machine_entries::assemble(parts.into_iter().map(part)).map_err(|error| error.to_string())
    };
    unblock_disk(node, assemble).await
}
