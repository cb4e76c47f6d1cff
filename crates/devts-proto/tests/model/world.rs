//! The global state (all nodes and the frames in flight) and its enabled transitions. The clock only advances
//! when no frame, dial or timer is pending.

use crate::node::{Bug, Frame, Node};
use devts_proto::config::Config;
use devts_proto::{Instant, Life, NodeId};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// The fault budget: how many more faults of each type may occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Faults {
    /// Process crashes.
    pub(crate) crashes: u8,
    /// Restarts of a crashed process, with a higher boot number.
    pub(crate) restarts: u8,
    /// Link failures between two nodes. Frames in flight are lost.
    pub(crate) cuts: u8,
    /// Repairs of a failed link.
    pub(crate) heals: u8,
}

/// The granularity of the steps. At the finest granularity, four nodes produce too many states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Granularity {
    /// Whether each frame delivery, timer and new link is a separate step. If not, a step is a round in which
    /// the nodes act one after another in some order. When a node acts, it establishes its links, optionally
    /// fires its timer, receives all pending frames, and fires its timer.
    pub(crate) frames: bool,
    /// Whether faults can occur while frames are in flight. With rounds, this means that a fault can occur
    /// after the first node has acted.
    pub(crate) abrupt: bool,
    /// Whether dials can be refused. If not, a node detects a lost peer only by timeout.
    pub(crate) refusals: bool,
    /// Whether heartbeats arrive in the middle of a tick instead of at its end.
    pub(crate) late: bool,
}

/// A state transition. Nodes are numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// The node crashes.
    Crash(usize),
    /// The node restarts.
    Restart(usize),
    /// The link between two nodes fails.
    Cut(usize, usize),
    /// The link between two nodes is repaired.
    Heal(usize, usize),
    /// The second node dials the first, and the connection is refused.
    Refused(usize, usize),
    /// Two nodes establish a link.
    Connect(usize, usize),
    /// The next frame from the first node is delivered to the second.
    Deliver(usize, usize),
    /// The node's timer fires and changes its state.
    Timer(usize),
    /// A round in which the nodes act one after another.
    Round {
        /// The index of the permutation that gives the order of the nodes.
        order: usize,
        /// Whether each node fires its timer before receiving.
        after_timer: bool,
        /// Whether all nodes act, or only the first.
        all_nodes: bool,
    },
    /// The clock advances by half a grace period.
    Tick,
}

/// The parameters shared by all states.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) config: Config,
    /// How many ticks after the last fault the exploration stops.
    pub(crate) until: u8,
    pub(crate) granularity: Granularity,
    pub(crate) bug: Option<Bug>,
}

/// A global state of the model.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) settings: Arc<Settings>,
    pub(crate) nodes: Vec<Option<Arc<Node>>>,
    /// The boot number of each node.
    pub(crate) boots: Vec<u8>,
    /// The pairs of nodes that cannot communicate, with the lower number first.
    pub(crate) cuts: BTreeSet<(usize, usize)>,
    pub(crate) wires: Vec<VecDeque<Frame>>,
    pub(crate) faults: Faults,
    pub(crate) now: Instant,
    /// The number of ticks since the last fault.
    pub(crate) quiet: u8,
    /// The number of view changes since the last tick.
    pub(crate) changes: u8,
    /// Whether a node has ever been down, or the cluster has ever been partitioned.
    pub(crate) was_partitioned: bool,
    /// Whether no fault has occurred yet.
    pub(crate) untouched: bool,
}

pub(crate) fn id(number: usize) -> NodeId {
    NodeId::new(number as u64 + 1).expect("not zero")
}

pub(crate) fn number(node: NodeId) -> usize {
    node.get() as usize - 1
}

pub(crate) fn life(number: usize, boot: u8) -> Life {
    Life { node: id(number), boot: u64::from(boot) }
}

impl World {
    /// Creates a healthy full mesh of `count` nodes.
    pub(crate) fn new(
        count: usize,
        faults: Faults,
        until: u8,
        granularity: Granularity,
        bug: Option<Bug>,
    ) -> World {
        let config = Config::default();
        let now = Instant::from_origin(config.grace * 100);
        let mut nodes: Vec<Node> =
            (0..count).map(|number| Node::new(life(number, 1), &config, bug)).collect();
        let claims: Vec<_> = nodes.iter().map(|node| node.members.me().clone()).collect();
        for node in &mut nodes {
            let me = node.me();
            let others = || claims.iter().filter(|claim| claim.life != me);
            others().for_each(|claim| node.on_handshake(now, claim));
            others().for_each(|claim| node.link_up(now, claim.life));
            node.out.clear();
            node.changes = 0;
        }
        World {
            settings: Arc::new(Settings { config, until, granularity, bug }),
            nodes: nodes.into_iter().map(|node| Some(Arc::new(node))).collect(),
            boots: vec![1; count],
            cuts: BTreeSet::new(),
            wires: vec![VecDeque::new(); count * count],
            faults,
            now,
            quiet: until,
            changes: 0,
            was_partitioned: false,
            untouched: true,
        }
    }

    // ---- properties ----

    /// Returns the number of ticks since the last fault.
    pub(crate) fn quiet(&self) -> u8 {
        self.quiet
    }

    /// Returns the number of view changes since the last tick.
    pub(crate) fn changes(&self) -> u8 {
        self.changes
    }

    /// Returns whether a node has ever been down, or the cluster has ever been partitioned.
    pub(crate) fn was_partitioned(&self) -> bool {
        self.was_partitioned
    }

    /// Returns whether a running node is missing from some view.
    pub(crate) fn is_member_missing(&self) -> bool {
        self.living().any(|(_, node)| self.living().any(|(_, other)| !node.view().contains(&other.me())))
    }

    /// Returns whether each node's view contains exactly the running nodes that it can reach.
    pub(crate) fn is_correct(&self) -> bool {
        self.living().all(|(number, node)| node.view() == self.reach(number))
    }

    fn living(&self) -> impl Iterator<Item = (usize, &Arc<Node>)> {
        self.nodes.iter().enumerate().filter_map(|(number, node)| Some((number, node.as_ref()?)))
    }

    pub(crate) fn reach(&self, from: usize) -> BTreeSet<Life> {
        let mut reached = BTreeSet::from([from]);
        let mut todo = vec![from];
        while let Some(at) = todo.pop() {
            for (other, _) in self.living() {
                if !self.is_cut(at, other) && reached.insert(other) {
                    todo.push(other);
                }
            }
        }
        let lives = self.living().filter(|(number, _)| reached.contains(number));
        lives.map(|(_, node)| node.me()).collect()
    }

    pub(crate) fn is_cut(&self, a: usize, b: usize) -> bool {
        self.cuts.contains(&(a.min(b), a.max(b)))
    }

    pub(crate) fn is_linked(&self, a: usize, b: usize) -> bool {
        self.nodes[a].as_ref().is_some_and(|node| node.is_linked(id(b)))
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let count = self.nodes.len();
        (0..count).flat_map(move |a| (a + 1..count).map(move |b| (a, b)))
    }

    // ---- possible steps ----

    /// Appends all enabled transitions to `steps`.
    pub(crate) fn steps(&self, steps: &mut Vec<Step>) {
        let before = steps.len();
        self.immediate_steps(steps);
        if steps.len() == before && self.quiet < self.settings.until {
            steps.push(Step::Tick);
        }
        if self.settings.granularity.refusals {
            self.refusal_steps(steps);
        }
        if self.settings.granularity.abrupt || matches!(steps[before..], [] | [Step::Tick]) {
            self.fault_steps(steps);
        }
    }

    /// Appends the transitions that are neither a fault nor a tick.
    fn immediate_steps(&self, steps: &mut Vec<Step>) {
        let count = self.nodes.len();
        if !self.settings.granularity.frames {
            let orders = if self.is_quiescent() { 0 } else { (1..=count).product() };
            let rounds = (0..orders).flat_map(|order| {
                [
                    Step::Round { order, after_timer: false, all_nodes: true },
                    Step::Round { order, after_timer: true, all_nodes: true },
                ]
            });
            let turns = (0..orders).step_by((1..count).product());
            let turns = turns.flat_map(|order| {
                [
                    Step::Round { order, after_timer: false, all_nodes: false },
                    Step::Round { order, after_timer: true, all_nodes: false },
                ]
            });
            steps.extend(rounds.chain(turns.filter(|_| self.settings.granularity.abrupt)));
            return;
        }
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if !self.wires[from * count + to].is_empty() {
                steps.push(Step::Deliver(from, to));
            }
        }
        steps.extend(self.pairs().filter(|pair| self.needs_link(*pair)).map(|(a, b)| Step::Connect(a, b)));
        let looking = self.living().filter(|(_, node)| self.after_timer(node).is_some());
        steps.extend(looking.map(|(number, _)| Step::Timer(number)));
    }

    pub(crate) fn is_quiescent(&self) -> bool {
        self.wires.iter().all(VecDeque::is_empty)
            && !self.pairs().any(|pair| self.needs_link(pair))
            && self.living().all(|(_, node)| self.after_timer(node).is_none())
    }

    pub(crate) fn needs_link(&self, (a, b): (usize, usize)) -> bool {
        let there = self.nodes[a].is_some() && self.nodes[b].is_some();
        there && !self.is_cut(a, b) && !self.is_linked(a, b)
    }

    /// Returns the state of `node` after its timer fires, or `None` if firing it would change nothing.
    pub(crate) fn after_timer(&self, node: &Arc<Node>) -> Option<Node> {
        if !node.may_have_effect(self.now, &self.settings.config) {
            return None;
        }
        let mut after = Node::clone(node);
        after.fire_timer(self.now, &self.settings.config);
        let doubts = |node: &Node| -> Vec<Option<Instant>> {
            (0..self.nodes.len()).map(|number| node.evidence.reports_on(id(number)).0).collect()
        };
        (after.sent_own || after.changes > 0 || doubts(node) != doubts(&after)).then_some(after)
    }

    fn refusal_steps(&self, steps: &mut Vec<Step>) {
        for (number, node) in self.living() {
            for (other, peer) in &node.peers {
                let recent = peer.liveness.heard_at().is_some_and(|at| at + self.tick_length() > self.now);
                let alive = node.members.is_alive(peer.life);
                let silent = peer.liveness.health(self.now, &self.settings.config)
                    == devts_proto::member::Health::Silent;
                let there = self.is_reachable(number, *other, peer.life);
                if recent && alive && !silent && !peer.linked && !there {
                    steps.push(Step::Refused(self::number(*other), number));
                }
            }
        }
    }

    fn is_reachable(&self, from: usize, to: NodeId, life: Life) -> bool {
        let to = number(to);
        !self.is_cut(from, to) && self.nodes[to].as_ref().is_some_and(|node| node.me() == life)
    }

    fn fault_steps(&self, steps: &mut Vec<Step>) {
        // Before the first fault all nodes are symmetric, so it is enough to explore a fault of the first
        // node or the first pair.
        let first = |number: usize| !self.untouched || number == 0;
        for (number, node) in self.nodes.iter().enumerate() {
            if node.is_some() && self.faults.crashes > 0 && first(number) {
                steps.push(Step::Crash(number));
            }
            if node.is_none() && self.faults.restarts > 0 {
                steps.push(Step::Restart(number));
            }
        }
        for (a, b) in self.pairs() {
            if self.is_cut(a, b) {
                if self.faults.heals > 0 {
                    steps.push(Step::Heal(a, b));
                }
            } else if self.faults.cuts > 0 && (!self.untouched || (a, b) == (0, 1)) {
                steps.push(Step::Cut(a, b));
            }
        }
    }
}
