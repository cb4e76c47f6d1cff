//! Defines when two states are equal, by reducing a state to a canonical key.
//!
//! The key omits the absolute time, caps ages that are too old to affect any rule, and replaces counters by
//! their rank. This keeps the state space finite, even though nodes can report and refute indefinitely.

use crate::node::{Frame, Node, Peer};
use crate::world::World;
use devts_proto::claim::{Claim, Report};
use devts_proto::member::State;
use devts_proto::{Instant, Life, NodeId};
use std::hash::{Hash, Hasher};

/// The greatest age that any rule distinguishes (four grace periods), in quarters of a grace period.
const MAX_AGE: u128 = 16;

impl PartialEq for World {
    fn eq(&self, other: &World) -> bool {
        key(self) == key(other)
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        key(self).hash(hasher);
    }
}

/// All incarnation numbers and report numbers that occur in a state, sorted. Each entry pairs a counter's id
/// with its value. The id stands for a `Life` in `incarnations`, and for an observer and its subject in
/// `reports`.
#[derive(Default)]
struct Ranks {
    incarnations: Vec<(u64, u64)>,
    reports: Vec<(u64, u64)>,
}

impl Ranks {
    fn of(world: &World) -> Ranks {
        let mut ranks = Ranks::default();
        world.nodes.iter().flatten().for_each(|node| ranks.add_node(node, world.nodes.len()));
        world.wires.iter().flatten().for_each(|frame| ranks.add_frame(frame));
        for numbers in [&mut ranks.incarnations, &mut ranks.reports] {
            numbers.sort_unstable();
            numbers.dedup();
        }
        ranks
    }

    fn add_node(&mut self, node: &Node, count: usize) {
        self.add_claim(node.members.me());
        for (other, peer) in &node.peers {
            self.add_claim(&node.members.get(*other).expect("a peer is known").claim);
            peer.down_at.into_iter().for_each(|incarnation| self.add_incarnation(peer.life, incarnation));
        }
        for subject in all(count) {
            node.evidence.reports_on(subject).1.for_each(|(report, _, _)| self.add_report(report));
        }
    }

    fn add_frame(&mut self, frame: &Frame) {
        match frame {
            Frame::Members(claims) => claims.iter().for_each(|claim| self.add_claim(claim)),
            Frame::Reports(reports) => reports.iter().for_each(|report| self.add_report(report)),
            Frame::WasDown(life, incarnation) => self.add_incarnation(*life, *incarnation),
        }
    }

    fn add_claim(&mut self, claim: &Claim) {
        self.add_incarnation(claim.life, claim.incarnation);
    }

    fn add_incarnation(&mut self, life: Life, incarnation: u32) {
        self.incarnations.push((life_key(life), u64::from(incarnation)));
    }

    fn add_report(&mut self, report: &Report) {
        self.add_incarnation(report.subject, report.incarnation);
        self.reports.push(report_key(report));
    }

    fn incarnation(&self, life: Life, incarnation: u32) -> u8 {
        rank(&self.incarnations, (life_key(life), u64::from(incarnation)))
    }

    fn number(&self, report: &Report) -> u8 {
        rank(&self.reports, report_key(report))
    }
}

fn life_key(life: Life) -> u64 {
    life.node.get() << 32 | life.boot
}

fn report_key(report: &Report) -> (u64, u64) {
    let number = report.observer.boot << 48 | report.number;
    (report.observer.node.get() << 32 | report.subject.node.get(), number)
}

/// Returns the rank of `number` among the values of the same counter.
fn rank(numbers: &[(u64, u64)], number: (u64, u64)) -> u8 {
    let at = numbers.binary_search(&number).expect("every number was collected");
    numbers[..at].iter().rev().take_while(|other| other.0 == number.0).count() as u8
}

fn all(count: usize) -> impl Iterator<Item = NodeId> {
    (1..=count as u64).map(|number| NodeId::new(number).expect("not zero"))
}

/// Builds the canonical key of a state.
struct Key<'w> {
    world: &'w World,
    ranks: Ranks,
    bytes: Vec<u8>,
}

fn key(world: &World) -> Vec<u8> {
    let mut key = Key { world, ranks: Ranks::of(world), bytes: Vec::with_capacity(256) };
    let faults = world.faults;
    key.bytes.extend([
        faults.crashes,
        faults.restarts,
        faults.cuts,
        faults.heals,
        world.quiet,
        world.changes,
    ]);
    key.bytes.extend([u8::from(world.was_partitioned), u8::from(world.untouched)]);
    key.bytes.extend(&world.boots);
    world.cuts.iter().for_each(|(a, b)| key.bytes.extend([*a as u8, *b as u8]));
    for node in &world.nodes {
        key.bytes.push(0xfd);
        node.iter().for_each(|node| key.node(node));
    }
    for wire in &world.wires {
        key.bytes.push(0xfe);
        wire.iter().for_each(|frame| key.frame(frame));
    }
    key.bytes
}

impl Key<'_> {
    fn node(&mut self, node: &Node) {
        self.claim(node.members.me());
        self.age(node.refuted_at);
        for (other, peer) in &node.peers {
            let known = node.members.get(*other).expect("a peer is known");
            self.claim(&known.claim);
            self.bytes.extend([u8::from(known.state == State::Alive), u8::from(known.seen)]);
            self.peer(peer);
        }
        for subject in all(self.world.nodes.len()) {
            let (since, standing) = node.evidence.reports_on(subject);
            self.bytes.push(0xfc);
            since.into_iter().for_each(|since| self.age(since));
            self.age(node.evidence.refuted_at(subject).unwrap_or(Instant::ZERO));
            for (report, at, void) in standing {
                self.report(report);
                self.age(at);
                self.bytes.push(u8::from(void));
            }
        }
    }

    fn peer(&mut self, peer: &Peer) {
        let config = &self.world.settings.config;
        let now = self.world.now;
        self.bytes.extend([
            peer.life.boot as u8,
            u8::from(peer.linked),
            peer.liveness.health(now, config) as u8,
        ]);
        self.bytes
            .push(peer.down_at.map_or(0xff, |incarnation| self.ranks.incarnation(peer.life, incarnation)));
        match peer.liveness.heard_at() {
            Some(at) => self.age(at),
            // No frame has ever arrived from the peer, so derive the length of its silence from the time
            // until its next deadline.
            None => self.until(peer.liveness.deadline(now, config)),
        }
    }

    fn frame(&mut self, frame: &Frame) {
        match frame {
            Frame::Members(claims) => {
                self.bytes.push(0xf0);
                claims.iter().for_each(|claim| self.claim(claim));
            }
            Frame::Reports(reports) => {
                self.bytes.push(0xf1);
                reports.iter().for_each(|report| self.report(report));
            }
            Frame::WasDown(life, incarnation) => {
                self.bytes.extend([0xf2, self.ranks.incarnation(*life, *incarnation)]);
            }
        }
    }

    fn life(&mut self, life: Life) {
        self.bytes.extend([life.node.get() as u8, life.boot as u8]);
    }

    fn claim(&mut self, claim: &Claim) {
        self.life(claim.life);
        self.bytes.push(self.ranks.incarnation(claim.life, claim.incarnation));
    }

    fn report(&mut self, report: &Report) {
        self.life(report.observer);
        self.life(report.subject);
        let incarnation = self.ranks.incarnation(report.subject, report.incarnation);
        self.bytes.extend([self.ranks.number(report), incarnation, report.sight as u8]);
    }

    fn age(&mut self, at: Instant) {
        let unit = self.world.settings.config.grace.as_nanos() / 4;
        let age = self.world.now.since(at).as_nanos() / unit;
        self.bytes.push(age.min(MAX_AGE) as u8);
    }

    fn until(&mut self, at: Instant) {
        let unit = self.world.settings.config.grace.as_nanos() / 4;
        self.bytes.push((at.since(self.world.now).as_nanos() / unit) as u8);
    }
}
