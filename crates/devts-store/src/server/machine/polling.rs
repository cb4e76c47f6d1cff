//! Each node polls the others for their commands, their clock, their health and a sample of their state.

use crate::machine::clock::Reading;
use crate::machine::digest::Digest;
use crate::machine::field_set::FieldSet;
use crate::machine::samples::Sample;
use crate::machine::vocabulary::Established;
use crate::rules::health::Measurements;
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::logging::log_line;
use bytes::Bytes;
use devts::membership::Life;
use devts::{Cluster, Event, NodeId};
use futures_util::future::join_all;
use log::Level;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a node waits for the responses.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Queries a node about its state machine. CBOR has named fields, which keeps the request compatible across
/// releases.
#[derive(Clone, Debug, Default, Serialize, Deserialize, Event)]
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
    /// The names in applied commands that the sender's binary does not have.
    #[serde(default, skip_serializing_if = "FieldSet::is_empty")]
    missing: FieldSet,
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
    /// See [`Sample::map_order`].
    #[serde(skip_serializing_if = "Option::is_none")]
    map_order: Option<u64>,
    /// See [`Sample::is_served`].
    is_served: bool,
    /// See [`Sample::tag`].
    tag: u32,
    /// The period of the samples that the node needs.
    period: Duration,
    /// This field and the next three are the node's [`Measurements`].
    progress: Option<u64>,
    #[serde(rename = "delay")]
    lag: Duration,
    write_time: Option<Duration>,
    #[serde(skip_serializing_if = "Duration::is_zero")]
    requested_pause: Duration,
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
    /// Those of the request's missing names that the node's binary has.
    #[serde(skip_serializing_if = "FieldSet::is_empty")]
    known_names: FieldSet,
    /// The command after which the store was found to be [split](super::split).
    #[serde(skip_serializing_if = "Option::is_none")]
    split: Option<u64>,
}

impl MachineInfo {
    fn measurements(&self) -> Measurements {
        let MachineInfo { progress, lag, write_time, requested_pause, .. } = *self;
        Measurements { progress, lag, write_time, requested_pause }
    }

    fn sample(&self) -> Option<Sample> {
        Some(Sample {
            digest: self.digest?,
            map_order: self.map_order,
            is_served: self.is_served,
            tag: self.tag,
        })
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
    pub(crate) fn respond(&self, server: &Server, cx: &Cx) -> MachineInfo {
        let common = &server.common;
        let known = server.phase.known();
        let member = server.phase.member();
        let sampling = member.and_then(|member| common.host.sampling(&member.replica, &common.machine));
        let sample = common.machine.samples.get(self.index);
        let differs = self.established.is_some_and(|checksum| checksum != known.vocabulary.checksum());
        let Measurements { progress, lag, write_time, requested_pause } =
            member.map(|member| member.measurements(common, cx)).unwrap_or_default();
        MachineInfo {
            command_schema: common.machine.command_schema(),
            state_schema: common.machine.state_schema(),
            digest: sample.map(|sample| sample.digest),
            map_order: sample.and_then(|sample| sample.map_order),
            is_served: sample.is_some_and(|sample| sample.is_served),
            tag: sample.map_or(0, |sample| sample.tag),
            period: sampling.map_or(Duration::ZERO, |sampling| sampling.needed_period),
            progress,
            lag,
            write_time,
            requested_pause,
            wall: cx.wall(),
            established: differs.then(|| known.vocabulary.established().clone()),
            expected_back: known.upgrade.expected_back(cx.now()).collect(),
            known_names: known.vocabulary.known_among(&self.missing),
            split: known.split.index(),
            can_fire: self.due_commands.iter().all(|command| common.machine_type.can_decode(command)),
        }
    }
}

/// Asks peers whether they can decode these commands, and adds those that can to `confirmed`. Returns the
/// peers that did not respond, or fails with one that cannot.
pub(in crate::server) async fn confirm(
    node: &Cluster,
    commands: &[Bytes],
    peers: Vec<Life>,
    confirmed: &mut Vec<Life>,
    timeout: Duration,
) -> Result<Vec<NodeId>, NodeId> {
    let query = |peer: &Life| {
        let request = MachineInfoRequest { due_commands: commands.to_vec(), ..MachineInfoRequest::default() };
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
        let common = &mut self.common;
        let needs_clocks = !common.machine_type.is_none() || common.jobs.has_schedules();
        let Some(member) = self.phase.member_mut() else { return };
        if !needs_clocks && !member.health.needs_polls() && !member.replica.is_missing_commits() {
            return;
        }
        let index = common.machine.samples.last().map_or(0, |(index, _)| index);
        let disks = member.present_peers();
        let voters = member.replica.voters();
        let counts =
            |disk| voters.voters.contains(&disk) || (disks.contains(&disk) && !member.is_non_voter(disk));
        common.clocks.retain(counts);
        common.clocks.ignores_own = member.is_non_voter(member.known.me);
        let vocabulary = &member.known.vocabulary;
        let established = Some(vocabulary.checksum());
        let request = MachineInfoRequest {
            index,
            due_commands: Vec::new(),
            established,
            missing: vocabulary.missing(),
        };
        let (non_voters, others): (Vec<_>, Vec<_>) =
            member.peer_processes(cx).into_iter().partition(|(disk, _)| member.is_non_voter(*disk));
        // Commands wait for the clocks and schemas of voters and spares. Non-voters are polled afterwards, so
        // that a slow one does not delay those responses.
        let poll = |peers| poll(Cluster::clone(cx), peers, request.clone());
        let of_non_voters = (!non_voters.is_empty()).then(|| poll(non_voters));
        let polled = Vec::from_iter(others.iter().map(|(disk, _)| *disk));
        polled.iter().for_each(|disk| common.clocks.on_requested(*disk));
        member.then(cx, poll(others), move |member, common, cx, mut responses| {
            polled.into_iter().for_each(|disk| common.clocks.on_request_completed(disk));
            responses.iter_mut().for_each(|response| member.learn_from(response, common, cx));
            let Some(of_non_voters) = of_non_voters else {
                return member.on_responses(index, responses, common, cx);
            };
            member.then(cx, of_non_voters, move |member, common, cx, mut later| {
                later.iter_mut().for_each(|response| member.learn_from(response, common, cx));
                responses.append(&mut later);
                member.on_responses(index, responses, common, cx)
            });
            Ok(())
        });
    }
}

/// Returns the responses that arrive in time.
async fn poll(node: Cluster, peers: Vec<(DiskId, Life)>, request: MachineInfoRequest) -> Vec<Response> {
    let query = async |(disk, life): (DiskId, Life)| {
        let requested = node.now();
        let info = node.request(life.node, request.clone()).timeout(TIMEOUT).await.ok()?;
        Some(Response { disk, life, info, requested, received: node.now() })
    };
    join_all(peers.into_iter().map(query)).await.into_iter().flatten().collect()
}

impl Member {
    /// Asks the peers only for their health, while that cannot wait for the periodic poll.
    pub(in crate::server) fn poll_health(&mut self, cx: &Cx) {
        if !self.health.begin_quick_poll(cx.now()) {
            return;
        }
        let mut peers = self.peer_processes(cx);
        peers.retain(|(disk, _)| self.is_compared_with(*disk));
        let responses = poll(Cluster::clone(cx), peers, MachineInfoRequest::default());
        self.then(cx, responses, |member, common, cx, responses| {
            member.on_health_of_peers(&responses, common, cx);
            Ok(())
        });
    }

    fn on_health_of_peers(&mut self, responses: &[Response], common: &mut Common, cx: &Cx) {
        let measurements_of =
            |disk| Some(responses.iter().find(|response| response.disk == disk)?.info.measurements());
        let requested = responses.iter().map(|response| response.requested).min().unwrap_or(cx.now());
        self.compare_health(measurements_of, requested, common, cx);
    }

    /// Checks the clocks, the health and the states, once a poll is complete.
    fn on_responses(
        &mut self,
        index: u64,
        responses: Vec<Response>,
        common: &mut Common,
        cx: &Cx,
    ) -> Result<(), Fault> {
        common.check_clock(cx);
        common.check_majority_of_clocks(cx);
        self.on_health_of_peers(&responses, common, cx);
        let longest_period = responses.iter().map(|response| response.info.period).max().unwrap_or_default();
        common.host.set_period_of_peers((!self.present_peers().is_empty()).then_some(longest_period));
        if let Some(local) = common.machine.samples.get(index) {
            let state_schema = common.machine.state_schema();
            let comparable = |Response { disk, info, .. }: &Response| {
                let is_comparable = info.state_schema == state_schema && info.tag == local.tag;
                Some((*disk, info.sample().filter(|_| is_comparable)?))
            };
            self.compare_states(index, local, responses.iter().filter_map(comparable).collect(), common, cx)?;
        }
        self.review_comparisons(common, cx);
        Ok(())
    }

    /// Records the commands, the failed nodes and the clock that a peer has reported.
    fn learn_from(&mut self, response: &mut Response, common: &mut Common, cx: &Cx) {
        let Response { disk, life, requested, received, ref mut info } = *response;
        let known = &mut self.known;
        // The node may have restarted with another binary since it responded.
        let is_running = cx.view().member(life.node).is_some_and(|peer| peer.life() == life);
        let has_other_commands = info.command_schema != common.machine.command_schema();
        if is_running && !has_other_commands {
            known.members.mark_verified(life);
        }
        if let Some(established) = info.established.take() {
            known.vocabulary.merge(established, has_other_commands);
        }
        // The node cannot stop instead, because a release may remove a command.
        if let Some(names) = known.vocabulary.report_missing(&info.known_names) {
            let text = format!(
                "this binary does not know {names}, which the store has applied in a command, and which {} knows. \
                 Unless this release has removed that from its commands, it is older than the data, and may \
                 misread it: deploy the newer release here",
                known.members.name(disk)
            );
            log_line(cx, Level::Warn, text);
        }
        if let Some(index) = info.split {
            known.split.adopt(index, cx);
        }
        // Counting from the request keeps the nodes from extending each other's deadlines.
        for (failed, remaining) in &info.expected_back {
            known.upgrade.expect_back(*failed, requested.saturating_add(*remaining));
        }
        if !self.is_non_voter(disk) {
            common.clocks.record(disk, Reading { wall: info.wall, requested, received });
        }
    }
}
