//! Defines the node that scenarios run, and the shared log of what each node observed.

use devts::handlers::Gap;
use devts::membership::{Life, MembershipEvent, PeerEvent};
use devts::sim::host::check::{LifeId, calls::Calls};
use devts::sim::{Shared, World};
use devts::{Bytes, Cluster, Context, Event, Node, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::panic::Location;
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("scenario.note")]
pub struct Note(pub Bytes);

/// A direct message, carrying its sender's incarnation and a number that is unique within the run.
#[derive(Serialize, Deserialize, Event)]
#[event("scenario.message")]
pub struct Message(pub (u16, u16), pub u64);

/// A request, carrying a number that is unique within the run.
#[derive(Serialize, Deserialize, Event)]
#[event("scenario.request", reply = u64)]
pub struct Request(pub u64);

/// Blocks the receiver's handler for the given duration, so that it processes nothing else.
#[derive(Serialize, Deserialize, Event)]
#[event("scenario.stall")]
pub struct Stall(pub Duration);

pub fn id(n: usize) -> NodeId {
    NodeId::new(n as u64).unwrap()
}

pub struct Reader(pub Probe);

#[devts::node("reader")]
impl Node for Reader {
    #[on]
    fn note(&mut self, _: Note) {}

    #[on]
    fn message(&mut self, Message((node, boot), number): Message) {
        self.0.log.with(|log| log.calls.received(LifeId::new(node, boot), self.0.life, number));
    }

    #[on]
    fn request(&mut self, Request(number): Request) -> u64 {
        self.0.log.with(|log| log.calls.ran(number));
        number
    }

    #[on]
    async fn stall(&mut self, Stall(time): Stall, cx: &mut Context<Self>) {
        cx.sleep(time).await;
    }

    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        self.0.watch(cx);
        Ok(())
    }

    async fn peer(&mut self, event: PeerEvent, _: &mut Context<Self>) {
        if let PeerEvent::DuplicateId { older, .. } = event {
            self.0.saw(Seen::Duplicate, older.node);
        }
    }

    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.0.saw(Seen::Gap, gap.origin.node);
    }
}

/// Records one process's observations in the shared log.
#[derive(Clone)]
pub struct Probe {
    log: Shared<Log>,
    machine: usize,
    life: LifeId,
}

impl Probe {
    pub fn new(log: &Shared<Log>, machine: usize, node: usize) -> Probe {
        let life = log.with(|log| {
            let earlier = log.lives.entry(id(node)).and_modify(|life| life.boot += 1);
            *earlier.or_insert(LifeId::new(node as u16 - 1, 0))
        });
        Probe { log: log.clone(), machine, life }
    }

    fn saw(&self, what: Seen, of: NodeId) {
        self.log.with(|log| log.add(self.machine, what, of.get() as usize, String::new()));
    }

    /// Logs view changes from a separate task, so that they are recorded even while a handler is stalled.
    pub fn watch(&self, node: &Cluster) {
        let probe = self.clone();
        let mut membership = node.membership();
        node.spawn(async move {
            while let Some(change) = membership.next().await {
                match change {
                    MembershipEvent::Snapshot(_) => {}
                    MembershipEvent::Changed { event, .. } => match event {
                        PeerEvent::Joined(member) => probe.saw(Seen::Joined, member.id),
                        PeerEvent::Left(member) => probe.saw(Seen::Left, member.id),
                        PeerEvent::Failed(member) => probe.saw(Seen::Failed, member.id),
                        PeerEvent::Rejoined(member) => probe.saw(Seen::Rejoined, member.id),
                        _ => {}
                    },
                    other => panic!("the membership stream lagged: {other:?}"),
                }
            }
        });
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    Joined,
    Left,
    Failed,
    Rejoined,
    /// Two processes have this id.
    Duplicate,
    Gap,
    Undeliverable,
    Busy,
    Timeout,
    Down,
    Restarted,
    /// The node stopped with an error or failed to join.
    Stopped,
}

/// The observations that are view changes.
pub const CHANGES: [Seen; 4] = [Seen::Joined, Seen::Left, Seen::Failed, Seen::Rejoined];

/// An observation that the process on machine `by` made about the node with the id `of`.
pub struct Fact {
    pub at: Duration,
    pub by: usize,
    pub what: Seen,
    pub of: usize,
    detail: String,
}

impl fmt::Debug for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}: {:?} of n{} at {:.3?} {}", self.by, self.what, self.of, self.at, self.detail)
    }
}

/// An assertion that no machine makes more than `most` observations for which `counts` is true.
pub struct Limit {
    pub most: usize,
    pub counts: Box<dyn Fn(&Fact) -> bool + Send>,
    pub line: &'static Location<'static>,
}

#[derive(Default)]
pub struct Log {
    pub world: Option<World>,
    pub facts: Vec<Fact>,
    pub limits: Vec<Limit>,
    pub calls: Calls,
    /// The number of the most recent send or request.
    pub number: u64,
    pub slowest_answer: Duration,
    /// The latest incarnation of each node id, as identified in `calls`.
    pub lives: BTreeMap<NodeId, LifeId>,
    /// The incarnations that left gracefully.
    pub left: Vec<Life>,
    /// The seed addresses and the node id to use at a machine's next start.
    pub joins: BTreeMap<usize, (Vec<String>, usize)>,
}

impl Log {
    pub fn new() -> Log {
        // Timers are imprecise, so allow a request to complete slightly after its deadline.
        Log { calls: Calls::new(Duration::from_millis(100)), ..Log::default() }
    }

    pub fn add(&mut self, by: usize, what: Seen, of: usize, detail: String) {
        self.facts.push(Fact { at: self.world.as_ref().unwrap().now(), by, what, of, detail });
    }
}
