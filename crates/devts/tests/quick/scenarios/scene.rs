//! Defines `Scene`, which provides the actions and assertions for scenario scripts.

use super::node::{CHANGES, Fact, Limit, Log, Message, Note, Request, Seen, Stall, id};
use super::{ALL, QUIET, time};
use devts::errors::RequestError;
use devts::membership::Life;
use devts::sim::host::check::calls::Answer;
use devts::sim::{Plan, Run, Shared};
use devts::{Cluster, Member, Node, NodeHandle};
use std::collections::BTreeSet;
use std::panic::Location;
use std::time::Duration;

/// A set of nodes, such as `[1, 3]`, `2..=9` or `ALL`.
pub trait Nodes: IntoIterator<Item = usize> + Clone {}
impl<T: IntoIterator<Item = usize> + Clone> Nodes for T {}

/// One run of a scenario.
pub struct Scene<N> {
    pub run: Run<N>,
    pub log: Shared<Log>,
    pub lasts: Duration,
}

impl<N> Clone for Scene<N> {
    fn clone(&self) -> Self {
        Scene { run: self.run.clone(), log: self.log.clone(), lasts: self.lasts }
    }
}

impl<N: Node> Scene<N> {
    #[track_caller]
    pub fn node(&self, n: usize) -> NodeHandle<N> {
        let Some(node) = self.run.node(n - 1) else { panic!("n{n} is down or still joining") };
        node
    }

    fn running(&self, nodes: impl Nodes) -> impl Iterator<Item = (usize, NodeHandle<N>)> {
        let machines = self.run.len();
        nodes.into_iter().take_while(move |n| *n <= machines).filter_map(|n| Some((n, self.run.node(n - 1)?)))
    }

    // ---- time, faults, joins ------------------------------------------------------------------------------

    /// Sleeps until the given time since the start of the scenario.
    pub async fn at(&self, at: &str) -> &Self {
        assert!(
            (self.run.now()..=self.lasts).contains(&time(at)),
            "{at} is in the past or after the end of the scenario"
        );
        self.run.sleep(time(at) - self.run.now()).await;
        self
    }

    /// Waits until the traffic has stopped and messages in flight have had time to arrive.
    pub async fn quiet(&self) {
        self.run.sleep((self.lasts + QUIET).saturating_sub(self.run.now())).await;
    }

    /// Applies the steps of a plan at their scheduled times, and returns after the last step.
    pub async fn play(&self, plan: &str) {
        self.run.cluster().play(&Plan::parse(plan, self.run.len()).unwrap()).await.unwrap();
    }

    pub fn join(&self, n: usize, through: &[&str]) {
        self.join_as(n, n, through);
    }

    /// Starts a node with the given node id on machine `n`.
    pub fn join_as(&self, n: usize, id: usize, through: &[&str]) {
        let seeds = through.iter().map(|name| format!("{name}:4000")).collect();
        self.log.with(|log| log.joins.insert(n, (seeds, id)));
        self.run.start(n - 1);
    }

    pub fn leave(&self, n: usize) {
        let node = self.node(n);
        self.log.with(|log| log.left.push(life(&node)));
        self.run.cluster().world().spawn(async move { drop(node.stop().await) });
    }

    /// Blocks the handlers of a node.
    pub async fn stall(&self, n: usize, how_long: &str) {
        self.node(n).send(id(n), Stall(time(how_long))).await.unwrap();
    }

    // ---- traffic (nodes that are not running are skipped) -------------------------------------------------

    /// Repeats an action until the end of the scenario.
    pub fn every(&self, pause: &str, act: fn(&Self)) {
        let scene = self.clone();
        let pause = time(pause);
        self.run.spawn(async move {
            while scene.run.now() + pause < scene.lasts {
                scene.run.sleep(pause).await;
                act(&scene);
            }
            Ok(())
        });
    }

    pub fn emit(&self, nodes: impl Nodes) {
        self.emit_many(nodes, 1, 0);
    }

    pub fn emit_many(&self, nodes: impl Nodes, events: usize, bytes: usize) {
        for (_, node) in self.running(nodes) {
            let emitter = Cluster::clone(&node);
            node.spawn(async move {
                for _ in 0..events {
                    _ = emitter.emit(Note(vec![7; bytes].into())).await; // fails while the node stops
                }
            });
        }
    }

    /// Calls `act` for each ordered pair of running nodes, with the sender's machine and the receiver's id.
    fn pairs(&self, act: impl Fn(usize, usize)) {
        let running: Vec<_> = self.running(ALL).map(|(n, node)| (n, node.id().get() as usize)).collect();
        for (from, from_id) in &running {
            running.iter().filter(|(_, to)| to != from_id).for_each(|(_, to)| act(*from, *to));
        }
    }

    pub fn all_send(&self) {
        self.pairs(|from, to| self.send(from, to));
    }

    pub fn all_ask(&self, within: &str) {
        self.pairs(|from, to| self.ask(from, to, within));
    }

    pub fn send(&self, n: usize, to: usize) {
        let Some(handle) = self.run.node(n - 1) else { return };
        let node = Cluster::clone(&handle);
        let log = self.log.clone();
        handle.spawn(async move {
            if node.view().member(id(to)).is_none() {
                return; // the send would fail immediately
            }
            // The first poll accepts the message, so numbers match the send order.
            let (from, receiver, number) = log.with(|log| {
                log.number += 1;
                let from = log.lives[&node.id()];
                let receiver = log.lives[&id(to)];
                log.calls.sent(from, receiver, log.number);
                (from, receiver, log.number)
            });
            if let Err(error) =
                node.send(id(to), Message((from.machine, from.boot), number)).delivered().await
            {
                log.with(|log| log.calls.told_undeliverable(from, receiver, number));
                log.with(|log| log.add(n, Seen::Undeliverable, to, error.to_string()));
            }
        });
    }

    pub fn ask(&self, n: usize, of: usize, within: &str) {
        let Some(handle) = self.run.node(n - 1) else { return };
        let (node, Scene { run, log, .. }, within) = (Cluster::clone(&handle), self.clone(), time(within));
        handle.spawn(async move {
            let asked = run.now();
            let number = log.with(|log| {
                log.number += 1;
                log.calls.asked(log.number, log.lives[&node.id()], asked + within);
                log.number
            });
            let answer = node.request(id(of), Request(number)).timeout(within).await;
            let now = run.now();
            log.with(|log| {
                log.calls.answered(
                    number,
                    if answer.is_ok() { Answer::Replied } else { Answer::Failed },
                    now,
                );
                match answer {
                    Ok(reply) => assert_eq!(reply, number, "the reply belongs to another request"),
                    Err(error) => log.add(n, kind(&error), of, error.to_string()),
                }
                log.slowest_answer = log.slowest_answer.max(now - asked);
            });
        });
    }

    // ---- assertions ---------------------------------------------------------------------------------------

    /// Asserts that `nodes` are running and that each of their views contains exactly these processes.
    #[track_caller]
    pub fn together(&self, nodes: impl Nodes) {
        let lives: BTreeSet<Life> = nodes.clone().into_iter().map(|n| life(&self.node(n))).collect();
        for n in nodes {
            let view: BTreeSet<Life> = self.node(n).view().iter().map(Member::life).collect();
            assert_eq!(view, lives, "the view of n{n}");
        }
    }

    /// Asserts that `nodes` are running and that `change` is the latest view change they saw for each of
    /// `members`.
    #[track_caller]
    pub fn sees(&self, nodes: impl Nodes, change: Seen, members: impl Nodes) {
        for (n, of) in nodes.into_iter().flat_map(|n| members.clone().into_iter().map(move |of| (n, of))) {
            self.node(n);
            let counts = |fact: &&Fact| (fact.by, fact.of) == (n, of) && CHANGES.contains(&fact.what);
            let last = self.log.with(|log| log.facts.iter().rfind(counts).map(|fact| fact.what));
            assert_eq!(last, Some(change), "the last change of n{of} at n{n}");
        }
    }

    /// Asserts that node `n` has received this error about node `of`.
    #[track_caller]
    pub fn got(&self, n: usize, error: Seen, of: usize) {
        let got = self.log.with(|log| log.facts.iter().any(|f| (f.by, f.what, f.of) == (n, error, of)));
        assert!(got, "n{n} got no {error:?} of n{of}");
    }

    /// Asserts that, from now on, none of `nodes` observes `what` about any of `members`.
    #[track_caller]
    pub fn never(&self, nodes: impl Nodes, what: Seen, members: impl Nodes) {
        let now = self.run.now();
        let members = Vec::from_iter(members);
        self.limit(0, nodes, move |fact| fact.at >= now && fact.what == what && members.contains(&fact.of));
    }

    /// Asserts that each node's view changes at most `most` times, ignoring the first 5 s while the cluster
    /// forms.
    #[track_caller]
    pub fn at_most_changes(&self, most: usize, nodes: impl Nodes) {
        self.limit(most, nodes, |fact| fact.at.as_secs() >= 5 && CHANGES.contains(&fact.what));
    }

    #[track_caller]
    fn limit(&self, most: usize, nodes: impl Nodes, counts: impl Fn(&Fact) -> bool + Send + 'static) {
        let nodes = Vec::from_iter(nodes);
        let line = Location::caller();
        let counts = Box::new(move |fact: &Fact| nodes.contains(&fact.by) && counts(fact));
        self.log.with(|log| log.limits.push(Limit { most, counts, line }));
    }

    /// Checks the registered limits and the invariants that apply to every scenario.
    pub async fn end(&self, allowed: &[Seen]) {
        self.quiet().await;
        let cluster = self.run.cluster();
        let running = self.run.running();
        self.log.with(|log| {
            let harmless =
                |what| what == Seen::Duplicate || CHANGES.contains(&what) || allowed.contains(&what);
            let error = log.facts.iter().find(|fact| !harmless(fact.what));
            assert!(error.is_none(), "the scenario does not allow {error:?}");
            for Limit { most, counts, line } in &log.limits {
                for n in 1..=cluster.len() {
                    let facts: Vec<&Fact> = log.facts.iter().filter(|f| f.by == n && counts(f)).collect();
                    assert!(facts.len() <= *most, "{line} allows {most}, but there are {facts:?}");
                }
            }
            // A node that left gracefully must have delivered all of its events.
            let lives = running.iter().map(|node| life(node)).chain(log.left.iter().copied());
            let mut missing = [cluster.missing(), cluster.unhandled(lives)].concat();
            let callers: Vec<_> = running.iter().map(|node| log.lives[&node.id()]).collect();
            missing.extend(log.calls.finish(&callers, Duration::MAX).iter().map(ToString::to_string));
            assert!(missing.is_empty(), "at the end: {missing:#?}");
        });
        // `Sim` will now start every machine with its default id, so kill the nodes that borrowed another id.
        self.running(ALL).filter(|(n, node)| node.id() != id(*n)).for_each(|(n, _)| self.run.kill(n - 1));
    }
}

fn life(node: &Cluster) -> Life {
    node.view().member(node.id()).unwrap().life()
}

fn kind(error: &RequestError) -> Seen {
    match error {
        RequestError::Busy { .. } => Seen::Busy,
        RequestError::Timeout { .. } | RequestError::Unreachable { .. } => Seen::Timeout,
        RequestError::PeerDown { .. } | RequestError::NotMember { .. } | RequestError::Stopped => Seen::Down,
        RequestError::PeerRestarted { .. } => Seen::Restarted,
        other => panic!("no scenario causes this error: {other}"),
    }
}
