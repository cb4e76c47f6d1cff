//! A randomized test of the `noraft` core on its own. Messages are lost, duplicated and reordered, hosts lose
//! power between any two steps, snapshots replace logs, and the voters change.
//!
//! It checks that committed entries never change, and that each term has at most one leader.
//!
//! Before upgrading `noraft`, run more seeds: `DEVTS_SIM_RUNS=20000 cargo test -p devts-store --test it
//! raft_core:: -- --include-ignored`.

use devts_fixtures::from_seeds;
use noraft::{
    Action, ClusterConfig, Log, LogEntries, LogEntry, LogIndex, LogPosition, Message, Node, NodeId, Term,
};
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use std::collections::{BTreeMap, BTreeSet};

const STEPS: u64 = 4000;

#[derive(Clone)]
enum Sent {
    Raft(Message),
    Snapshot(LogPosition, ClusterConfig, Term),
}

/// The state that survives a power loss.
#[derive(Clone)]
struct Disk {
    term: Term,
    vote: Option<NodeId>,
    config: ClusterConfig,
    start: LogPosition,
    entries: Vec<LogEntry>,
}

struct World {
    rng: TestRng,
    /// `None` while the host is powered off.
    nodes: BTreeMap<u64, Option<Node>>,
    disks: BTreeMap<u64, Disk>,
    network: Vec<(u64, u64, Sent)>,
    /// The term of each committed entry, and the leader of each term.
    committed: BTreeMap<u64, Term>,
    leaders: BTreeMap<Term, u64>,
    /// One side of a network partition.
    partition: BTreeSet<u64>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
        let mut config = ClusterConfig::new();
        config.voters = [1, 2, 3].map(NodeId::new).into();
        let disk = Disk { term: Term::ZERO, vote: None, config, start: LogPosition::ZERO, entries: vec![] };
        let disks: BTreeMap<u64, Disk> = (1..=5).map(|id| (id, disk.clone())).collect();
        let mut world = World {
            rng,
            nodes: BTreeMap::new(),
            disks,
            network: Vec::new(),
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            partition: BTreeSet::new(),
        };
        (1..=5).for_each(|id| world.start(id));
        world
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    fn start(&mut self, id: u64) {
        let Disk { term, vote, config, start, entries } = self.disks[&id].clone();
        let log = Log::new(config, LogEntries::from_iter(start, entries));
        self.nodes.insert(id, Some(Node::restart(NodeId::new(id), term, vote, log)));
    }

    /// Performs a node's pending actions in order. Its host may lose power before any of them.
    fn perform(&mut self, id: u64) {
        self.check(id);
        loop {
            let dies = self.below(3000) == 0;
            let Some(Some(node)) = self.nodes.get_mut(&id) else { return };
            let Some(action) = node.actions_mut().next() else { return };
            if dies {
                self.nodes.insert(id, None);
                return;
            }
            let disk = self.disks.get_mut(&id).unwrap();
            match action {
                Action::SetElectionTimeout => {}
                Action::SaveCurrentTerm => disk.term = node.current_term(),
                Action::SaveVotedFor => disk.vote = node.voted_for(),
                Action::AppendLogEntries(entries) => {
                    let kept = entries.prev_position().index.get() - disk.start.index.get();
                    disk.entries.truncate(kept as usize);
                    disk.entries.extend(entries.iter());
                }
                Action::BroadcastMessage(message) => {
                    let sent = node.peers().map(|to| (id, to.get(), Sent::Raft(message.clone())));
                    self.network.extend(sent);
                }
                Action::SendMessage(to, message) => self.network.push((id, to.get(), Sent::Raft(message))),
                Action::InstallSnapshot(to) => {
                    let log = node.log();
                    let at = log.snapshot_position();
                    let config = log.snapshot_config().clone();
                    self.network.push((id, to.get(), Sent::Snapshot(at, config, node.current_term())));
                }
            }
        }
    }

    /// Checks a node's leadership and committed entries against everything that any node has reported so far.
    fn check(&mut self, id: u64) {
        let Some(Some(node)) = self.nodes.get(&id) else { return };
        if node.role().is_leader() {
            let leader = *self.leaders.entry(node.current_term()).or_insert(id);
            assert_eq!(leader, id, "{:?} has two leaders", node.current_term());
        }
        let log = node.log();
        for index in log.snapshot_position().index.get() + 1..=node.commit_index().get() {
            let term =
                log.entries().get_term(LogIndex::new(index)).expect("committed entries are in the log");
            let known = *self.committed.entry(index).or_insert(term);
            assert_eq!(known, term, "entry {index} was committed in two terms");
        }
    }

    /// Writes the whole log of a node, as a checkpoint does.
    fn store(&mut self, id: u64) {
        let Some(Some(node)) = self.nodes.get(&id) else { return };
        let log = node.log();
        let disk = Disk {
            term: node.current_term(),
            vote: node.voted_for(),
            config: log.snapshot_config().clone(),
            start: log.snapshot_position(),
            entries: log.entries().iter().collect(),
        };
        self.disks.insert(id, disk);
    }

    /// Delivers a message, usually the oldest. Some messages are dropped, and some are duplicated.
    fn deliver(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let at = if self.below(5) == 0 { self.below(self.network.len() as u64) as usize } else { 0 };
        let (from, to, sent) =
            if self.below(30) == 0 { self.network[at].clone() } else { self.network.remove(at) };
        if self.below(20) == 0 || self.partition.contains(&from) != self.partition.contains(&to) {
            return;
        }
        let Some(Some(node)) = self.nodes.get_mut(&to) else { return };
        match sent {
            Sent::Raft(message) => node.handle_message(&message).expect("snapshots hold committed entries"),
            Sent::Snapshot(at, config, term) => {
                if node.current_term() == term && node.handle_snapshot_installed(at, config) {
                    self.store(to);
                }
            }
        }
        self.perform(to);
    }

    fn propose(&mut self, id: u64, count: u64) {
        if let Some(Some(node)) = self.nodes.get_mut(&id) {
            (0..count).for_each(|_| _ = node.propose_command());
            self.perform(id);
        }
    }

    fn step(&mut self) {
        let kind = self.below(1000);
        let id = 1 + self.below(5);
        let amount = 1 + self.below(5);
        match kind {
            0..860 => return self.deliver(),
            900..965 => return (1..=5).for_each(|id| self.propose(id, amount)),
            _ => {}
        }
        let Some(node) = self.nodes.get_mut(&id).unwrap() else {
            if kind < 900 {
                self.start(id);
                self.perform(id);
            }
            return;
        };
        match kind {
            860..900 if node.role().is_leader() || amount == 1 => node.handle_election_timeout(),
            965..975 => {
                let low = node.log().snapshot_position().index.get();
                let index = low + amount.min(node.commit_index().get() - low);
                let found = node.log().get_position_and_config(LogIndex::new(index));
                if let Some((at, config)) = found.map(|(at, config)| (at, config.clone()))
                    && node.handle_snapshot_installed(at, config)
                {
                    self.store(id);
                }
            }
            975..985 => {
                let config =
                    node.config().to_joint_consensus(&[NodeId::new(amount)], &[NodeId::new(id % 5 + 1)]);
                if config.new_voters.len() > 1 {
                    node.propose_config(config);
                }
            }
            985..990 => _ = self.nodes.insert(id, None),
            990..995 => self.partition = [id, amount].into(),
            995.. => self.partition.clear(),
            _ => {}
        }
        self.perform(id);
    }
}

#[test]
#[ignore = "slow"]
fn committed_entries_never_change() {
    let mut committed = 0;
    let seeds = from_seeds("cargo test -p devts-store --test it raft_core::", |seed| {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        committed += world.committed.len();
    });
    assert!(
        seeds == 1 || committed as u64 > 100 * seeds,
        "too little coverage: only {committed} entries in {seeds} runs"
    );
}
