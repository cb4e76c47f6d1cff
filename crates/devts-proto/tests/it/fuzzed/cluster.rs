//! Fuzzes a cluster of well-behaved engines. The input controls what the nodes do, which links break, stall
//! or corrupt data, which nodes crash, and how much time passes. Afterwards all faults are cleared, and the
//! cluster must converge.

use super::Input;
use crate::world::{Host, World, id};
use devts_proto::engine::{CloseReason, Refusal};
use devts_proto::{Config, Life};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MAX_STEPS: usize = 200;
const MAX_NODES: usize = 7;

pub fn play(data: &[u8]) {
    let mut input = Input(data);
    let mut run = Run::new(&mut input);
    for _ in 0..MAX_STEPS {
        if input.is_empty() {
            break;
        }
        run.step(&mut input);
        run.check_always();
    }
    run.check_settled();
}

struct Run {
    world: World,
    /// The id of the next new node.
    next: u64,
    damaged: usize,
    requests: usize,
    /// Whether gaps are acceptable, because members may have been unreachable or events may have been
    /// evicted.
    may_miss: bool,
    killed: bool,
}

impl Run {
    fn new(input: &mut Input<'_>) -> Run {
        let mut config = Config::default();
        let mode = input.byte();
        if mode & 1 != 0 {
            config.full_mesh = 2; // a broadcast tree
        }
        let small = mode & 2 != 0;
        if small {
            config.history = 1 << 20;
            config.receive_window = 1 << 17;
            config.receive_budget = 1 << 18;
            config.slow_after = SECOND;
        }
        let mut world = World::with(mode.into(), config);
        world.start_nodes(3);
        world.run(2 * SECOND);
        Run { world, next: 4, damaged: 0, requests: 0, may_miss: small, killed: false }
    }

    fn alive(&self) -> Vec<usize> {
        (0..self.world.hosts.len()).filter(|host| self.world.hosts[*host].alive).collect()
    }

    fn step(&mut self, input: &mut Input<'_>) {
        let alive = self.alive();
        let action = input.below(16);
        let which = usize::from(input.byte());
        let host = alive[which % alive.len()];
        let other = alive[which / 16 % alive.len()];
        let to = self.world.life(other).node;
        let joined = self.world.hosts[host].seen.joined.is_some();
        let suspended = self.world.hosts[host].suspended;
        match action {
            0 if alive.len() > 2 => {
                self.killed = true;
                if which < 128 || suspended { self.world.kill(host) } else { self.world.leave(host) }
            }
            1 if alive.len() < MAX_NODES => self.start(&alive, which),
            2 => self.world.break_streams(host, other),
            3 if host != other => {
                self.may_miss = true;
                let lossy =
                    if which < 128 { &mut self.world.blocked } else { &mut self.world.mtu_black_holes };
                lossy.insert((host, other));
            }
            4 => self.heal(),
            5 => self.damaged += usize::from(self.world.damage(host, other)),
            6..=10 if suspended || !joined => {}
            6 => _ = self.world.send(host, to, which as u64),
            7 => {
                let request = self.world.request(host, to, which as u64, 5 * SECOND);
                self.requests += usize::from(request.is_some());
            }
            8 if self.may_emit(host) => _ = self.world.emit_sized(host, 300 * which),
            9 | 10 if self.may_emit(host) => _ = self.world.emit(host),
            11 | 12 => self.world.run(Duration::from_micros(50 * which as u64)),
            13 => self.world.run(Duration::from_millis(10 * which as u64)),
            14 => {
                self.may_miss = true;
                self.world.hosts[host].suspended = !suspended;
            }
            15 => self.world.run(Duration::from_millis(40 * which as u64)),
            _ => {}
        }
    }

    fn may_emit(&mut self, host: usize) -> bool {
        self.world.hosts[host].engine.may_emit()
    }

    /// Starts a new node, or restarts a dead node.
    fn start(&mut self, alive: &[usize], which: usize) {
        let dead: Vec<u64> = (1..self.next)
            .filter(|node| alive.iter().all(|host| self.world.life(*host).node != id(*node)))
            .collect();
        let node = match dead.get(which % (dead.len() + 1)) {
            Some(node) => *node,
            None => {
                self.next += 1;
                self.next - 1
            }
        };
        self.world.start(node, alive);
    }

    fn check_always(&self) {
        let closed = self.world.hosts.iter().flat_map(|host| &host.seen.closed);
        let faults: Vec<_> = closed.filter(|reason| matches!(reason, CloseReason::Misbehaved(_))).collect();
        assert!(faults.len() <= self.damaged, "{} bytes were damaged: {faults:?}", self.damaged);
        for host in self.world.hosts.iter().filter(|host| host.alive) {
            let held = host.engine.history_bytes();
            let limit = self.world.config.history;
            assert!(held <= limit + (1 << 20), "the history exceeds its limit: {held} bytes");
        }
    }

    fn heal(&mut self) {
        self.world.blocked.clear();
        self.world.mtu_black_holes.clear();
    }

    fn check_settled(&mut self) {
        self.heal();
        self.world.hosts.iter_mut().for_each(|host| host.suspended = false);
        assert!(self.world.run_until(300 * SECOND, World::views_agree), "{:?}", self.views());
        self.world.run(30 * SECOND);
        let before = self.changes();
        self.world.run(10 * SECOND);
        assert_eq!(before, self.changes(), "an idle cluster must not change views or close links");
        assert!(self.world.views_agree(), "{:?}", self.views());
        self.check_always();
        for host in self.alive() {
            self.check_events(host);
        }
        let replies: usize = self.world.hosts.iter().map(|host| host.seen.replies.len()).sum();
        assert!(replies <= self.requests && (self.killed || replies == self.requests), "{replies} replies");
    }

    fn views(&self) -> Vec<Vec<devts_proto::NodeId>> {
        self.alive().into_iter().map(|host| self.world.view(host)).collect()
    }

    /// Returns each node's number of view changes and its reasons for closing links. Duplicate links are
    /// ignored, because seed addresses are redialled periodically.
    fn changes(&self) -> Vec<(usize, Vec<CloseReason>)> {
        let is_dial = |reason: &&CloseReason| {
            matches!(reason, CloseReason::Duplicate | CloseReason::Refused(Refusal::Duplicate))
        };
        let closed =
            |host: &Host| host.seen.closed.iter().filter(|reason| !is_dial(reason)).cloned().collect();
        self.world.hosts.iter().map(|host| (host.seen.changes.len(), closed(host))).collect()
    }

    /// Asserts that each event was either delivered once and in order or reported as a gap, and that all
    /// nodes have the same positions.
    fn check_events(&self, host: usize) {
        let seen = &self.world.hosts[host].seen;
        for (origin, events) in &seen.events {
            let position = self.position(host, origin);
            let missing = |number: u64| {
                seen.gaps.iter().any(|(gap_origin, first, last)| {
                    gap_origin == origin && (*first..=*last).contains(&number)
                })
            };
            let expected: Vec<u64> = (events[0]..=position).filter(|number| !missing(*number)).collect();
            assert_eq!(events, &expected, "events of {origin} on host {host}");
            for other in self.alive() {
                assert_eq!(
                    self.position(other, origin),
                    position,
                    "positions of {origin} on hosts {host} and {other}"
                );
            }
        }
        let gaps = &seen.gaps;
        assert!(gaps.is_empty() || self.may_miss || self.killed, "{host}: {gaps:?}");
    }

    fn position(&self, host: usize, origin: &Life) -> u64 {
        self.world.hosts[host].engine.vector().get(origin).copied().unwrap_or(0)
    }
}

#[test]
fn cluster_converges_when_member_is_suspended_repeatedly() {
    play(
        b"\r\x96\x00\x9e\x00\x96\x00\x96\x00\x96\x00\x96\x00\x00P\x00\x00\x00\x00\xff\xf2\x1e\x00\xaa\x00\x1e\x00\x1e\x00\x1e\x00\x1e\
          \x00\x1e\x00\x1e\x00\x1e\x00\xff\xff",
    );
}
