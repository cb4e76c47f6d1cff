//! State transitions: applies a [`Step`] to a [`World`].

use crate::node::{Frame, Node};
use crate::world::{Step, World, id, life, number};
use std::sync::Arc;

/// The anti-entropy interval, in ticks. The engine uses the equivalent of 20 ticks, but 12 is enough here
/// because no rule waits longer than that.
const CHECK_EVERY: u8 = 12;

/// The maximum number of times that each node acts in one round. Reaching this limit means that the views
/// never stabilize.
const MAX_TURNS: usize = 20;

/// Returns the `order`-th permutation of `0..count`, in lexicographic order.
fn permutation(count: usize, mut order: usize) -> Vec<usize> {
    let mut left: Vec<usize> = (0..count).collect();
    let mut take = |left: &mut Vec<usize>| {
        let block_size: usize = (1..left.len()).product();
        let index = order / block_size;
        order %= block_size;
        left.remove(index)
    };
    (0..count).map(|_| take(&mut left)).collect()
}

impl World {
    /// Returns the state that results from `step`, which must be one of [`World::steps`].
    pub(crate) fn take(&self, step: Step) -> World {
        let mut next = self.clone();
        match step {
            Step::Crash(number) => next.crash(number),
            Step::Restart(number) => next.restart(number),
            Step::Cut(a, b) => next.cut(a, b),
            Step::Heal(a, b) => next.heal(a, b),
            Step::Refused(target, dialler) => next.refuse(target, dialler),
            Step::Connect(a, b) => next.connect(a, b),
            Step::Deliver(from, to) => next.deliver(from, to),
            Step::Timer(number) => next.fire_timer(number),
            Step::Round { order, after_timer, all_nodes } => next.round(order, after_timer, all_nodes),
            Step::Tick => next.tick(),
        }
        next.settle();
        next
    }

    /// Returns the length of a tick: half a grace period.
    pub(crate) fn tick_length(&self) -> core::time::Duration {
        self.settings.config.grace / 2
    }

    fn note_fault(&mut self) {
        self.quiet = 0;
        self.untouched = false;
        let all = self.nodes.len();
        self.was_partitioned |= self.nodes.iter().any(Option::is_none) || self.reach(0).len() < all;
    }

    fn crash(&mut self, number: usize) {
        self.faults.crashes -= 1;
        (0..self.nodes.len()).for_each(|other| self.unlink(number, other));
        self.nodes[number] = None;
        self.note_fault();
    }

    fn restart(&mut self, number: usize) {
        self.faults.restarts -= 1;
        self.boots[number] += 1;
        let life = life(number, self.boots[number]);
        let node = Node::new(life, &self.settings.config, self.settings.bug);
        self.nodes[number] = Some(Arc::new(node));
        self.note_fault();
    }

    fn cut(&mut self, a: usize, b: usize) {
        self.faults.cuts -= 1;
        self.unlink(a, b);
        self.cuts.insert((a, b));
        self.note_fault();
    }

    fn heal(&mut self, a: usize, b: usize) {
        self.faults.heals -= 1;
        self.cuts.remove(&(a, b));
        self.note_fault();
        if self.nodes[a].is_some() && self.nodes[b].is_some() {
            self.connect(a, b);
        }
    }

    fn refuse(&mut self, target: usize, dialler: usize) {
        let node = Arc::make_mut(self.nodes[dialler].as_mut().expect("the node is running"));
        let peer = node.peers.get_mut(&id(target)).expect("the peer is known");
        peer.liveness.refused();
        peer.liveness.refused();
    }

    fn connect(&mut self, a: usize, b: usize) {
        let claim =
            |world: &World, number: usize| world.nodes[number].as_ref().map(|node| node.members.me().clone());
        let (Some(a_side), Some(b_side)) = (claim(self, a), claim(self, b)) else { return };
        let now = self.now;
        for (number, claim) in [(a, &b_side), (b, &a_side)] {
            let node = Arc::make_mut(self.nodes[number].as_mut().expect("the node is running"));
            node.on_handshake(now, claim);
            node.link_up(now, claim.life);
        }
    }

    fn deliver(&mut self, from: usize, to: usize) {
        let count = self.nodes.len();
        let frame = self.wires[from * count + to].pop_front().expect("a frame is in flight");
        let node = Arc::make_mut(self.nodes[to].as_mut().expect("a crashed node has no links"));
        node.receive(self.now, id(from), frame, &self.settings.config);
    }

    fn fire_timer(&mut self, number: usize) {
        let looked = self.nodes[number].as_ref().and_then(|node| self.after_timer(node));
        if let Some(node) = looked {
            self.nodes[number] = Some(Arc::new(node));
            self.settle();
        }
    }

    /// Delivers all frames that are in flight to node `to`.
    fn deliver_all_to(&mut self, to: usize) {
        let count = self.nodes.len();
        for from in 0..count {
            while self.nodes[to].is_some() && !self.wires[from * count + to].is_empty() {
                self.deliver(from, to);
                self.settle();
            }
        }
    }

    fn round(&mut self, order: usize, after_timer: bool, all: bool) {
        let order = permutation(self.nodes.len(), order);
        let turns = order.len() * if all { MAX_TURNS } else { 1 };
        for number in order.iter().copied().cycle().take(turns) {
            let others = self.pairs().filter(|(a, b)| *a == number || *b == number);
            let unlinked: Vec<_> = others.filter(|pair| self.needs_link(*pair)).collect();
            for (a, b) in unlinked {
                self.connect(a, b);
                self.settle();
            }
            if after_timer {
                self.fire_timer(number);
            }
            self.deliver_all_to(number);
            self.fire_timer(number);
            if !all || self.is_quiescent() {
                return;
            }
        }
    }

    /// Advances the clock by one tick, during which every link carries heartbeats.
    fn tick(&mut self) {
        let tick_length = self.tick_length();
        self.now = self.now + tick_length;
        let heard = if self.settings.granularity.late { self.now - tick_length / 2 } else { self.now };
        self.quiet += 1;
        self.changes = 0;
        for node in self.nodes.iter_mut().flatten() {
            let node = Arc::make_mut(node);
            node.peers.values_mut().filter(|peer| peer.linked).for_each(|peer| peer.liveness.heard(heard));
        }
        if self.quiet.is_multiple_of(CHECK_EVERY) {
            self.compare();
        }
    }

    /// Mirrors `view_sync::on_digest`: neighbours whose views differ send each other their full view.
    fn compare(&mut self) {
        for (a, b) in self.pairs() {
            let (Some(a_side), Some(b_side)) = (&self.nodes[a], &self.nodes[b]) else { continue };
            if !a_side.is_linked(id(b)) || a_side.digest() == b_side.digest() {
                continue;
            }
            for (number, life) in [(a, b_side.me()), (b, a_side.me())] {
                Arc::make_mut(self.nodes[number].as_mut().expect("the node is running"))
                    .send_full_view(self.now, life);
            }
        }
    }

    fn unlink(&mut self, a: usize, b: usize) {
        let count = self.nodes.len();
        for (from, to) in [(a, b), (b, a)] {
            self.wires[from * count + to].clear();
            if self.is_linked(from, to) {
                Arc::make_mut(self.nodes[from].as_mut().expect("a linked node is running")).link_down(id(to));
            }
        }
    }

    /// Moves each node's outgoing frames into the queues of frames in flight, and tears down the links that
    /// the nodes have closed.
    fn settle(&mut self) {
        let count = self.nodes.len();
        for number in 0..count {
            let Some(node) = self.nodes[number].as_mut() else { continue };
            if node.out.is_empty() && node.closed.is_empty() && node.changes == 0 && !node.sent_own {
                continue;
            }
            let node = Arc::make_mut(node);
            let out = std::mem::take(&mut node.out);
            let closed = std::mem::take(&mut node.closed);
            let changes = std::mem::take(&mut node.changes);
            node.sent_own = false;
            node.evidence.forget_facts();
            self.changes = self.changes.saturating_add(changes);
            for (to, frame) in out {
                self.wires[number * count + self::number(to)].push_back(frame);
            }
            closed.into_iter().for_each(|other| self.unlink(number, self::number(other)));
        }
        self.drop_stale_reports();
    }

    /// Drops in-flight reports that the receiver already has. They would have no effect, and would only
    /// enlarge the state space.
    fn drop_stale_reports(&mut self) {
        let count = self.nodes.len();
        for (place, wire) in self.wires.iter_mut().enumerate() {
            let Some(node) = self.nodes[place % count].as_ref().filter(|_| !wire.is_empty()) else {
                continue;
            };
            for frame in wire.iter_mut() {
                if let Frame::Reports(reports) = frame {
                    reports.retain(|report| node.is_new_report(report));
                }
            }
            wire.retain(|frame| !matches!(frame, Frame::Reports(reports) if reports.is_empty()));
        }
    }
}
