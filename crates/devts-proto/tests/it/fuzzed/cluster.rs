//! Some honest engines and the links between them. The input decides what nodes do, which links are cut, silent or damaged, which nodes die, and
//! how much time passes. Then all faults end, and the cluster must settle.

use super::Input;
use crate::world::{Host, World, id};
use devts_proto::engine::{CloseReason, Refusal};
use devts_proto::{Config, Life};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MOST_STEPS: usize = 200;
const MOST_NODES: usize = 7;

pub fn play(data: &[u8]) {
    let mut input = Input(data);
    let mut run = Run::new(&mut input);
    for _ in 0..MOST_STEPS {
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
    /// Members may have been unreachable, and events may have been evicted.
    may_miss: bool,
    killed: bool,
}

impl Run {
    fn new(input: &mut Input<'_>) -> Run {
        let (mut config, how) = (Config::default(), input.byte());
        if how & 1 != 0 {
            config.full_mesh = 2; // a broadcast tree
        }
        let small = how & 2 != 0;
        if small {
            (config.history, config.receive_window, config.receive_budget) = (1 << 20, 1 << 17, 1 << 18);
            config.slow_after = SECOND;
        }
        let mut world = World::with(how.into(), config);
        world.start(1, &[]);
        world.start(2, &[0]);
        world.start(3, &[0]);
        world.run(2 * SECOND);
        Run { world, next: 4, damaged: 0, requests: 0, may_miss: small, killed: false }
    }

    fn alive(&self) -> Vec<usize> {
        (0..self.world.hosts.len()).filter(|host| self.world.hosts[*host].alive).collect()
    }

    fn step(&mut self, input: &mut Input<'_>) {
        let alive = self.alive();
        let (what, which) = (input.below(16), usize::from(input.byte()));
        let (host, other) = (alive[which % alive.len()], alive[which / 16 % alive.len()]);
        let to = self.world.life(other).node;
        let (joined, asleep) = (self.world.hosts[host].seen.joined.is_some(), self.world.hosts[host].asleep);
        match what {
            0 if alive.len() > 2 => {
                self.killed = true;
                if which < 128 || asleep { self.world.kill(host) } else { self.world.leave(host) }
            }
            1 if alive.len() < MOST_NODES => self.start(&alive, which),
            2 => self.world.cut(host, other),
            3 if host != other => {
                self.may_miss = true;
                let lossy = if which < 128 { &mut self.world.blocked } else { &mut self.world.narrow };
                lossy.insert((host, other));
            }
            4 => self.heal(),
            5 => self.damaged += usize::from(self.world.damage(host, other)),
            6..=10 if asleep || !joined => {}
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
                self.world.hosts[host].asleep = !asleep;
            }
            15 => self.world.run(Duration::from_millis(40 * which as u64)),
            _ => {}
        }
    }

    fn may_emit(&mut self, host: usize) -> bool {
        self.world.hosts[host].engine.may_emit()
    }

    /// A new node, or the next process of a dead one.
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
            let (held, limit) = (host.engine.history_bytes(), self.world.config.history);
            assert!(held <= limit + (1 << 20), "a history of {held} bytes");
        }
    }

    fn heal(&mut self) {
        self.world.blocked.clear();
        self.world.narrow.clear();
    }

    fn check_settled(&mut self) {
        self.heal();
        self.world.hosts.iter_mut().for_each(|host| host.asleep = false);
        assert!(self.world.run_until(300 * SECOND, World::views_agree), "{:?}", self.views());
        self.world.run(30 * SECOND);
        let before = self.changes();
        self.world.run(10 * SECOND);
        assert_eq!(before, self.changes(), "nothing happens, so no view changes and no link closes");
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

    /// How many changes of its view each node has seen, and why it closed links. Seeds are dialled now and then.
    fn changes(&self) -> Vec<(usize, Vec<CloseReason>)> {
        let is_dial = |reason: &&CloseReason| {
            matches!(reason, CloseReason::Duplicate | CloseReason::Refused(Refusal::Duplicate))
        };
        let closed =
            |host: &Host| host.seen.closed.iter().filter(|reason| !is_dial(reason)).cloned().collect();
        self.world.hosts.iter().map(|host| (host.seen.changes.len(), closed(host))).collect()
    }

    /// Each event came once and in order, or was reported as missing; and all nodes have got equally far.
    fn check_events(&self, host: usize) {
        let seen = &self.world.hosts[host].seen;
        for (origin, events) in &seen.events {
            let position = self.position(host, origin);
            let missing = |number: u64| {
                seen.gaps.iter().any(|(of, first, last)| of == origin && (*first..=*last).contains(&number))
            };
            let expected: Vec<u64> = (events[0]..=position).filter(|number| !missing(*number)).collect();
            assert_eq!(events, &expected, "{host} of {origin}");
            for other in self.alive() {
                assert_eq!(self.position(other, origin), position, "{host} and {other} of {origin}");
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
fn a_member_that_is_heard_after_a_suspension_may_fall_silent_again() {
    play(
        b"\r\x96\x00\x9e\x00\x96\x00\x96\x00\x96\x00\x96\x00\x00P\x00\x00\x00\x00\xff\xf2\x1e\x00\xaa\x00\x1e\x00\x1e\x00\x1e\x00\x1e\
          \x00\x1e\x00\x1e\x00\x1e\x00\xff\xff",
    );
}
