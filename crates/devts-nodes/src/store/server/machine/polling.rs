//! Each node polls the others for their command schema, their clock and a sample of their state.

use crate::store::machine::clock::{self, Reading};
use crate::store::machine::digest::{Digest, Sample};
use crate::store::server::Server;
use crate::store::server::context::Cx;
use crate::store::storage::record::DiskId;
use bytes::Bytes;
use devts::membership::Life;
use devts::toolkit::warn_throttled;
use devts::{Event, Member};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a node waits for the responses.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Queries a node about its state machine. CBOR has named fields, which keeps the request compatible across
/// releases.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.program", codec = "cbor", reply = MachineInfo, background)]
pub(crate) struct MachineInfoRequest {
    /// The command index for which a sample is requested.
    index: u64,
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

/// Queries whether a node can decode this CBOR-encoded command.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.knows", codec = "cbor", reply = bool, background)]
pub(crate) struct CanDecodeQuery {
    pub(crate) command: Bytes,
}

impl CanDecodeQuery {
    pub(crate) fn respond(&self, server: &Server) -> bool {
        (server.machine_type.makes_room)(&self.command).is_some()
    }
}

impl MachineInfoRequest {
    pub(crate) fn respond(&self, server: &Server, wall: Duration) -> MachineInfo {
        let [command_schema, state_schema] = server.machine.fingerprints();
        let sample = server.machine.compaction().sample(self.index);
        MachineInfo {
            command_schema,
            state_schema,
            digest: sample.map(|sample| sample.digest),
            is_served: sample.is_some_and(|sample| sample.is_served),
            wall,
        }
    }
}

impl Server {
    /// Polls the other nodes of the store.
    pub(crate) fn poll_peers(&mut self, cx: &mut Cx) {
        let Some(replica) = self.replica.as_ref().filter(|_| !self.machine_type.is_none()) else { return };
        let node = cx.handle();
        let index = self.machine.compaction().last_sampled().unwrap_or_default();
        let disks = self.members.of_store(replica.founders());
        let voters = replica.voters();
        self.clocks.retain(|disk| disks.contains(&disk) || voters.voters.contains(&disk));
        let life = |disk| cx.view().member(self.members.node(disk)?).map(Member::life);
        let others: Vec<(DiskId, Life)> =
            disks.into_iter().filter_map(|disk| Some((disk, life(disk)?))).collect();
        let responses = async move {
            let query = async |(disk, life): (DiskId, Life)| {
                let requested = node.now();
                let info =
                    node.request(life.node, MachineInfoRequest { index }).timeout(TIMEOUT).await.ok()?;
                Some(Response { disk, life, info, requested, received: node.now() })
            };
            join_all(others.into_iter().map(query)).await
        };
        cx.then(responses, move |server, cx, responses| {
            server.on_responses(index, responses.into_iter().flatten(), cx);
        });
    }

    fn on_responses(&mut self, index: u64, responses: impl Iterator<Item = Response>, cx: &mut Cx) {
        let local = MachineInfoRequest { index }.respond(self, cx.wall());
        let mut samples = Vec::new();
        for Response { disk, life, info, requested, received } in responses {
            // The node may have restarted with another binary since it responded.
            let is_running = cx.view().member(life.node).is_some_and(|member| member.life() == life);
            if is_running && info.command_schema == local.command_schema {
                self.members.mark_verified(life.node);
            }
            self.clocks.record(disk, Reading { wall: info.wall, requested, received });
            if info.state_schema == local.state_schema {
                samples.extend(info.sample().map(|sample| (disk, sample)));
            }
        }
        self.check_clock(cx);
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

    fn check_clock(&self, cx: &Cx) {
        let wall = cx.wall();
        let median = self.clocks.median(wall, cx.now(), self.machine.time());
        let offset = wall.abs_diff(median);
        if offset > clock::TOLERANCE {
            let direction = if wall > median { "ahead of" } else { "behind" };
            let text = format!(
                "the wall clock of this node is {offset:.0?} {direction} the median of its store's nodes. \
                 Commands get the median as their time; check the time synchronisation of these machines"
            );
            warn_throttled(cx, module_path!(), "clock offset", text);
        }
        // This can only happen in a single-node store, or with a majority of wrong clocks.
        let ahead = self.machine.time().saturating_sub(median.max(wall));
        if ahead > clock::TOLERANCE {
            let text = format!(
                "a command of `{}` has a time that is {ahead:.0?} in the future, and `At::time` stands still until \
                 then. Check the time synchronisation of the store's machines",
                self.machine_type.name
            );
            warn_throttled(cx, module_path!(), "frozen time", text);
        }
    }
}
