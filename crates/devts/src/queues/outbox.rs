//! Holds everything that the node's handlers and other callers have submitted and the driver has not taken
//! yet: the event batch, the command queue and this node's event types.
//!
//! The outbox applies backpressure. Most callers wait for capacity. A *turn* (a running handler, hook or
//! closure) gets `Full` instead, because waiting would block dispatch: two nodes whose handlers wait for each
//! other's credit would deadlock.

use crate::diagnostics::stats::{self, Unit};
use crate::message::definitions::Types;
use crate::queues::batch::{Batch, Buffer};
use crate::queues::command::{CallKind, Command, Commands, Consumed, Queued};
use crate::sync::waiters::{Waiters, Woken};
use devts_codec::encode::{self, CodecError, Encode, EncodeError};
use devts_proto::NodeId;
use std::collections::VecDeque;
use std::task::Waker;

/// The driver is woken once this much credit is pending. A lower threshold would wake it for every event.
const CREDIT: usize = 8 * 1024;

/// The accounted overhead per message, so that empty messages count against the limits too.
pub(crate) const OVERHEAD: usize = 64;

/// Why a message was not accepted. The outbox is unchanged.
#[derive(Debug)]
pub(crate) enum Refused {
    /// The queue is full. The caller's waker has been registered.
    Wait,
    /// The queue is full, and the caller is a handler, hook or closure, which must not wait.
    Full,
    /// The node is stopping or has stopped.
    Stopped,
    /// The disk that holds the node's journal is full.
    StorageFull,
    /// The node has been waiting for its data for too long.
    NoData,
    /// No member has this id.
    NotMember,
    /// The encoded event exceeds the size limit.
    TooLarge { len: usize, max: usize },
    /// The event's `Serialize` failed.
    Encode(CodecError),
    /// The event's name is invalid, or the node has already registered 65 535 types.
    Name(&'static str),
}

impl From<EncodeError> for Refused {
    fn from(error: EncodeError) -> Refused {
        match error {
            EncodeError::TooLarge { len, max } => Refused::TooLarge { len, max },
            EncodeError::Serde(error) => Refused::Encode(error),
        }
    }
}

/// The limits of the outbox.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The size of a queue at which callers wait for capacity, unless they are handlers, hooks or closures.
    pub(crate) soft: usize,
    /// The size of a queue at which handlers, hooks and closures get `Full`.
    pub(crate) hard: usize,
    /// The maximum message size.
    pub(crate) message: usize,
}

/// The shutdown stage, which determines who may still submit messages. Each stage includes the restrictions
/// of the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ShutdownStage {
    Running,
    /// The node is stopping. Only its own handlers, hooks and closures, and the tasks that they have spawned,
    /// may submit messages.
    ExternalRefused,
    /// Requests to this node itself are refused, because the shutdown would have to wait for their replies.
    OwnRequestsRefused,
    /// All messages to this node itself are refused, so that its queue can drain. Events that are addressed
    /// to peers too are still accepted.
    OwnMessagesRefused,
    /// Dispatch has exited.
    DispatchExited,
    /// The driver has exited and accepts no more commands.
    DriverExited,
}

/// A queue with its own limit.
#[derive(Clone, Copy, Debug)]
enum QueueKind {
    Events,
    Calls,
    /// Messages to this node itself.
    Own,
}

/// A reason to make emitters wait even though there is capacity. Handlers, hooks and closures are exempt,
/// because they must never wait.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Gate {
    /// This node is waiting for a snapshot to restore, which must contain all events that it has emitted.
    Restoring,
    /// A peer has requested a snapshot, which can be taken only after the self-addressed events have been
    /// handled.
    Donating,
    /// The node's data directory is blank, and it has yet to obtain a state. Closures wait too.
    Blank,
}

/// The size of self-addressed messages that dispatch has handled.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HandledOwn {
    /// Emitted events, up to sequence number `last`.
    Events { bytes: usize, last: u64 },
    /// A send or a request, without its [`OVERHEAD`].
    Call(usize),
}

/// The caller that submits a message.
#[derive(Debug)]
pub(crate) enum Caller<'a> {
    /// A handler, hook or closure of this node. It never waits for capacity.
    Turn,
    /// A task that a handler, hook or closure has spawned, for example to reply to a request.
    Task { key: &'a mut Option<u64>, waker: &'a Waker },
    /// Any other caller.
    Outside { key: &'a mut Option<u64>, waker: &'a Waker },
}

impl Caller<'_> {
    #[inline]
    pub(crate) fn reborrow(&mut self) -> Caller<'_> {
        match self {
            Caller::Turn => Caller::Turn,
            Caller::Task { key, waker } => Caller::Task { key, waker },
            Caller::Outside { key, waker } => Caller::Outside { key, waker },
        }
    }
}

/// The outbox. It is protected by a mutex in `Core`.
#[derive(Debug)]
pub(crate) struct Outbox {
    batch: Batch,
    queue: Commands,
    /// The commands that need not wait for an fsync.
    urgent: Vec<Command>,
    pub(crate) types: Types,
    bounds: Bounds,
    shut: ShutdownStage,
    /// Which gates are closed, indexed by [`Gate`].
    gates: [bool; 3],
    /// While [`Gate::Blank`] is closed: the last keys of the callers that were waiting two checks ago, and
    /// one check ago. The former are refused.
    overdue_callers: [u64; 2],
    /// The bytes for each peer that the engine has not accepted yet.
    queued: Queued,
    /// The bytes of self-addressed messages that have not been handled yet.
    own: usize,
    /// The sequence numbers of the self-addressed events that have not been handled yet, as sorted ranges.
    own_events: VecDeque<(u64, u64)>,
    /// The sequence number of the last event that was emitted to peers only.
    last_plain: u64,
    waiters: Waiters,
    /// How often a message was refused with `Full`, indexed by [`QueueKind`].
    refused: [u64; 3],
}

impl Outbox {
    pub(crate) fn new(bounds: Bounds) -> Outbox {
        Outbox {
            batch: Batch::default(),
            queue: Commands::default(),
            urgent: Vec::new(),
            types: Types::default(),
            bounds,
            shut: ShutdownStage::Running,
            gates: [false; 3],
            overdue_callers: [0; 2],
            queued: Queued::default(),
            own: 0,
            own_events: VecDeque::new(),
            last_plain: 0,
            waiters: Waiters::default(),
            refused: [0; 3],
        }
    }

    /// Encodes an event at the end of the batch. Returns whether to wake the driver, the event's sequence
    /// number and its encoding.
    #[inline]
    pub(crate) fn emit<E: Encode>(
        &mut self,
        ty: u16,
        event: &E,
        to_self: bool,
        caller: Caller<'_>,
    ) -> Result<(bool, u64, &[u8]), Refused> {
        let waiting = if to_self { self.batch.len().max(self.own) } else { self.batch.len() };
        self.admit(QueueKind::Events, waiting, caller)?;
        let is_first = self.batch.is_empty();
        let number = self.batch.count() + 1;
        let encoded = self.batch.push(ty, event, self.bounds.message)?;
        if !to_self {
            self.last_plain = number;
        } else {
            self.own += encoded.len();
            match self.own_events.back_mut() {
                Some((_, last)) if *last + 1 == number => *last = number,
                _ => self.own_events.push_back((number, number)),
            }
        }
        Ok((is_first, number, encoded))
    }

    /// Encodes a call to a peer at the end of the queue. Returns whether to wake the driver.
    pub(crate) fn call<E: Encode>(
        &mut self,
        (to, ty): (NodeId, u16),
        event: &E,
        kind: &mut Option<CallKind>,
        caller: Caller<'_>,
    ) -> Result<bool, Refused> {
        self.admit(QueueKind::Calls, self.queued.get(to), caller)?;
        let start = self.queue.bodies.len();
        let len = encode::append(&mut self.queue.bodies, [], event, self.bounds.message)?;
        self.queued.add(to, len + OVERHEAD);
        let kind = kind.take().expect("a call is queued only once");
        Ok(self.push(Command::Call { to, ty, body: start..start + len, kind }))
    }

    /// Returns by how many bytes the calls to a peer exceed the size at which tasks wait.
    pub(crate) fn excess(&self, to: NodeId) -> usize {
        self.queued.get(to).saturating_sub(self.bounds.soft)
    }

    /// Lets turns queue `bytes` more, for messages that a stopping node has held in a bounded queue so far.
    pub(crate) fn extend_turn_allowance(&mut self, bytes: usize) {
        self.bounds.hard += bytes;
    }

    /// Encodes an event from this node to itself.
    pub(crate) fn call_self<E: Encode>(
        &mut self,
        event: &E,
        is_request: bool,
        caller: Caller<'_>,
    ) -> Result<Vec<u8>, Refused> {
        if is_request && self.shut >= ShutdownStage::OwnRequestsRefused {
            return Err(Refused::Stopped);
        }
        self.admit(QueueKind::Own, self.own, caller)?;
        let mut body = Vec::new();
        let len = encode::append(&mut body, [], event, self.bounds.message)?;
        self.own += len + OVERHEAD;
        Ok(body)
    }

    /// Reserves a slot for a closure in the queue of self-addressed messages. It counts as [`OVERHEAD`]
    /// bytes.
    pub(crate) fn call_turn(&mut self, caller: Caller<'_>) -> Result<(), Refused> {
        self.admit_if(QueueKind::Own, self.own, self.gates[Gate::Blank as usize], caller)?;
        self.own += OVERHEAD;
        Ok(())
    }

    #[inline]
    fn admit(&mut self, queue: QueueKind, waiting: usize, caller: Caller<'_>) -> Result<(), Refused> {
        let gate = matches!(queue, QueueKind::Events) && self.gates != [false; 3];
        self.admit_if(queue, waiting, gate, caller)
    }

    /// `gate` is whether a gate is closed to this message.
    #[inline]
    fn admit_if(
        &mut self,
        queue: QueueKind,
        waiting: usize,
        gate: bool,
        caller: Caller<'_>,
    ) -> Result<(), Refused> {
        if self.shut == ShutdownStage::Running && !gate && waiting < self.bounds.soft {
            return Ok(());
        }
        match caller {
            Caller::Turn | Caller::Task { .. }
                if self.shut
                    >= if matches!(queue, QueueKind::Own) {
                        ShutdownStage::OwnMessagesRefused
                    } else {
                        ShutdownStage::DispatchExited
                    } =>
            {
                Err(Refused::Stopped)
            }
            Caller::Turn if waiting >= self.bounds.hard => {
                self.refused[queue as usize] += 1;
                Err(Refused::Full)
            }
            Caller::Turn => Ok(()),
            Caller::Outside { .. } if self.shut > ShutdownStage::Running => Err(Refused::Stopped),
            Caller::Outside { key: Some(key), .. } | Caller::Task { key: Some(key), .. }
                if gate && self.gates[Gate::Blank as usize] && *key <= self.overdue_callers[0] =>
            {
                Err(Refused::NoData)
            }
            Caller::Outside { key, waker } | Caller::Task { key, waker }
                if gate || waiting >= self.bounds.soft =>
            {
                self.waiters.register(key, waker);
                Err(Refused::Wait)
            }
            Caller::Outside { .. } | Caller::Task { .. } => Ok(()),
        }
    }

    /// Appends a command. Returns whether to wake the driver.
    pub(crate) fn push(&mut self, command: Command) -> bool {
        if self.shut == ShutdownStage::DriverExited {
            return false;
        }
        let list = if command.is_urgent() { &mut self.urgent } else { &mut self.queue.list };
        list.push(command);
        list.len() == 1
    }

    /// Queues flow control credit to return to peers. Returns whether to wake the driver. Small amounts do
    /// not wake it, and are sent when it next runs.
    pub(crate) fn return_credit(&mut self, consumed: &mut Consumed) -> bool {
        let before = self.queue.consumed.sum;
        consumed.drain().for_each(|(via, events, calls)| self.queue.consumed.add(via, events, calls));
        before < CREDIT && self.queue.consumed.sum >= CREDIT
    }

    /// Appends a body for the next command.
    pub(crate) fn body(&mut self, bytes: &[u8]) -> crate::queues::command::Body {
        let start = self.queue.bodies.len();
        self.queue.bodies.extend_from_slice(bytes);
        start..self.queue.bodies.len()
    }

    /// Encodes a body for the next command.
    pub(crate) fn encode<T: Encode>(
        &mut self,
        value: &T,
    ) -> Result<crate::queues::command::Body, EncodeError> {
        let start = self.queue.bodies.len();
        let len = encode::append(&mut self.queue.bodies, [], value, self.bounds.message)?;
        Ok(start..start + len)
    }

    /// Hands the commands and new types to the driver, and also the event batch if `events` is given.
    pub(crate) fn swap(&mut self, queue: &mut Commands, events: Option<&mut Vec<Buffer>>) -> Woken {
        std::mem::swap(&mut self.queue, queue);
        queue.types = self.types.take_fresh();
        let Some(events) = events.filter(|_| !self.batch.is_empty()) else { return Woken::default() };
        self.batch.swap(events);
        self.waiters.take()
    }

    /// Like [`swap`](Outbox::swap), but leaves the commands, and only adds the new types to `queue`.
    pub(crate) fn take_events(&mut self, queue: &mut Commands, events: &mut Vec<Buffer>) -> Woken {
        queue.types.extend(self.types.take_fresh());
        self.batch.swap(events);
        self.waiters.take()
    }

    /// Takes the commands that need not wait for an fsync.
    pub(crate) fn take_urgent(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.urgent)
    }

    /// Releases the capacity of calls that the engine has accepted.
    pub(crate) fn release(&mut self, accepted: impl Iterator<Item = (NodeId, usize)>) -> Woken {
        accepted.for_each(|(to, bytes)| self.queued.release(to, bytes));
        self.waiters.take()
    }

    /// Releases the capacity of self-addressed messages that dispatch has handled.
    pub(crate) fn release_own(&mut self, own: HandledOwn) -> Woken {
        match own {
            HandledOwn::Call(body) => self.own -= body + OVERHEAD,
            HandledOwn::Events { bytes, last: handled } => {
                self.own -= bytes;
                while let Some((first, last)) =
                    self.own_events.front_mut().filter(|(first, _)| *first <= handled)
                {
                    if *last > handled {
                        *first = handled + 1;
                        break;
                    }
                    self.own_events.pop_front();
                }
            }
        }
        self.waiters.take()
    }

    /// Opens or closes a gate. While any gate is closed, emitters other than handlers, hooks and closures
    /// wait.
    pub(crate) fn set_gate(&mut self, gate: Gate, closed: bool) -> Woken {
        let opened = std::mem::replace(&mut self.gates[gate as usize], closed) && !closed;
        if opened { self.waiters.take() } else { Woken::default() }
    }

    /// Refuses the callers that [`Gate::Blank`] has held back since the previous call of this method.
    pub(crate) fn expire_callers_without_data(&mut self) -> Woken {
        self.overdue_callers = [self.overdue_callers[1], self.waiters.last_key()];
        self.waiters.take()
    }

    /// Restricts who may submit messages.
    pub(crate) fn shut(&mut self, shut: ShutdownStage) -> Woken {
        self.shut = self.shut.max(shut);
        self.waiters.take()
    }

    /// Refuses further requests from this node to itself.
    pub(crate) fn refuse_own_requests(&mut self) {
        self.shut = self.shut.max(ShutdownStage::OwnRequestsRefused);
    }

    /// Starts refusing self-addressed messages, once none is queued. With `at_once`, refuses them even if
    /// some are still queued. Returns whether any are still queued.
    pub(crate) fn refuse_own(&mut self, at_once: bool) -> bool {
        if at_once || self.own == 0 {
            self.shut = self.shut.max(ShutdownStage::OwnMessagesRefused);
        }
        self.own > 0
    }

    /// Deregisters the waker of a dropped future.
    pub(crate) fn forget(&mut self, key: u64) {
        self.waiters.remove(key);
    }

    /// Returns `n` if the state contains exactly this node's first `n` events.
    ///
    /// An event for peers only is applied to the state when it is emitted, whereas a self-addressed event is
    /// applied later, when it is handled. Returns `None` if an event for peers has overtaken a queued
    /// self-addressed event, because the applied events are then not a prefix of the sequence.
    pub(crate) fn exact_position(&self) -> Option<u64> {
        let least = self.least_position();
        (self.own_events.is_empty() || self.last_plain <= least).then_some(least)
    }

    /// Returns the sequence number up to which the state contains all of this node's events. It may contain
    /// later ones too.
    pub(crate) fn least_position(&self) -> u64 {
        self.own_events.front().map_or(self.batch.count(), |(first, _)| first - 1)
    }

    /// Returns the sequence number ranges of the self-addressed events that have not been handled yet.
    pub(crate) fn waiting_events(&self) -> impl Iterator<Item = (u64, u64)> {
        self.own_events.iter().copied()
    }

    /// Returns the number of events that this incarnation has emitted.
    pub(crate) fn count(&self) -> u64 {
        self.batch.count()
    }

    /// Returns whether there are no events or commands for the driver.
    pub(crate) fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.queue.list.is_empty()
    }

    /// Returns the statistics of the three queues: events, calls to peers, and self-addressed messages.
    pub(crate) fn queues(&self) -> [stats::Queue; 3] {
        let [events, calls, own] = self.refused;
        let bound = Some(self.bounds.soft);
        [
            stats::Queue::new("batch", Unit::Bytes, bound, [self.batch.len()]).refused(events),
            stats::Queue::new("calls", Unit::Bytes, bound, self.queued.each()).refused(calls),
            stats::Queue::new("itself", Unit::Bytes, bound, [self.own]).refused(own),
        ]
    }
}

#[cfg(test)]
mod tests;
