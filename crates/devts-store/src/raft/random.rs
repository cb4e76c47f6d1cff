//! A randomized test of `Replica` without the node around it. Messages are lost, duplicated and delayed,
//! hosts lose power between any two steps, and the voters change.
//!
//! It checks that all replicas apply the same writes, that each term has at most one leader, and that a read
//! reflects every write that was acknowledged before it.
//!
//! After changing `replica`, run more seeds: `DEVTS_SIM_RUNS=20000 cargo test --release -p devts-store
//! --lib replicas_agree`.

use super::message::Packet;
use super::replica::output::Output;
use super::replica::{Effect, Effects, Replica};
use crate::from_seeds::from_seeds;
use crate::storage::excerpt::Excerpt;
use crate::storage::map::{Precondition, Write};
use crate::storage::record::{Configuration, DiskId, Position, encode, read};
use crate::support::hash::hash_bytes;
use devts::data::Found;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

const STEPS: u64 = 6000;
const MACHINES: u64 = 5;
/// The log size in bytes that triggers a checkpoint.
const MAX_LOG: usize = 1000;
const MAX_RETAINED_FILES: usize = 6;
const MAX_PACKETS: usize = 100;

#[derive(Default)]
struct Machine {
    /// `None` while the host is powered off.
    replica: Option<Replica>,
    disk: Found,
    /// The files of the retained log. They can have gaps.
    retained: VecDeque<Excerpt>,
    /// The files that are being read for lagging followers.
    reading: Vec<(DiskId, Excerpt)>,
    /// The output that is being persisted, and the checkpoint that follows it.
    writing: Option<(Output, Option<Vec<u8>>)>,
    /// The log positions of writes that have not been acknowledged yet.
    writers: BTreeSet<Position>,
    readers: Vec<Reader>,
}

struct Reader {
    term: u64,
    round: u64,
    index: u64,
    /// The highest acknowledged index when the read started.
    acknowledged: u64,
}

impl Machine {
    fn start(&mut self, id: DiskId) {
        let found = Found { state: self.disk.state.clone(), commits: self.disk.commits.clone() };
        self.replica = Some(match read(found, None).expect("the disk contains only complete records") {
            Some(saved) => Replica::restart(id, saved, 0),
            None => Replica::new_store(id, [1, 2, 3].into()),
        });
    }

    fn store(&mut self, records: Vec<u8>, checkpoint: Option<Vec<u8>>) {
        self.disk.commits.push(records.into());
        if let Some(state) = checkpoint {
            self.disk = Found { state: Some(state.into()), commits: Vec::new() };
        }
    }

    /// Simulates a power loss. `is_stored` decides whether the write in progress reached the disk.
    fn crash(&mut self, is_stored: bool) {
        if let Some((output, checkpoint)) = self.writing.take().filter(|_| is_stored) {
            self.store(output.records.into_commit().unwrap(), checkpoint);
        }
        *self = Machine {
            disk: std::mem::take(&mut self.disk),
            retained: std::mem::take(&mut self.retained),
            ..Machine::default()
        };
    }
}

/// The global history that the invariants are checked against.
#[derive(Default)]
struct History {
    entries: BTreeMap<u64, (u64, Effect)>,
    /// A hash of the map after each entry.
    maps: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, DiskId>,
    acknowledged: u64,
    reads: u64,
    retained_reads: u64,
}

impl History {
    fn check_map(&mut self, replica: &Replica) {
        let hash = hash_bytes(&encode(replica.map()));
        let known = *self.maps.entry(replica.applied()).or_insert(hash);
        assert_eq!(known, hash, "two maps differ after entry {}", replica.applied());
    }

    fn check(&mut self, id: DiskId, machine: &mut Machine) {
        let Some(replica) = &machine.replica else { return };
        if replica.is_leader() {
            let leader = *self.leaders.entry(replica.term()).or_insert(id);
            assert_eq!(leader, id, "term {} has two leaders", replica.term());
        }
        machine.readers.retain(|reader| replica.is_leader() && reader.term == replica.term());
        for reader in machine.readers.extract_if(.., |reader| reader.round <= replica.confirmed_round()) {
            assert!(reader.index >= reader.acknowledged, "a read misses entry {}", reader.acknowledged);
            self.reads += 1;
        }
    }
}

struct World {
    rng: TestRng,
    machines: BTreeMap<DiskId, Machine>,
    network: VecDeque<(DiskId, Packet)>,
    /// One side of a network partition.
    partition: BTreeSet<DiskId>,
    history: History,
    now: Duration,
}

impl World {
    fn new(seed: u64) -> World {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
        let machines = (1..=MACHINES).map(|id| (id, Machine::default())).collect();
        World {
            rng,
            machines,
            network: VecDeque::new(),
            partition: BTreeSet::new(),
            history: History::default(),
            now: Duration::ZERO,
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    /// Extends the retained log, and serves the lagging followers from it.
    fn catch_up(&mut self, id: DiskId) {
        let machine = self.machines.get_mut(&id).expect("the host exists");
        let Some(replica) = &mut machine.replica else { return };
        let after = machine.retained.back().map_or(0, Excerpt::last_index).max(replica.log_start());
        machine.retained.extend(replica.take_unretained(after, MAX_LOG / 8, MAX_LOG / 4));
        if machine.retained.len() > MAX_RETAINED_FILES {
            machine.retained.pop_front();
        }
        machine.reading.drain(..).for_each(|(to, file)| replica.on_retained_read(to, Some(file)));
        let find = |index| machine.retained.iter().find(|file| file.continues(index)).cloned();
        let work = replica.catch_up(self.now, find);
        self.history.retained_reads += work.reads.len() as u64;
        self.network.extend(work.packets);
        machine.reading = work.reads;
    }

    /// Processes the replica's output in the same way as `Member::advance`.
    fn advance(&mut self, id: DiskId) {
        self.catch_up(id);
        loop {
            let machine = self.machines.get_mut(&id).expect("the host exists");
            let Some(replica) = machine.replica.as_mut().filter(|replica| replica.has_output()) else {
                return;
            };
            if machine.writing.is_some() {
                return;
            }
            let mut output = replica.take_output();
            let retained = machine.retained.back().map(Excerpt::last_index).filter(|_| id > 1);
            let checkpoint = replica.needs_checkpoint(MAX_LOG).then(|| encode(&replica.checkpoint(retained)));
            replica.trim_log(MAX_LOG / 4, MAX_LOG, retained.or(replica.needed_after(|disk| disk % 2 == 0)));
            if !output.records.is_empty() || checkpoint.is_some() {
                let during_write = std::mem::take(&mut output.during_write);
                machine.writing = Some((output, checkpoint));
                return self.perform(id, during_write);
            }
            self.perform(id, output.after_write);
        }
    }

    /// Completes the write in progress.
    fn stored(&mut self, id: DiskId) {
        let machine = self.machines.get_mut(&id).expect("the host exists");
        if let Some((output, checkpoint)) = machine.writing.take() {
            machine.store(output.records.into_commit().unwrap(), checkpoint);
            self.perform(id, output.after_write);
            self.advance(id);
        }
    }

    fn perform(&mut self, id: DiskId, effects: Effects) {
        let machine = self.machines.get_mut(&id).expect("the host exists");
        let Some(replica) = &mut machine.replica else { return };
        assert!(effects.lost_data.is_empty(), "no disk loses acknowledged entries in this test");
        self.network.extend(effects.packets);
        while let Some(applied) = replica.apply_next(effects.commit) {
            let entry = (applied.position.term, applied.effect);
            let known = self.history.entries.entry(applied.position.index).or_insert_with(|| entry.clone());
            assert_eq!(*known, entry, "two different entries were committed at {}", applied.position.index);
            self.history.check_map(replica);
            if machine.writers.remove(&applied.position) {
                self.history.acknowledged = self.history.acknowledged.max(applied.position.index);
            }
        }
        let packets = effects.snapshots.into_iter().filter_map(|to| Some((to, replica.snapshot()?)));
        self.network.extend(packets);
    }

    /// Delivers a message, usually the oldest. Some messages are dropped, and some are duplicated.
    fn deliver(&mut self) {
        let Some(last) = self.network.len().checked_sub(1) else { return };
        let at = if self.below(5) == 0 { self.below(last as u64 + 1) as usize } else { 0 };
        let (to, packet) = self.network[at].clone();
        if self.below(30) > 0 {
            self.network.remove(at);
        }
        if self.below(20) == 0 || self.partition.contains(&packet.from) != self.partition.contains(&to) {
            return;
        }
        if let Some(replica) = self.machines.get_mut(&to).and_then(|machine| machine.replica.as_mut())
            && replica.receive(packet).expect("committed entries never conflict").is_some()
        {
            self.history.check_map(replica);
        }
        self.advance(to);
    }

    /// Performs the action that `kind` selects: a timeout, a write, a read or a configuration change.
    fn act(&mut self, id: DiskId, kind: u64) {
        let random = self.rng.next_u64();
        let acknowledged = self.history.acknowledged;
        let machine = self.machines.get_mut(&id).expect("the host exists");
        let Some(replica) = &mut machine.replica else { return };
        if machine.writing.is_some() && kind < 18 {
            self.network.extend(replica.heartbeat_during_write());
        }
        match kind {
            0..18 if replica.is_leader() || random.is_multiple_of(60) => replica.on_timeout(),
            18.. if !replica.is_ready() => {}
            18..34 => {
                let key = ["a", "b"][random as usize % 2].into();
                let value = Some(random.to_string().into());
                let precondition = if random.is_multiple_of(3) {
                    Precondition::Version(acknowledged)
                } else {
                    Precondition::Always
                };
                machine.writers.extend(replica.propose(Write { key, value, precondition }.into()));
            }
            34..46 => {
                let (round, index) = replica.begin_round();
                machine.readers.push(Reader { term: replica.term(), round, index, acknowledged });
            }
            46.. if replica.is_config_stable() => {
                let Configuration { voters, .. } = replica.voters();
                let leaves = voters.iter().nth(random as usize % voters.len()).copied();
                let joins = 1 + random / 8 % MACHINES;
                let new_voters: BTreeSet<_> =
                    voters.iter().copied().filter(|id| Some(*id) != leaves).chain([joins]).collect();
                let learners =
                    (1..=MACHINES).filter(|id| !voters.contains(id) && !new_voters.contains(id)).collect();
                replica.propose_config(&Configuration { voters, new_voters, learners });
            }
            _ => {}
        }
        self.advance(id);
    }

    fn step(&mut self) {
        self.now += Duration::from_millis(1);
        let kind = self.below(1000);
        let id = 1 + self.below(MACHINES);
        let other = 1 + self.below(MACHINES);
        match kind {
            0..600 => self.deliver(),
            600..920 => self.stored(id),
            920..970 => (1..=MACHINES).for_each(|id| self.act(id, kind - 920)),
            970..990 if self.machines[&id].replica.is_none() => {
                self.machines.get_mut(&id).expect("the host exists").start(id);
                self.advance(id);
            }
            990..992 => self.machines.get_mut(&id).expect("the host exists").crash(other.is_multiple_of(2)),
            992..994 => self.partition = [id, other].into(),
            994.. => self.partition.clear(),
            _ => {}
        }
        while self.network.len() > MAX_PACKETS {
            self.network.pop_front();
        }
        self.machines.iter_mut().for_each(|(id, machine)| self.history.check(*id, machine));
    }
}

#[test]
fn replicas_agree() {
    let mut entries = 0;
    let mut reads = 0;
    let mut retained_reads = 0;
    let seeds = from_seeds("cargo test -p devts-store --lib replicas_agree", |seed| {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        entries += world.history.acknowledged;
        reads += world.history.reads;
        retained_reads += world.history.retained_reads;
    });
    assert!(seeds == 1 || retained_reads > seeds, "only {retained_reads} reads of the retained log");
    assert!(
        seeds == 1 || entries > 20 * seeds && reads > 5 * seeds,
        "too little coverage: only {entries} entries and {reads} reads in {seeds} runs"
    );
}
