//! Defines the nodes of the randomized test, which log the events they receive and respond to requests. One
//! kind transfers its log to joining nodes, and the other is stateless.

use super::Record;
use devts::handlers::{Deferred, Gap, Reply};
use devts::{Bytes, Context, Event, Node};
use devts_sim::check::LifeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// A broadcast event.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("soak.note")]
pub(crate) struct Note {
    /// The emitter's machine index and boot number.
    pub(crate) by: (u16, u16),
    /// The note's sequence number within its incarnation, starting at 1.
    pub(crate) number: u64,
    /// Padding that varies the message size.
    pub(crate) pad: Bytes,
}

/// A message sent to one node.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("soak.direct")]
pub(crate) struct Message {
    /// The sender's machine index and boot number.
    pub(crate) from: (u16, u16),
    /// A number that is unique within the run.
    pub(crate) number: u64,
    /// Padding that varies the message size.
    pub(crate) pad: Bytes,
}

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("soak.question", reply = u64)]
pub(crate) struct Request {
    /// A number that is unique within the run. The response is twice this number.
    pub(crate) number: u64,
}

/// A request whose handler never responds.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("soak.silent", reply = u64)]
pub(crate) struct UnansweredRequest {
    /// A number that is unique within the run.
    pub(crate) number: u64,
}

/// The maximum number of unanswered requests that a node holds. Older requests are dropped.
const PENDING: usize = 16;

/// For each emitter, the number of notes received and an order-dependent hash of them.
pub(crate) type Received = BTreeMap<(u16, u16), (u64, u64)>;

/// The part of a node's state that the invariants inspect.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NodeSummary {
    /// The node's incarnation.
    pub(crate) me: LifeId,
    /// The notes that the node has received.
    pub(crate) received: Received,
    /// Whether the log must contain all notes, which is the case for a stateful node that has joined and has
    /// had no gap.
    pub(crate) complete: bool,
}

/// The notes that a node has received, and the requests that it has not responded to.
#[derive(Debug)]
pub(crate) struct EventLog {
    me: LifeId,
    received: Received,
    complete: bool,
    record: Record,
    emitted: u64,
    pending: VecDeque<Reply<u64>>,
}

impl EventLog {
    pub(crate) fn new(me: LifeId, record: Record) -> EventLog {
        EventLog {
            me,
            received: Received::new(),
            complete: false,
            record,
            emitted: 0,
            pending: VecDeque::new(),
        }
    }

    pub(crate) fn summary(&self) -> NodeSummary {
        NodeSummary { me: self.me, received: self.received.clone(), complete: self.complete }
    }

    pub(crate) fn me(&self) -> LifeId {
        self.me
    }

    fn log(&mut self, note: &Note) {
        self.record.gaps().received(self.me, note);
        let (count, hash) = self.received.entry(note.by).or_default();
        *count += 1;
        *hash = hash
            .wrapping_mul(31)
            .wrapping_add(note.number)
            .wrapping_mul(31)
            .wrapping_add(note.pad.len() as u64);
    }

    /// Creates the next note of this node, and logs it.
    pub(crate) fn emit_note(&mut self, pad: Vec<u8>) -> Note {
        self.emitted += 1;
        let note = Note { by: pair(self.me), number: self.emitted, pad: pad.into() };
        self.log(&note);
        note
    }

    fn receive(&self, message: &Message) {
        let from = LifeId::new(message.from.0, message.from.1);
        self.record.calls().received(from, self.me, message.number);
    }

    fn answer(&self, request: &Request) -> u64 {
        self.record.calls().ran(request.number);
        request.number * 2
    }

    fn keep_pending(&mut self, request: &UnansweredRequest, reply: Reply<u64>) {
        self.record.calls().ran(request.number);
        self.pending.push_back(reply);
        if self.pending.len() > PENDING {
            self.pending.pop_front();
        }
    }
}

pub(crate) fn pair(life: LifeId) -> (u16, u16) {
    (life.machine, life.boot)
}

/// Describes the first difference between two logs.
pub(crate) fn difference(one: &Received, other: &Received) -> String {
    let mut lives = one.keys().chain(other.keys());
    let differs = lives.find(|life| one.get(life) != other.get(life));
    let Some(life) = differs else { return "nothing".into() };
    let count = |received: &Received| received.get(life).map_or(0, |(count, _)| *count);
    let emitter = LifeId::new(life.0, life.1);
    format!(
        "of {emitter}, one has {} notes and the other {}, or the same in another order",
        count(one),
        count(other)
    )
}

/// A node that transfers its log to joining nodes.
#[derive(Debug)]
pub(crate) struct Stateful(pub(crate) EventLog);

#[devts::node("keeper")]
impl Node for Stateful {
    #[on]
    fn note(&mut self, note: Note) {
        self.0.log(&note);
    }

    #[on]
    fn message(&mut self, message: Message) {
        self.0.receive(&message);
    }

    #[on]
    fn request(&mut self, request: Request) -> u64 {
        self.0.answer(&request)
    }

    #[on]
    fn unanswered(&mut self, request: UnansweredRequest, cx: &mut Context<Self>) -> Deferred<u64> {
        let (reply, later) = cx.defer();
        self.0.keep_pending(&request, reply);
        later
    }

    #[snapshot]
    fn snapshot(&self) -> Received {
        self.0.received.clone()
    }

    #[restore]
    fn restore(&mut self, received: Received) {
        self.0.received = received;
    }

    async fn joined(&mut self, _: &mut Context<Self>) -> devts::Result {
        self.0.complete = true;
        Ok(())
    }

    /// Marks the log as incomplete, because the notes in a gap will never arrive.
    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {
        self.0.complete = false;
    }
}

/// A stateless node, whose log is empty after each start.
#[derive(Debug)]
pub(crate) struct Stateless(pub(crate) EventLog);

#[devts::node("witness")]
impl Node for Stateless {
    #[on]
    fn note(&mut self, note: Note) {
        self.0.log(&note);
    }

    #[on]
    fn message(&mut self, message: Message) {
        self.0.receive(&message);
    }

    #[on]
    fn request(&mut self, request: Request) -> u64 {
        self.0.answer(&request)
    }

    #[on]
    fn unanswered(&mut self, request: UnansweredRequest, cx: &mut Context<Self>) -> Deferred<u64> {
        let (reply, later) = cx.defer();
        self.0.keep_pending(&request, reply);
        later
    }

    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        let view = cx.view();
        if let Some(me) = view.member(cx.id()) {
            self.0.record.gaps().joined(self.0.me, me.life(), &view);
        }
        Ok(())
    }

    async fn gap(&mut self, gap: Gap, cx: &mut Context<Self>) {
        self.0.record.gaps().reported(self.0.me, gap, cx.view());
    }
}

impl AsRef<EventLog> for Stateful {
    fn as_ref(&self) -> &EventLog {
        &self.0
    }
}

impl AsMut<EventLog> for Stateful {
    fn as_mut(&mut self) -> &mut EventLog {
        &mut self.0
    }
}

impl AsRef<EventLog> for Stateless {
    fn as_ref(&self) -> &EventLog {
        &self.0
    }
}

impl AsMut<EventLog> for Stateless {
    fn as_mut(&mut self) -> &mut EventLog {
        &mut self.0
    }
}
