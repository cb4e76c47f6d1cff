//! A randomized test of `Replica` without the node around it. Messages are lost, duplicated and delayed,
//! fsyncs are slow, hosts freeze or lose power between any two steps, and the voters change.
//!
//! It checks that all replicas apply the same writes, that each term has at most one leader, that a read
//! reflects every entry that was applied anywhere before it, and that no replica is ahead of its disk in what
//! it acknowledges or applies. A leader sends early notices to any peer at any time.
//!
//! After changing `replica`, run more seeds: `DEVTS_SIM_RUNS=20000 cargo test --release -p devts-store
//! --lib replicas_agree`.

mod changes;
mod history;
mod host;

use super::message::{Attestation, Echo, Notice, Packet, Ping};
use super::replica::Packets;
use crate::from_seeds::from_seeds;
use crate::storage::map::{Precondition, Write};
use crate::storage::record::{Configuration, DiskId};
use history::{History, Read};
use host::Host;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

const STEPS: u64 = 8000;
const HOSTS: u64 = 5;
const MAX_MESSAGES: usize = 100;
/// How many times longer the fsync of a slow host takes.
const SLOWNESS: u64 = 12;

#[derive(Clone)]
enum Message {
    Raft(Packet),
    Ping(Ping),
    Echo(Echo),
    Notice(Notice),
    /// A request for a read index, with [`Read::seen`].
    Read(Attestation, u64),
}

struct World {
    rng: TestRng,
    /// Indexed by disk id, which starts at 1.
    hosts: Vec<Host>,
    /// The sender, the receiver and the message.
    network: VecDeque<(DiskId, DiskId, Message)>,
    /// One side of a network partition.
    partition: BTreeSet<DiskId>,
    slow_disks: BTreeSet<DiskId>,
    /// These hosts neither act nor receive, so a leader among them does not notice its successor.
    frozen: BTreeSet<DiskId>,
    history: History,
    now: Duration,
}

impl World {
    fn new(seed: u64, hosts: u64) -> World {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        World {
            rng: TestRng::from_seed(RngAlgorithm::ChaCha, &bytes),
            hosts: (0..=hosts).map(|_| Host::default()).collect(),
            network: VecDeque::new(),
            partition: BTreeSet::new(),
            slow_disks: BTreeSet::new(),
            frozen: BTreeSet::new(),
            history: History::default(),
            now: Duration::ZERO,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    fn send(&mut self, from: DiskId, to: DiskId, message: Message) {
        let disk = &self.hosts[from as usize].disk;
        match &message {
            Message::Raft(packet) => disk.check_promise(packet),
            Message::Ping(Ping { leader: sender, .. })
            | Message::Notice(Notice { leader: sender, .. })
            | Message::Echo(Echo { follower: sender, .. })
            | Message::Read(sender, _) => disk.check_term(sender.term),
        }
        self.network.push_back((from, to, message));
    }

    fn send_packets(&mut self, packets: Packets) {
        packets.into_iter().for_each(|(to, packet)| self.send(packet.from, to, Message::Raft(packet)));
    }

    /// Processes the replica's output as `Member::advance` does, which may put off sending and applying.
    fn advance(&mut self, id: DiskId) {
        let [sends, applies] = [(); 2].map(|()| self.below(4) > 0);
        let [waits, noticed] = [(); 2].map(|()| 1 + self.below(3 * HOSTS));
        let host = &mut self.hosts[id as usize];
        host.commit_early(&mut self.history);
        let mut packets = host.catch_up(&mut self.history, self.now);
        host.write_if_needed();
        if let Some(replica) = host.replica.as_mut().filter(|_| sends) {
            packets.extend(replica.take_packets(|to| to != waits));
        }
        let peer = host.replica.as_mut().filter(|replica| replica.peers().any(|peer| peer == noticed));
        let notice = peer.and_then(|replica| replica.notice_for(noticed, true));
        if applies {
            packets.extend(host.perform_effects(&mut self.history));
        }
        if let Some(replica) = &host.replica {
            self.history.check_leader(replica, &mut host.reads);
        }
        self.send_packets(packets);
        notice.into_iter().for_each(|notice| self.send(id, noticed, Message::Notice(notice)));
    }

    fn complete_write(&mut self, id: DiskId) {
        if !self.slow_disks.contains(&id) || self.below(SLOWNESS) == 0 {
            let promises = self.hosts[id as usize].complete_write();
            self.send_packets(promises);
            self.advance(id);
        }
    }

    /// Delivers a message, usually the oldest. Some messages are dropped, and some are duplicated.
    fn deliver(&mut self) {
        let Some(last) = self.network.len().checked_sub(1) else { return };
        let at = if self.below(5) == 0 { self.below(last as u64 + 1) as usize } else { 0 };
        let (from, to, message) = self.network[at].clone();
        if self.below(30) > 0 {
            self.network.remove(at);
        }
        let is_linked = self.partition.contains(&from) == self.partition.contains(&to);
        if self.below(20) > 0 && is_linked && !self.frozen.contains(&to) {
            self.receive(from, to, message);
            self.advance(to);
        }
    }

    fn receive(&mut self, from: DiskId, to: DiskId, message: Message) {
        let host = &mut self.hosts[to as usize];
        let Some(replica) = &mut host.replica else { return };
        match message {
            Message::Raft(packet) => host.receive(packet, &mut self.history),
            Message::Ping(ping) => {
                replica.echo(ping).into_iter().for_each(|echo| self.send(to, from, Message::Echo(echo)));
            }
            Message::Echo(echo) => replica.on_echo(echo),
            Message::Notice(notice) => replica.on_notice(notice),
            Message::Read(follower, seen) => {
                if replica.is_ready() && replica.is_confirmed_by(follower) {
                    self.history.check_read(replica.read_index(), seen);
                }
            }
        }
    }

    /// Performs the action that `kind` selects: a timeout, a write, a read or a configuration change.
    fn act(&mut self, id: DiskId, kind: u64) {
        let random = self.rng.next_u64();
        let host = &mut self.hosts[id as usize];
        let is_writing = host.is_writing();
        let Some(replica) = host.replica.as_mut().filter(|_| !self.frozen.contains(&id)) else { return };
        match kind {
            0..18 if replica.is_leader() || random.is_multiple_of(60) => replica.on_timeout(),
            0..18 if is_writing => {
                let response = Vec::from_iter(replica.response_during_write());
                self.send_packets(response);
            }
            18..34 if replica.is_ready() => _ = replica.propose(write(random, self.history.seen()).into()),
            34..46 => self.read(id, 1 + random % HOSTS),
            46.. if replica.is_ready() && replica.is_config_stable() => {
                replica.propose_config(&change_of(replica.voters().voters, random));
            }
            _ => {}
        }
        self.advance(id);
    }

    /// A follower asks any node, because a request can arrive long after its receiver has led.
    fn read(&mut self, id: DiskId, asked: DiskId) {
        let uses_heartbeat = self.below(4) == 0;
        let seen = self.history.seen();
        let Host { replica: Some(replica), reads, .. } = &mut self.hosts[id as usize] else { return };
        if !replica.is_ready() {
            let request = replica.attestation().map(|follower| Message::Read(follower, seen));
            return request.into_iter().for_each(|request| self.send(id, asked, request));
        }
        let ping = if uses_heartbeat { None } else { replica.ping() };
        let round = ping.map_or_else(|| replica.begin_round(), |ping| ping.round);
        reads.push(Read { term: replica.term(), round, index: replica.read_index(), seen });
        if let Some(ping) = ping {
            for voter in Vec::from_iter(replica.other_voters()) {
                self.send(id, voter, Message::Ping(ping));
            }
        }
    }

    /// All hosts ask those that were frozen for a read index, before these can learn of a later term.
    fn thaw(&mut self) {
        for thawed in std::mem::take(&mut self.frozen) {
            (1..=HOSTS).for_each(|id| self.read(id, thawed));
        }
    }

    fn start_if_down(&mut self, id: DiskId) {
        let host = &mut self.hosts[id as usize];
        if host.replica.is_none() {
            host.replica = Some(host.disk.recover(id));
            self.advance(id);
        }
    }

    /// Advances the time, and drops the messages beyond the capacity of the network.
    fn tick(&mut self) {
        self.now += Duration::from_millis(1);
        while self.network.len() > MAX_MESSAGES {
            self.network.pop_front();
        }
    }

    fn step(&mut self) {
        self.tick();
        let kind = self.below(1000);
        let [id, other] = [(); 2].map(|()| 1 + self.below(HOSTS));
        match kind {
            0..600 => self.deliver(),
            600..917 => self.complete_write(id),
            917 if self.frozen.is_empty() && id <= other => self.frozen = [id, other].into(),
            917 => self.thaw(),
            918 => self.slow_disks = [id, other].into(),
            919 => self.slow_disks.clear(),
            920..970 => (1..=HOSTS).for_each(|id| self.act(id, kind - 920)),
            970..990 => self.start_if_down(id),
            990..992 => self.hosts[id as usize].lose_power(other.is_multiple_of(2)),
            992..994 => self.partition = [id, other].into(),
            994.. => self.partition.clear(),
        }
    }
}

fn write(random: u64, seen: u64) -> Write {
    let precondition =
        if random.is_multiple_of(3) { Precondition::Version(seen) } else { Precondition::Always };
    Write {
        key: ["a", "b"][random as usize % 2].into(),
        value: Some(random.to_string().into()),
        precondition,
    }
}

/// Returns a joint configuration that adds, removes or replaces a voter.
fn change_of(voters: BTreeSet<DiskId>, random: u64) -> Configuration {
    let leaves = voters.iter().nth(random as usize % (voters.len() + 1)).copied();
    let joins = 1 + random / 60 % HOSTS;
    let new_voters: BTreeSet<_> =
        voters.iter().copied().filter(|id| Some(*id) != leaves).chain([joins]).collect();
    let learners = (1..=HOSTS).filter(|id| !voters.contains(id) && !new_voters.contains(id)).collect();
    Configuration { voters, new_voters, learners }
}

#[test]
fn replicas_agree() {
    let mut entries = 0;
    let mut reads = 0;
    let mut retained_reads = 0;
    let mut early_commits = 0;
    let seeds = from_seeds("cargo test -p devts-store --lib replicas_agree", |seed| {
        let mut world = World::new(seed, HOSTS);
        (0..STEPS).for_each(|_| world.step());
        entries += world.history.seen();
        reads += world.history.reads;
        retained_reads += world.history.retained_reads;
        early_commits += world.history.early_commits;
    });
    assert!(seeds == 1 || early_commits > seeds, "only {early_commits} early commits");
    assert!(seeds == 1 || retained_reads > seeds, "only {retained_reads} reads of the retained log");
    assert!(
        seeds == 1 || entries > 20 * seeds && reads > 5 * seeds,
        "too little coverage: only {entries} entries and {reads} reads in {seeds} runs"
    );
}
