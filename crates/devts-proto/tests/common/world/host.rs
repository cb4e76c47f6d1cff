//! One node of a simulated cluster: its engine, and a record of the engine's outputs.

use bytes::Bytes;
use devts_proto::claim::{Vector, event_at};
use devts_proto::engine::{Call, ChangeKind, CloseReason, DialBack, Outcome, Output, Refusal, RequestError};
use devts_proto::{Engine, Instant, Life, LinkId, NodeId, RequestId};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

/// A record of the outputs of a host's engine.
#[derive(Debug, Default)]
pub struct Seen {
    pub joined: Option<Vec<NodeId>>,
    pub refused: Vec<Refusal>,
    /// The address of the newer process with the same id that superseded this process.
    pub newer: Option<SocketAddr>,
    /// Older processes with the same id.
    pub older: Vec<(Life, SocketAddr)>,
    /// The address of the running process with the same id that this process is waiting for.
    pub id_in_use: Option<SocketAddr>,
    /// The results of dial-backs to this host's advertised address.
    pub dialled_back: Vec<(NodeId, SocketAddr, DialBack)>,
    /// The state schemas received from peers, each with the number of snapshots received before it.
    pub shapes: Vec<(NodeId, String, usize)>,
    /// The info schemas received from peers, each with the number of membership changes seen before it.
    pub infos: Vec<(NodeId, String, usize)>,
    /// The delivered sequence numbers of each origin, in delivery order.
    pub events: BTreeMap<Life, Vec<u64>>,
    pub gaps: Vec<(Life, u64, u64)>,
    /// The origins for which `Ended` was output, each with the number of its events that were delivered
    /// before that.
    pub ended: Vec<(Life, usize)>,
    pub forgotten: Vec<Life>,
    pub changes: Vec<(ChangeKind, NodeId)>,
    pub sends: Vec<(NodeId, u64)>,
    pub replies: Vec<(NodeId, RequestId, Result<u64, RequestError>)>,
    /// The delivery receipts of sends, with their arrival times.
    pub receipts: Vec<(u64, Instant)>,
    pub undeliverable: usize,
    pub large: usize,
    pub states: Vec<(Vector, Bytes)>,
    pub capacity_signals: usize,
    /// The messages received on all channels.
    pub channel: Vec<u64>,
    /// The reasons for which the engine closed links.
    pub closed: Vec<CloseReason>,
}

pub struct Host {
    pub engine: Engine,
    pub seen: Seen,
    pub address: SocketAddr,
    pub seeds: Vec<SocketAddr>,
    pub alive: bool,
    /// Whether the machine has lost power, so that it neither sends nor receives packets.
    pub(super) powered_off: bool,
    /// Whether the machine is suspended, so that it runs no timers and receives no packets.
    pub suspended: bool,
    pub wake: Instant,
    pub(super) writing: Vec<LinkId>,
    /// Whether to store incoming requests in `held` instead of responding. The normal response is the
    /// request's number plus one.
    pub holds_requests: bool,
    pub held: Vec<(Life, RequestId, u64)>,
    /// Whether the event handlers are stalled, so that no credit is returned to peers.
    pub handlers_stalled: bool,
    /// The sender and size of each batch of events received while the handlers were stalled.
    pub unread: VecDeque<(NodeId, usize)>,
    /// The number of not yet emitted events that this host includes in its snapshots.
    pub ahead: u64,
    pub(super) next_body: u64,
    /// The number of non-empty writes.
    pub writes: usize,
    /// The number of bytes in those writes.
    pub bytes_written: usize,
}

impl Host {
    pub(super) fn handle_output(&mut self, now: Instant, output: Output) {
        match output {
            Output::Joined { donors } => {
                self.seen.joined = Some(donors);
                self.engine.set_ready();
            }
            Output::Refused { refusal, .. } | Output::SeedRefused { refusal, .. } => {
                self.seen.refused.push(refusal);
            }
            Output::Superseded { address } => {
                self.seen.newer = Some(address);
                self.engine.leave(now);
            }
            Output::IdInUse { address } => self.seen.id_in_use = Some(address),
            Output::Supersedes { older, address } => self.seen.older.push((older, address)),
            Output::DialledBack { by, address, result } => self.seen.dialled_back.push((by, address, result)),
            Output::Shape { by, shape, .. } => {
                self.seen.shapes.push((by.node, shape, self.seen.states.len()));
            }
            Output::Info { of, shape, .. } => self.seen.infos.push((of, shape, self.seen.changes.len())),
            Output::Member(change) => self.seen.changes.push((change.kind, change.member.life.node)),
            Output::Events { origin, first, count, events, via } => {
                record_events(&mut self.seen, origin, first, count, &events);
                match self.handlers_stalled {
                    true => self.unread.push_back((via, events.len())),
                    false => self.engine.consumed(via, events.len(), 0),
                }
            }
            Output::Gap { origin, first, last } => self.seen.gaps.push((origin, first, last)),
            Output::Ended { origin } => {
                let events = self.seen.events.get(&origin).map_or(0, Vec::len);
                self.seen.ended.push((origin, events));
            }
            Output::Forgotten { origin } => self.seen.forgotten.push(origin),
            Output::Call { from, call, cost } => {
                handle_call(self, from, call);
                self.engine.consumed(from.node, 0, cost);
            }
            Output::Reply { from, request, result } => {
                self.seen.replies.push((from, request, result.map(|body| number(&body))));
            }
            Output::Delivered { receipt, .. } => self.seen.receipts.push((receipt, now)),
            Output::Undeliverable { types, .. } => self.seen.undeliverable += types.len(),
            Output::StateAsked { from, ask, .. } => {
                let mut vector = self.engine.vector();
                *vector.entry(self.engine.me().life).or_default() += self.ahead;
                self.engine.give_state(from, ask, vector, Bytes::from(vec![7; 3 << 20]));
            }
            Output::StateGiven { vector, state, .. } => {
                self.engine.restored(now, &vector);
                self.seen.states.push((vector, state));
            }
            Output::Room(_) => self.seen.capacity_signals += 1,
            Output::ChannelData { peer, channel, body } => {
                self.seen.channel.push(number(&body));
                self.engine.channel_consumed(peer, channel, body.len());
            }
            _ => {}
        }
    }
}

/// Records delivered events, and asserts that each body contains the event's sequence number.
fn record_events(seen: &mut Seen, origin: Life, first: u64, count: u32, events: &[u8]) {
    let mut rest = events;
    for at in 0..u64::from(count) {
        let (len, ty) = event_at(rest).expect("a delivered run holds whole events");
        assert_eq!(ty, 0);
        let body = number(&rest[6..6 + len]);
        assert_eq!(body, first + at, "{origin}: the event body does not match its sequence number");
        seen.large += usize::from(len > 1000);
        seen.events.entry(origin).or_default().push(body);
        rest = &rest[6 + len..];
    }
    assert!(rest.is_empty(), "a delivered run ends with its last event");
}

fn handle_call(node: &mut Host, from: Life, call: Call) {
    match call {
        Call::Send { body, .. } => node.seen.sends.push((from.node, number(&body))),
        Call::Request { request, body, .. } if node.holds_requests => {
            node.held.push((from, request, number(&body)))
        }
        Call::Request { request, body, .. } => {
            let reply = (number(&body) + 1).to_le_bytes();
            node.engine.reply(from, request, Outcome::Ok, &reply);
        }
        _ => {}
    }
}

pub fn number(body: &[u8]) -> u64 {
    u64::from_le_bytes(body[..8].try_into().expect("eight bytes"))
}
