//! Combines the statuses of a store's nodes into what an operator sees. `devts store status` and the live
//! page both show this, so they cannot disagree.

#![allow(missing_docs, reason = "these items are public only for `devts-nodes` and the `devts` command")]

use super::{Status, status_rank};
use devts::errors::RequestError;
use devts::{Member, NodeId};
use devts_proto::sorted::SortedMap;
use serde::{Serialize, Serializer};
use std::fmt;
use std::net::SocketAddr;

type Response = (Member, Result<Status, RequestError>);

/// From best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    Healthy,
    /// The store has a leader, but needs attention.
    Degraded,
    /// The store has no leader, so writes fail.
    Unavailable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Leader,
    Voter,
    Spare,
    #[serde(rename = "non-voter")]
    NonVoter,
    /// The node has no replica of this store, or does not say.
    None,
}

#[derive(Debug, Hash, Serialize)]
pub struct StoreOverview {
    pub kind: String,
    pub health: Health,
    pub leader: Option<SocketAddr>,
    pub term: u64,
    pub voters: u64,
    pub failures_tolerated: u64,
    /// `None` if the store has no zones or no leader.
    pub survives_zone_loss: Option<bool>,
    /// A sentence about the leader and the voters.
    pub summary: String,
    /// What is wrong with the store, and then with each of its running replicas.
    pub problems: Vec<String>,
    pub replicas: Vec<ReplicaOverview>,
}

/// A field is `None` if the replica is down, has no data, or runs a release that does not report it.
#[derive(Debug, Hash, Serialize)]
pub struct ReplicaOverview {
    #[serde(serialize_with = "as_text")]
    pub node: Option<NodeId>,
    pub address: Option<SocketAddr>,
    pub zone: Option<String>,
    pub role: Role,
    /// Its readiness, in a word or two.
    pub state: &'static str,
    pub can_serve: bool,
    /// Why the replica is not ready.
    pub problem: Option<String>,
    /// The index up to which its state machine has applied the log.
    pub applied: Option<u64>,
    /// How many entries its state machine is behind the most advanced Raft log.
    pub behind: Option<u64>,
    pub writes_waiting: Option<u64>,
    pub log_bytes: Option<u64>,
    pub transfer_bytes: Option<u64>,
    pub transfer_size: Option<u64>,
    pub compared_index: Option<u64>,
    /// In milliseconds since the Unix epoch.
    pub compared_at: Option<u64>,
    pub differs: bool,
}

fn as_text<S: Serializer>(node: &Option<NodeId>, to: S) -> Result<S::Ok, S::Error> {
    node.map(|node| node.to_string()).serialize(to)
}

impl StoreOverview {
    /// Returns one overview for each kind among the responses of [`status_within`](super::status_within).
    pub fn of_all(responses: &[Response]) -> Vec<StoreOverview> {
        let mut by_kind = SortedMap::<&str, Vec<&Response>>::new();
        responses.iter().for_each(|response| by_kind.entry(&response.0.kind).or_default().push(response));
        by_kind.into_iter().map(|(kind, responses)| StoreOverview::of(kind, &responses)).collect()
    }

    /// Describes a store none of whose nodes is running.
    pub fn of_stopped(kind: &str, addresses: impl IntoIterator<Item = SocketAddr>) -> StoreOverview {
        let down = |address| ReplicaOverview::silent(None, Some(address), Role::None, "down");
        StoreOverview { replicas: addresses.into_iter().map(down).collect(), ..StoreOverview::of(kind, &[]) }
    }

    fn of(kind: &str, responses: &[&Response]) -> StoreOverview {
        let statuses = responses.iter().filter_map(|(member, status)| Some((member, status.as_ref().ok()?)));
        let newest = statuses.clone().max_by_key(|(_, status)| status_rank(status));
        let leader = newest.filter(|(_, status)| status.leads).map(|(member, _)| member);
        let blank = Status::default();
        let newest = newest.map_or(&blank, |(_, status)| status);
        let of_same_store = statuses.clone().filter(|(_, status)| is_same_store(status, newest));
        let furthest = of_same_store.clone().map(|(_, status)| status.applied).max().unwrap_or(0);
        let replicas = ReplicaOverview::of_all(responses, newest, leader, furthest);

        // The nodes can differ in what they see, for example if only one knows that its disk is full.
        let reports = of_same_store.clone().filter_map(|(_, status)| status.availability.as_ref());
        let worst =
            reports.clone().min_by_key(|report| (report.problem.is_none(), report.failures_tolerated));
        let survives_zone_loss = reports.clone().filter_map(|report| report.survives_zone_loss).min();
        let tolerated = reports.map(|report| report.failures_tolerated).min().filter(|_| leader.is_some());
        // Each node counts only its own faults.
        let works = |replica: &&ReplicaOverview| {
            replica.can_serve && matches!(replica.role, Role::Leader | Role::Voter)
        };
        let working = replicas.iter().filter(works).count() as u64;
        let tolerated = tolerated.unwrap_or(0).min(working.saturating_sub(newest.voters / 2 + 1));
        // Without a leader, an outdated replica counts voters that the table does not show.
        let of_newest = newest.availability.as_ref().filter(|_| leader.is_none());
        let of_store = of_newest.into_iter().chain(worst).find_map(|report| report.problem.clone());
        let problems: Vec<String> = of_store.into_iter().chain(problems_of(&replicas)).collect();
        let is_well = problems.is_empty() && replicas.iter().all(|replica| replica.problem.is_none());
        let mut overview = StoreOverview {
            kind: kind.into(),
            health: match leader {
                None => Health::Unavailable,
                Some(_) if is_well => Health::Healthy,
                Some(_) => Health::Degraded,
            },
            leader: leader.map(|leader| leader.address),
            term: of_same_store.map(|(_, status)| status.term).max().unwrap_or(0),
            voters: newest.voters,
            failures_tolerated: tolerated,
            survives_zone_loss: survives_zone_loss
                .filter(|_| leader.is_some())
                .map(|survives| survives && tolerated > 0),
            summary: String::new(),
            problems,
            replicas,
        };
        overview.summary = overview.summarize();
        overview
    }

    fn summarize(&self) -> String {
        let StoreOverview { term, voters, .. } = self;
        match (self.leader, self.failures_tolerated) {
            (None, _) if *voters == 0 => "no running node has a usable replica, so writes fail".into(),
            (None, _) => format!("it has no leader in term {term}, so writes fail"),
            (Some(leader), 0) => format!("{leader} leads in term {term}, and it survives no further failure"),
            (Some(leader), count) => {
                let zones = match self.survives_zone_loss {
                    None => "",
                    Some(true) => " or the loss of any one zone",
                    Some(false) => ", but the loss of one zone can stop it",
                };
                format!(
                    "{leader} leads in term {term}, and it survives the failure of {count} of its {voters} \
                     voters{zones}"
                )
            }
        }
    }
}

/// Lists each reason once, with the running replicas that give it.
fn problems_of(replicas: &[ReplicaOverview]) -> impl Iterator<Item = String> {
    let mut addresses = SortedMap::<&str, Vec<String>>::new();
    for replica in replicas.iter().filter(|replica| replica.node.is_some()) {
        if let (Some(problem), Some(address)) = (&replica.problem, replica.address) {
            addresses.entry(problem).or_default().push(address.to_string());
        }
    }
    addresses.into_iter().map(|(problem, addresses)| format!("{}: {problem}", addresses.join(", ")))
}

/// A node that belongs to no store yet matches every store.
fn is_same_store(first: &Status, second: &Status) -> bool {
    let id = |status: &Status| status.replica.as_ref()?.store_id;
    id(first).zip(id(second)).is_none_or(|(first, second)| first == second)
}

impl ReplicaOverview {
    /// Lists the running nodes, and the voters that the `newest` of them is missing.
    fn of_all(
        responses: &[&Response],
        newest: &Status,
        leader: Option<&Member>,
        furthest: u64,
    ) -> Vec<ReplicaOverview> {
        let row = |(member, response): &&Response| match response {
            Ok(status) if !is_same_store(status, newest) => ReplicaOverview::of_other_store(member, status),
            Ok(status) => {
                let leads = leader.is_some_and(|leader| leader.id == member.id);
                ReplicaOverview::of(member, status, leads, furthest)
            }
            Err(_) => {
                ReplicaOverview::silent(Some(member.id), Some(member.address), Role::None, "not responding")
            }
        };
        let mut replicas: Vec<ReplicaOverview> = responses.iter().map(row).collect();
        for address in newest.replica.iter().flat_map(|replica| &replica.absent_voters) {
            if !responses.iter().any(|(member, _)| Some(member.address) == *address) {
                replicas.push(ReplicaOverview::silent(None, *address, Role::Voter, "down"));
            }
        }
        replicas.sort_by_key(|replica| (replica.address.is_none(), replica.address));
        replicas
    }

    fn silent(
        node: Option<NodeId>,
        address: Option<SocketAddr>,
        role: Role,
        state: &'static str,
    ) -> ReplicaOverview {
        ReplicaOverview {
            node,
            address,
            zone: None,
            role,
            state,
            can_serve: false,
            problem: Some(state.into()),
            applied: None,
            behind: None,
            writes_waiting: None,
            log_bytes: None,
            transfer_bytes: None,
            transfer_size: None,
            compared_index: None,
            compared_at: None,
            differs: false,
        }
    }

    fn of_other_store(member: &Member, status: &Status) -> ReplicaOverview {
        let own = ReplicaOverview::of(member, status, false, 0);
        let cause =
            own.problem.as_ref().map_or_else(String::new, |problem| format!(", and says that {problem}"));
        let problem = Some(format!("belongs to another store than the others{cause}"));
        ReplicaOverview { role: Role::None, state: "other store", behind: None, problem, ..own }
    }

    /// `furthest` is the highest applied index of the store's Raft logs.
    fn of(member: &Member, status: &Status, leads: bool, furthest: u64) -> ReplicaOverview {
        let replica = status.replica.clone().unwrap_or_default();
        ReplicaOverview {
            node: Some(member.id),
            address: Some(member.address),
            zone: replica.zone.clone(),
            role: match (leads, status.votes || replica.is_abstaining_voter, status.voters) {
                (true, ..) => Role::Leader,
                (_, true, _) => Role::Voter,
                (.., 0) => Role::None,
                _ if replica.never_votes => Role::NonVoter,
                _ => Role::Spare,
            },
            state: match &replica.problem {
                None => "ready",
                Some(_) if replica.can_serve => "not ready",
                Some(_) => "cannot serve",
            },
            can_serve: replica.can_serve,
            problem: replica.problem.clone(),
            applied: replica.machine_applied,
            behind: replica.machine_applied.map(|own| furthest.saturating_sub(own)),
            writes_waiting: Some(status.waiting),
            log_bytes: replica.store_id.map(|_| replica.log_bytes),
            transfer_bytes: replica.transfer_bytes,
            transfer_size: replica.transfer_size,
            compared_index: replica.compared.map(|(index, _)| index),
            compared_at: replica.compared.map(|(_, at)| at.millis()),
            differs: replica.differs,
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::Unavailable => "unavailable",
        })
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Leader => "leader",
            Role::Voter => "voter",
            Role::Spare => "spare",
            Role::NonVoter => "non-voter",
            Role::None => "-",
        })
    }
}
