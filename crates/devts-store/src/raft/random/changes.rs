//! A randomized search for a store that has a quorum and gets no leader.
//!
//! Leaders change any one to three voters into any others. They are often cut off from some hosts right after
//! they have appended a configuration or won an election, and then lose power. After each power loss, copies
//! of the disks are restarted, and must [elect a leader](crate::raft::liveness) if they are a quorum. At the
//! end, the running replicas must do the same, with whatever they have in memory.

use super::{World, write};
use crate::from_seeds::from_seeds;
use crate::raft::liveness::Survivors;
use crate::raft::replica::Replica;
use crate::storage::record::{Configuration, DiskId};
use std::collections::{BTreeMap, BTreeSet};

const STEPS: u64 = 3000;
const HOSTS: u64 = 6;
const MAX_VOTERS: u64 = 3;
/// How many random sets of hosts are restarted after each power loss.
const SETS: usize = 8;

struct Search {
    world: World,
    /// The term and the configuration with which each host has last led.
    led_with: BTreeMap<DiskId, (u64, Configuration)>,
    /// The leaders that are about to lose power, with the number of steps until then.
    doomed: BTreeMap<DiskId, u64>,
    /// How many sets of survivors had a quorum.
    elections: u64,
}

impl Search {
    fn new(seed: u64) -> Search {
        Search {
            world: World::new(seed, HOSTS),
            led_with: BTreeMap::new(),
            doomed: BTreeMap::new(),
            elections: 0,
        }
    }

    /// Returns all hosts in a random order.
    fn shuffled_hosts(&mut self) -> Vec<DiskId> {
        let mut hosts = Vec::from_iter(1..=HOSTS);
        hosts.sort_by_cached_key(|_| self.world.below(u64::MAX));
        hosts
    }

    /// Returns at least one and at most `most` random hosts.
    fn some_hosts(&mut self, most: u64) -> BTreeSet<DiskId> {
        let count = 1 + self.world.below(most) as usize;
        self.shuffled_hosts().into_iter().take(count).collect()
    }

    fn step(&mut self) {
        self.world.tick();
        let id = 1 + self.world.below(HOSTS);
        match self.world.below(100) {
            0..45 => self.world.deliver(),
            45..80 => self.world.complete_write(id),
            80..97 => self.act(id),
            97 => self.world.partition.clear(),
            _ => self.world.start_if_down(id),
        }
        (1..=HOSTS).for_each(|id| self.interrupt_at_new_entry(id));
        for (id, steps) in std::mem::take(&mut self.doomed) {
            match steps.checked_sub(1) {
                Some(steps) => _ = self.doomed.insert(id, steps),
                None => self.lose_power(id),
            }
        }
    }

    /// Lets a leader send heartbeats, write or change the voters, and any other replica campaign.
    fn act(&mut self, id: DiskId) {
        let new_voters = self.some_hosts(MAX_VOTERS);
        let forgotten = 1 + self.world.below(3 * HOSTS);
        let random = self.world.below(u64::MAX);
        let has_leader = self.world.hosts.iter().flat_map(|host| &host.replica).any(Replica::is_leader);
        let Some(replica) = &mut self.world.hosts[id as usize].replica else { return };
        if replica.is_ready() && replica.is_config_stable() && random.is_multiple_of(3) {
            let voters = replica.voters().voters;
            let is_learner =
                |id: &DiskId| !voters.contains(id) && !new_voters.contains(id) && *id != forgotten;
            let learners = (1..=HOSTS).filter(is_learner).collect();
            replica.propose_config(&Configuration { voters, new_voters, learners });
        } else if replica.is_ready() && random.is_multiple_of(2) {
            replica.propose(write(random, 0).into());
        } else if replica.is_leader() || random.is_multiple_of(if has_leader { 41 } else { 5 }) {
            replica.on_timeout();
        }
        self.world.advance(id);
    }

    /// May cut off a leader that has just won an election or appended a configuration.
    fn interrupt_at_new_entry(&mut self, id: DiskId) {
        let replica = self.world.hosts[id as usize].replica.as_ref();
        let Some(leader) = replica.filter(|replica| replica.is_leader()) else { return };
        let current = (leader.term(), leader.voters());
        if self.led_with.insert(id, current.clone()) != Some(current) && self.world.below(2) == 0 {
            self.world.partition = self.some_hosts(HOSTS / 2).into_iter().chain([id]).collect();
            let steps = self.world.below(60);
            self.doomed.insert(id, steps);
        }
    }

    fn lose_power(&mut self, id: DiskId) {
        let is_stored = self.world.below(4) > 0;
        self.world.hosts[id as usize].lose_power(is_stored);
        for _ in 0..SETS {
            let down = self.some_hosts(HOSTS / 2 + 1);
            let mut order = self.shuffled_hosts();
            order.retain(|id| !down.contains(id));
            let replicas = order.iter().map(|id| self.world.hosts[*id as usize].disk.recover(*id));
            self.check(Survivors::new(replicas), &order);
        }
    }

    fn check(&mut self, mut survivors: Survivors, order: &[DiskId]) {
        let committed = self.world.history.committed();
        // Until the first commit, a store waits for its founder.
        if committed.position.index == 0 || !survivors.have_quorum(committed) {
            return;
        }
        let elected = survivors.elect(order);
        let leader =
            elected.unwrap_or_else(|replicas| panic!("a quorum is running, but has no leader:{replicas}"));
        assert!(leader.holds(committed.position), "{} leads without {:?}", leader.me(), committed.position);
        self.elections += 1;
    }

    /// Starts all hosts, and ends the faults.
    fn finish(mut self) -> u64 {
        (1..=HOSTS).for_each(|id| self.world.start_if_down(id));
        self.world.hosts.iter_mut().for_each(|host| _ = host.complete_write());
        let survivors = Survivors::new(self.world.hosts.iter_mut().filter_map(|host| host.replica.take()));
        let order = self.shuffled_hosts();
        self.check(survivors, &order);
        self.elections
    }
}

#[test]
fn any_sequence_of_changes_ends_with_a_leader() {
    let mut elections = 0;
    let seeds = from_seeds("cargo test -p devts-store --lib any_sequence_of_changes", |seed| {
        let mut search = Search::new(seed);
        (0..STEPS).for_each(|_| search.step());
        elections += search.finish();
    });
    eprintln!("{elections} elections in {seeds} runs");
    assert!(
        seeds == 1 || elections > 5 * seeds,
        "too little coverage: {elections} elections in {seeds} runs"
    );
}
