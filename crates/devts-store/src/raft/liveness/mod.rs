//! The property that the searches of `Replica` check: if a quorum runs, and no message is lost any more, a
//! leader commits an entry within a few election timeouts. Whoever leads has all committed entries.
//!
//! [`enumerated`] checks it for every state in which one change of voters can be interrupted, and
//! `random::changes` for any sequence of changes.

mod enumerated;

use super::campaign::{Opinion, Tally};
use super::replica::{Packets, Replica};
use super::timer::{ELECTION, ElectionTimer};
use crate::storage::map::{Precondition, Write};
use crate::storage::record::{Configuration, DiskId, Position};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How often the election timer of each replica may expire until an entry is committed.
const TIMEOUTS: usize = 3;
/// The heartbeats of a leader between two election timeouts.
const HEARTBEATS: usize = 2;
/// Replicas that exchange more packets in response to one timeout would never stop.
const MAX_PACKETS: usize = 10_000;

/// The last committed entry, and the configuration in force at that entry.
#[derive(Clone, Debug, Default)]
pub(super) struct Committed {
    pub(super) position: Position,
    pub(super) config: Configuration,
}

/// The replicas that are running after the faults have ended. Their writes and messages take no time.
pub(super) struct Survivors {
    replicas: BTreeMap<DiskId, Replica>,
    timers: BTreeMap<DiskId, ElectionTimer>,
    now: Duration,
}

impl Survivors {
    pub(super) fn new(replicas: impl IntoIterator<Item = Replica>) -> Survivors {
        let replicas = replicas.into_iter().map(|replica| (replica.me(), replica)).collect();
        Survivors { replicas, timers: BTreeMap::new(), now: Duration::ZERO }
    }

    fn is_running(&self, disk: DiskId) -> bool {
        self.replicas.contains_key(&disk)
    }

    /// Returns whether the survivors include a quorum of each configuration that may be in force.
    ///
    /// A survivor cannot know that its latest configuration is not committed, unless it is missing committed
    /// entries. Such a survivor can never lead, so its configuration does not matter.
    pub(super) fn have_quorum(&self, committed: &Committed) -> bool {
        let is_running = |disk| self.is_running(disk);
        let mut electable = self.replicas.values().filter(|replica| replica.last() >= committed.position);
        committed.config.is_quorum(is_running) && electable.all(|replica| replica.is_quorum(is_running))
    }

    /// Lets the timers expire in the given order, again and again. Returns the leader that has committed an
    /// entry, or else the state of each replica.
    pub(super) fn elect(&mut self, order: &[DiskId]) -> Result<&Replica, String> {
        let mut timeouts = order.iter().cycle().take(TIMEOUTS * order.len());
        loop {
            if let Some(leader) = self.commit_entry() {
                return Ok(&self.replicas[&leader]);
            }
            let Some(disk) = timeouts.next() else { return Err(self.describe()) };
            self.on_election_timeout(*disk);
        }
    }

    /// Decides as the server does. No voter knows a working leader, because that would have committed.
    fn on_election_timeout(&mut self, disk: DiskId) {
        self.now += ELECTION;
        let replica = &self.replicas[&disk];
        let is_running = |disk| self.replicas.contains_key(&disk);
        let timer = self.timers.entry(disk).or_default();
        if replica.is_leader() || replica.obstacle(is_running, timer, self.now).is_some() {
            return;
        }
        let mut tally = Tally::new(replica);
        for voter in replica.other_voters().filter_map(|voter| self.replicas.get(&voter)) {
            let knows_better_candidate = Some(voter.knows_better_candidate(replica.last(), is_running));
            tally.count(voter.me(), Opinion { knows_leader: Some(false), knows_better_candidate });
        }
        if tally.permits_campaign(timer) {
            self.act(disk, Replica::on_timeout);
        }
    }

    /// Lets each leader send its heartbeats and propose a write. Returns one that has applied its write, and
    /// whose change of voters is complete.
    fn commit_entry(&mut self) -> Option<DiskId> {
        let leaders = self.replicas.values().filter(|replica| replica.is_leader()).map(Replica::me);
        Vec::from_iter(leaders).into_iter().find(|disk| {
            let write = Write { key: "recovered".into(), value: None, precondition: Precondition::Always };
            let Some(proposed) = self.act(*disk, |leader| leader.propose(write.into())) else { return false };
            let has_committed = |leader: &Replica| {
                leader.is_ready() && leader.are_voters_stable() && leader.applied() >= proposed.index
            };
            for _ in 0..HEARTBEATS {
                if self.replicas[disk].is_leader() && !has_committed(&self.replicas[disk]) {
                    self.act(*disk, Replica::on_timeout);
                }
            }
            has_committed(&self.replicas[disk])
        })
    }

    /// Gives an input to one replica, and delivers all packets that follow from it.
    fn act<T>(&mut self, disk: DiskId, input: impl FnOnce(&mut Replica) -> T) -> T {
        let replica = self.replicas.get_mut(&disk).expect("the replica is running");
        let outcome = input(replica);
        let mut network = VecDeque::from(process_output(replica, self.now));
        for _ in 0..MAX_PACKETS {
            let Some((to, packet)) = network.pop_front() else { return outcome };
            if let Some(receiver) = self.replicas.get_mut(&to) {
                receiver.receive(packet).expect("a leader has all committed entries");
                network.extend(process_output(receiver, self.now));
            }
        }
        panic!("the replicas never stop sending: {}", self.describe());
    }

    fn describe(&self) -> String {
        let describe = |replica: &Replica| {
            let Position { term, index } = replica.last();
            let config = replica.voters();
            format!("\n{} in term {}, log up to {term}/{index}, {config:?}", replica.me(), replica.term())
        };
        self.replicas.values().map(describe).collect()
    }
}

/// Writes and applies all that is pending, and returns the packets.
fn process_output(replica: &mut Replica, now: Duration) -> Packets {
    let mut packets = replica.catch_up(now, |_| None::<()>).packets;
    while replica.has_records() {
        replica.begin_write();
        packets.extend(replica.end_write());
    }
    packets.extend(replica.take_packets(|_| true));
    let effects = replica.take_effects();
    while replica.apply_next(effects.commit).is_some() {}
    packets.extend(effects.snapshots.into_iter().filter_map(|to| Some((to, replica.snapshot()?))));
    packets
}
