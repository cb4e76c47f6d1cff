//! Each node polls the others for their commands, their clock and a sample of their state.

use crate::machine::clock::{self, Reading};
use crate::machine::digest::{Digest, Sample};
use crate::machine::vocabulary::Established;
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;
use bytes::Bytes;
use devts::membership::Life;
use devts::{Cluster, Event, Member, NodeId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::machine::polling";

/// How long a node waits for the responses.
const TIMEOUT: Duration = Duration::from_secs(1);
/// A schedule waits for its node's wall clock if that is behind the median by no more than this.
const MAX_LAG: Duration = Duration::from_secs(1);

/// Queries a node about its state machine. CBOR has named fields, which keeps the request compatible across
/// releases.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.program", codec = "cbor", reply = MachineInfo, background)]
pub(crate) struct MachineInfoRequest {
    /// The command index for which a sample is requested.
    index: u64,
    /// The commands that the sender is about to submit, or to fire from timers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    due_commands: Vec<Bytes>,
    /// The checksum of the sender's established names, if it wants to know those of the receiver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    established: Option<u32>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MachineInfo {
    /// The fingerprint of the command schema.
    #[serde(rename = "commands")]
    command_schema: u64,
    /// The fingerprint of the state's schema. Digests are comparable only if this is equal.
    #[serde(rename = "form")]
    state_schema: u64,
    /// The digest of the requested state, if the node has sampled it.
    digest: Option<Digest>,
    /// See [`Sample::is_served`].
    is_served: bool,
    /// The node's wall clock.
    wall: Duration,
    /// Whether the node can decode all due commands of the request.
    can_fire: bool,
    /// The node's established names, if they differ from those of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    established: Option<Established>,
    /// The failed disks that the node expects back, and for how much longer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    expected_back: Vec<(DiskId, Duration)>,
}

impl MachineInfo {
    fn sample(&self) -> Option<Sample> {
        Some(Sample { digest: self.digest?, is_served: self.is_served })
    }
}

/// The response of one node to [`MachineInfoRequest`].
struct Response {
    disk: DiskId,
    life: Life,
    info: MachineInfo,
    requested: Duration,
    received: Duration,
}

impl MachineInfoRequest {
    fn for_sample(index: u64) -> MachineInfoRequest {
        MachineInfoRequest { index, due_commands: Vec::new(), established: None }
    }

    pub(crate) fn respond(&self, server: &Server, cx: &Cx) -> MachineInfo {
        let [command_schema, state_schema] = server.machine.fingerprints();
        let sample = server.machine.compaction().sample(self.index);
        let differs = self.established.is_some_and(|checksum| checksum != server.vocabulary.checksum());
        MachineInfo {
            command_schema,
            state_schema,
            digest: sample.map(|sample| sample.digest),
            is_served: sample.is_some_and(|sample| sample.is_served),
            wall: cx.wall(),
            established: differs.then(|| server.vocabulary.established().clone()),
            expected_back: server.upgrade.expected_back(cx.now()).collect(),
            can_fire: self.due_commands.iter().all(|command| server.machine_type.can_decode(command)),
        }
    }
}

/// Asks peers whether they can decode these commands, and adds those that can to `confirmed`. Returns the
/// peers that did not respond, or fails with one that cannot.
pub(crate) async fn confirm(
    node: &Cluster,
    commands: &[Bytes],
    peers: Vec<Life>,
    confirmed: &mut Vec<Life>,
    timeout: Duration,
) -> Result<Vec<NodeId>, NodeId> {
    let query = |peer: &Life| {
        let request = MachineInfoRequest { index: 0, due_commands: commands.to_vec(), established: None };
        node.request(peer.node, request).timeout(timeout)
    };
    let responses = join_all(peers.iter().map(query)).await;
    let mut unresponsive = Vec::new();
    for (peer, response) in peers.into_iter().zip(responses) {
        match response {
            Ok(info) if info.can_fire => confirmed.push(peer),
            Ok(_) => return Err(peer.node),
            Err(_) => unresponsive.push(peer.node),
        }
    }
    Ok(unresponsive)
}

impl Server {
    /// Polls the other nodes of the store.
    pub(crate) fn poll_peers(&mut self, cx: &mut Cx) {
        self.review_upgrade(cx);
        let needs_clocks = !self.machine_type.is_none() || self.jobs.has_schedules();
        let Some(replica) = self.replica.as_ref().filter(|_| needs_clocks) else { return };
        let node = cx.handle();
        let index = self.machine.compaction().last_sampled().unwrap_or_default();
        let disks = self.members.of_store(replica.founders());
        let voters = replica.voters();
        self.clocks.retain(|disk| disks.contains(&disk) || voters.voters.contains(&disk));
        let established = Some(self.vocabulary.checksum());
        let others = self.peers(cx);
        let responses = async move {
            let query = async |(disk, life): (DiskId, Life)| {
                let requested = node.now();
                let request = MachineInfoRequest { established, ..MachineInfoRequest::for_sample(index) };
                let info = node.request(life.node, request).timeout(TIMEOUT).await.ok()?;
                Some(Response { disk, life, info, requested, received: node.now() })
            };
            join_all(others.into_iter().map(query)).await
        };
        cx.then(responses, move |server, cx, responses| {
            server.on_responses(index, responses.into_iter().flatten(), cx);
        });
    }

    /// Returns the disk and the process of each other running node of the store.
    pub(in crate::server) fn peers(&self, cx: &Cx) -> Vec<(DiskId, Life)> {
        let disks = self.replica.iter().flat_map(|replica| self.members.of_store(replica.founders()));
        let life = |disk| cx.view().member(self.members.node(disk)?).map(Member::life);
        disks.filter_map(|disk| Some((disk, life(disk)?))).collect()
    }

    fn on_responses(&mut self, index: u64, responses: impl Iterator<Item = Response>, cx: &mut Cx) {
        let local = MachineInfoRequest::for_sample(index).respond(self, cx);
        let mut samples = Vec::new();
        for Response { disk, life, mut info, requested, received } in responses {
            // The node may have restarted with another binary since it responded.
            let is_running = cx.view().member(life.node).is_some_and(|member| member.life() == life);
            let has_other_commands = info.command_schema != local.command_schema;
            if is_running && !has_other_commands {
                self.members.mark_verified(life);
            }
            if let Some(established) = info.established.take() {
                self.vocabulary.merge(established, has_other_commands);
            }
            // Counting from the request keeps the nodes from extending each other's deadlines.
            for (failed, remaining) in &info.expected_back {
                self.upgrade.expect_back(*failed, requested.saturating_add(*remaining));
            }
            self.clocks.record(disk, Reading { wall: info.wall, requested, received });
            if info.state_schema == local.state_schema {
                samples.extend(info.sample().map(|sample| (disk, sample)));
            }
        }
        self.check_clock(cx);
        self.check_majority_of_clocks(cx);
        if let Some(sample) = local.sample() {
            samples.push((self.me, sample));
            self.compare_states(index, sample, &samples, cx);
        }
    }

    /// Returns the time that a command would get if this node issued it now.
    pub(crate) fn time(&self, cx: &Cx) -> Duration {
        let agreed = self.machine.time();
        self.clocks.median(cx.wall(), cx.now(), agreed).max(agreed)
    }

    /// Returns the time by which schedules run, or `None` until this node has read a quorum of clocks.
    /// A clock that is behind `reached` counts as set back.
    ///
    /// Unlike the time of commands, this one follows the clocks back after most of them were ahead.
    pub(crate) fn time_for_schedules(&self, reached: Duration, cx: &Cx) -> Option<Duration> {
        let wall = cx.wall();
        let median = self.clocks.median(wall, cx.now(), reached);
        // A job that reads its node's clock should not find that its due time is still to come.
        let time = if median > wall + MAX_LAG { median } else { median.min(wall) };
        self.has_quorum_of_clocks().then_some(time)
    }

    /// Returns whether this node has read the clock of every running node of the store.
    pub(crate) fn has_all_clocks(&self, cx: &Cx) -> bool {
        self.peers(cx).iter().all(|(disk, _)| self.clocks.has_reading(*disk))
    }

    fn check_majority_of_clocks(&self, cx: &Cx) {
        let (earlier, later) = self.clocks.middle(cx.wall(), cx.now());
        let offset = later - earlier;
        if offset > clock::TOLERANCE && self.jobs.has_schedules() {
            let text = format!(
                "the wall clocks of the store's nodes differ by {offset:.0?}, and no majority shows which is \
                 right, so schedules may run early or late by that much. Check the time synchronisation of \
                 these machines"
            );
            warn_throttled(cx, LOG_TARGET, "clock majority", text);
        }
    }

    fn check_clock(&self, cx: &Cx) {
        let wall = cx.wall();
        let median = self.clocks.median(wall, cx.now(), self.machine.time());
        let offset = wall.abs_diff(median);
        if offset > clock::TOLERANCE {
            let direction = if wall > median { "ahead of" } else { "behind" };
            let text = format!(
                "the wall clock of this node is {offset:.0?} {direction} the median of its store's nodes. \
                 Commands and schedules use the median; check the time synchronisation of these machines"
            );
            warn_throttled(cx, LOG_TARGET, "clock offset", text);
        }
        // This can only happen in a single-node store, or with a majority of wrong clocks.
        let ahead = self.machine.time().saturating_sub(median.max(wall));
        if ahead > clock::TOLERANCE {
            let effect = match self.machine.timers().is_empty() {
                true => "stands still until then",
                false => "stays ahead while timers are pending",
            };
            let text = format!(
                "a command of `{}` has a time that is {ahead:.0?} in the future, and `At::time` {effect}. \
                 Check the time synchronisation of the store's machines",
                self.machine_type.name
            );
            warn_throttled(cx, LOG_TARGET, "frozen time", text);
        }
    }
}
