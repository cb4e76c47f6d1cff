//! The commands that the driver issues: joining, leaving, events, calls and snapshots. Each delegates to a
//! component of the engine.

use super::env::peer::Backoff;
use super::env::{gossip, infos};
use super::events::credit;
use super::events::ignorers::Ignored;
use super::join::{Admits, Seed};
use super::rpc::RequestArgs;
use super::{CallError, ChannelEnd, CloseReason, Engine, Outcome, RunMark, Stage, StateRefusal, Target, rpc};
use crate::claim::{TypeEntry, Vector};
use crate::config::{MAX_INFO_SHAPE, MAX_SHAPE};
use crate::id::{ChannelId, Life, LinkId, NodeId, RequestId};
use crate::time::Instant;
use crate::wire::{Frame, Hint};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

impl Engine {
    /// Starts joining by dialling `seeds` seed addresses, which the driver identifies by index.
    ///
    /// If no seed responds, this node founds a new cluster, unless `must_join` is set. It keeps dialling the
    /// seeds in either case. With [`crate::Config::expect`], it founds a cluster only with a majority,
    /// regardless of `must_join`.
    pub fn join(&mut self, now: Instant, seeds: usize, must_join: bool) {
        self.set_now(now);
        debug_assert!(self.env.stage == Stage::Idle, "join must be called only once");
        self.env.stage = Stage::Joining { must_join: must_join && self.env.config.expect == 0 };
        let redial = Backoff::at(now, self.env.config.redial.0);
        self.join.seeds = (0..seeds).map(|seed| Seed::new(Target::Seed(seed), redial)).collect();
        self.join.dial_seeds(&mut self.env);
        self.join.found_if_alone(&mut self.env);
    }

    /// Lets this node found a cluster without a majority of the expected nodes, if it has found neither a
    /// member nor a founder by `at`.
    pub fn found_alone_at(&mut self, at: Instant) {
        self.join.founding.alone_at = Some(at);
    }

    /// Lets this node found a cluster without an election, because all its seeds lead to itself.
    #[doc(hidden)]
    pub fn found_at_once(&mut self) {
        self.join.founding.skips_election = true;
    }

    /// Announces that this node is leaving, and closes all links.
    pub fn leave(&mut self, now: Instant) {
        self.set_now(now);
        gossip::flush(&mut self.env);
        self.env.stage = Stage::Left;
        let mut links: Vec<LinkId> = self.env.links.keys().copied().collect();
        // Close tunnels first, while the direct links that carry them are still open.
        links.sort_by_key(|link| !self.env.is_relayed(*link));
        for link in links {
            if self.env.is_active(link) {
                self.events.write_acks(&mut self.env, link);
                self.env.send_frame(link, &Frame::Leave);
            }
            self.env.close(link, CloseReason::Leaving);
            self.settle();
        }
    }

    /// Changes this node's info. The caller must ensure that it is at most 4 KiB.
    pub fn set_info(&mut self, info: Bytes) {
        self.set_now(self.env.now);
        debug_assert!(info.len() <= crate::config::MAX_INFO, "info exceeds MAX_INFO");
        self.env.members.change_me(|me| me.info = info);
        gossip::announce_self(&mut self.env);
    }

    /// Changes the address that this node advertises. Existing links stay open.
    pub fn set_address(&mut self, address: SocketAddr) {
        self.set_now(self.env.now);
        self.join.wants_dial_back = true;
        self.env.members.change_me(|me| me.address = address);
        gossip::announce_self(&mut self.env);
    }

    /// Marks this node's state as complete, which makes it eligible as a donor. Has no effect on a guest.
    pub fn set_ready(&mut self) {
        self.set_now(self.env.now);
        if self.env.members.me().is_guest() {
            return;
        }
        self.env.members.change_me(|me| me.ready = true);
        gossip::announce_self(&mut self.env);
    }

    /// Reverts [`Engine::set_ready`]. Not part of the public API.
    #[doc(hidden)]
    pub fn withdraw_ready(&mut self) {
        self.set_now(self.env.now);
        self.env.members.change_me(|me| me.ready = false);
        gossip::announce_self(&mut self.env);
    }

    /// Declares that this node can restore snapshots.
    ///
    /// The engine may then report a gap for events that were emitted before this node joined, provided that a
    /// member of the same kind has those events in its state.
    pub fn take_states(&mut self) {
        self.events.takes_states = true;
    }

    /// Sets whether this node admits joiners, which it does by default.
    ///
    /// A node that is about to stop because it is in a minority should refuse joiners. Otherwise a restarted
    /// node would rejoin the same minority every time. It still admits a joiner that gives it a majority of
    /// the expected nodes.
    pub fn admit_joiners(&mut self, admits: bool) {
        self.join.admits = if admits { Admits::All } else { Admits::CompletingMajority };
    }

    /// Refuses all joiners except `nodes`, until the next call of [`Engine::admit_joiners`]. It is for a node
    /// whose majority is not that of the expected nodes.
    pub fn admit_only(&mut self, nodes: Vec<NodeId>) {
        self.join.admits = Admits::Only(nodes);
    }

    /// Stops this node from testing the advertised addresses of its peers. Must precede [`Engine::join`].
    pub fn decline_dial_backs(&mut self) {
        self.join.dials_back = false;
    }

    /// Sets whether this node needs only the position of `origin`, and not its events.
    ///
    /// [`Output::Skipped`](super::Output::Skipped) then takes the place of those events where possible. Some
    /// are still delivered, such as those of a broadcast tree. The setting is cleared whenever the origin
    /// adds event types, so that none of them is skipped before the caller has seen them.
    pub fn ignore(&mut self, origin: Life, ignores: bool) {
        self.events.ignore(&mut self.env, origin, ignores.then_some(Ignored::AllEvents));
    }

    /// Like [`Engine::ignore`], for an origin that has no needed type so far, but may add one.
    ///
    /// Events that the origin itself has not replaced with a position, for example because it has failed, are
    /// fetched from other members as usual.
    pub fn ignore_known_types(&mut self, origin: Life) {
        self.events.ignore(&mut self.env, origin, Some(Ignored::KnownTypes));
    }

    /// Appends event types to this node's type table, which holds at most 65 535 entries.
    pub fn add_types(&mut self, entries: Vec<TypeEntry>) {
        self.events.types.get_or_insert_with(self.env.own_life(), Vec::new).extend(entries);
    }

    /// Announces a schema to the peers. `of` names the values that the schema describes, in at most 255
    /// bytes.
    ///
    /// A schema that is too long for a frame is sent as unknown. The name `info` refers to this node's
    /// current info, so call this after [`Engine::set_info`].
    pub fn set_shape(&mut self, of: &str, shape: &str) {
        if of == "info" {
            let me = self.env.members.me();
            let node = me.life.node;
            let info = (self.env.config.checksum)(0, &me.info);
            let shape = if shape.len() <= MAX_INFO_SHAPE { shape } else { "" };
            return infos::learn(&mut self.env, node, info, shape.into());
        }
        let shape = if shape.len() <= MAX_SHAPE { shape } else { "" };
        if self.rpc.shapes.get(of).map_or("", |known| known) == shape {
            return;
        }
        self.rpc.shapes.insert(of.into(), shape.into());
        for link in self.env.links.values_mut().filter(|link| link.is_active() && link.flow.synced) {
            link.push_hint(&Hint::Shape { of: of.into(), shape: shape.into() });
            link.request_write(&mut self.env.out);
        }
    }

    /// Stops announcing a schema on new links. Peers that have received it keep it.
    pub fn remove_shape(&mut self, of: &str) {
        self.rpc.shapes.remove(of);
        self.relayed_shapes.remove(of);
    }

    /// Emits a batch of encoded events, and returns the sequence number of the last event. `marks` divides
    /// the batch into runs.
    ///
    /// Call this only while [`Engine::may_emit`] returns `true`. The batch that makes the send window
    /// overflow is still accepted. If a large batch fills at least a quarter of its buffer, the event history
    /// takes over the buffer and leaves `bytes` empty. Otherwise `bytes` is unchanged.
    pub fn emit(&mut self, now: Instant, marks: &[RunMark], bytes: &mut Vec<u8>) -> u64 {
        self.set_now(now);
        self.events.emit(&mut self.env, marks, bytes)
    }

    /// Returns whether the send window has capacity for more events.
    ///
    /// The window allows `history / (2 * active origins)` unacknowledged bytes. After this returns `false`,
    /// the engine outputs `Room(Events)` once there is capacity again.
    pub fn may_emit(&mut self) -> bool {
        self.events.may_emit(&mut self.env)
    }

    /// Returns whether the members of the view have acknowledged all of this node's events and calls.
    pub fn is_flushed(&self) -> bool {
        self.events.is_flushed(&self.env)
    }

    /// Asks peers to acknowledge this node's events immediately, because a caller is waiting for the
    /// acknowledgements.
    pub fn hasten(&mut self) {
        self.events.request_acks_now(&mut self.env);
    }

    /// Returns flow control credit to `via` for the event and call bytes that handlers have consumed.
    pub fn consumed(&mut self, via: NodeId, events: usize, calls: usize) {
        credit::consumed(&mut self.env, via, events, calls);
    }

    /// Records that the node has restored a snapshot that contains the events up to `vector`, so that those
    /// events are not delivered again.
    pub fn restored(&mut self, now: Instant, vector: &Vector) {
        self.set_now(now);
        self.events.restored(&mut self.env, vector);
    }

    /// Sends an event to one member. An accepted event is either delivered exactly once or reported as
    /// `Undeliverable`.
    pub fn send(&mut self, to: NodeId, ty: u16, body: &[u8]) -> Result<(), CallError> {
        rpc::send_with(&mut self.env, to, ty, body, None)
    }

    /// Like [`Engine::send`], but the engine later outputs either `Delivered` or `Undeliverable` with this
    /// `receipt`.
    pub fn send_confirmed(
        &mut self,
        to: NodeId,
        ty: u16,
        body: &[u8],
        receipt: u64,
    ) -> Result<(), CallError> {
        rpc::send_with(&mut self.env, to, ty, body, Some(receipt))
    }

    /// Sends a request. An accepted request produces exactly one `Reply` output.
    pub fn request(
        &mut self,
        now: Instant,
        to: NodeId,
        args: RequestArgs<'_>,
    ) -> Result<RequestId, CallError> {
        self.set_now(now);
        self.rpc.request(&mut self.env, to, args, false)
    }

    /// Like [`Engine::request`], for a request that may be [left behind](Engine::leave_behind). Not part of
    /// the public API.
    #[doc(hidden)]
    pub fn request_of_quorum(
        &mut self,
        now: Instant,
        to: NodeId,
        args: RequestArgs<'_>,
    ) -> Result<RequestId, CallError> {
        self.set_now(now);
        self.rpc.request(&mut self.env, to, args, true)
    }

    /// Cancels a request, so that no `Reply` is output for it. The peer frees the request's slot.
    pub fn cancel(&mut self, to: NodeId, request: RequestId) {
        self.rpc.cancel(&mut self.env, to, request);
    }

    /// Lets the peer refuse a request in favour of this node's other requests. Not part of the public API.
    #[doc(hidden)]
    pub fn leave_behind(&mut self, to: NodeId, request: RequestId) {
        rpc::leave_behind(&mut self.env, to, request);
    }

    /// Replies to a peer's request. Does nothing if the session has ended.
    pub fn reply(&mut self, to: Life, request: RequestId, outcome: Outcome, body: &[u8]) {
        rpc::with_session(&mut self.env, to, |session| session.reply(request, outcome, body));
    }

    /// Records that the handler of a request returned without replying. Deadlock detection needs to know
    /// this, because the reply no longer has to wait for this node's handlers.
    pub fn deferred(&mut self, to: Life, request: RequestId) {
        self.set_now(self.env.now);
        rpc::with_session(&mut self.env, to, |session| session.deferred(request));
    }

    /// Returns whether any member is waiting for a reply from this node.
    pub fn has_requests(&self) -> bool {
        self.env.peers.values().any(|peer| peer.session.requests_open() > 0)
    }

    /// Refuses further requests and channels because this node is stopping. Sends are still accepted, since
    /// the replies to accepted requests may depend on them.
    pub fn refuse_requests(&mut self) {
        self.rpc.refuses_requests = true;
    }

    /// Refuses all further calls because no more handlers will run. [`Engine::poll_output`] returns all
    /// previously accepted calls before its next `Wait`.
    pub fn refuse_calls(&mut self) {
        self.rpc.refuses_calls = true;
    }

    /// Opens a channel to a member, with an initial event.
    pub fn open(&mut self, to: NodeId, ty: u16, body: &[u8]) -> Result<ChannelId, CallError> {
        let opened = rpc::member_session(&mut self.env, to)?.open(ty, body);
        rpc::call_queued(&mut self.env, to, opened)
    }

    /// Sends a message on a channel. After a `Full` error, `Room` is output once the channel has capacity
    /// again.
    pub fn channel_send(&mut self, peer: NodeId, channel: ChannelId, body: &[u8]) -> Result<(), CallError> {
        rpc::channel_send(&mut self.env, peer, channel, body)
    }

    /// Closes a channel. See [`Session::channel_close`](crate::session::Session::channel_close).
    pub fn channel_close(&mut self, peer: NodeId, channel: ChannelId, why: ChannelEnd) {
        rpc::channel_close(&mut self.env, peer, channel, why);
    }

    /// Ends a channel with the error of its handler. Not part of the public API.
    #[doc(hidden)]
    pub fn channel_fail(&mut self, peer: NodeId, channel: ChannelId, text: &str) {
        rpc::channel_fail(&mut self.env, peer, channel, text);
    }

    /// Returns credit for a channel message of `bytes` bytes that the application has consumed.
    pub fn channel_consumed(&mut self, peer: NodeId, channel: ChannelId, bytes: usize) {
        rpc::channel_consumed(&mut self.env, peer, channel, bytes);
    }

    /// Requests a snapshot from `donor`. Exactly one `StateGiven` or `StateRefused` with the id `ask`
    /// follows.
    ///
    /// Origins that departed more than `forget_after` ago are removed from `vector`, since a donor that
    /// joined later may not know them.
    pub fn ask_state(&mut self, donor: NodeId, ask: u64, vector: Vector, merge: bool) {
        // The request must not overtake the claim that this node is ready. The donor would conclude that this
        // node has no state either, and could start with an empty one.
        if self.env.members.me().ready {
            gossip::flush(&mut self.env);
        }
        rpc::ask_state(&mut self.env, &mut self.events, donor, ask, vector, merge);
    }

    /// Responds to a snapshot request from `to` with the state and its version vector.
    pub fn give_state(&mut self, to: Life, ask: u64, vector: Vector, state: Bytes) {
        rpc::give_state(&mut self.env, &mut self.events, to, ask, vector, state);
    }

    /// Refuses a snapshot request from `to`.
    pub fn refuse_state(&mut self, to: Life, ask: u64, why: StateRefusal) {
        rpc::with_session(&mut self.env, to, |session| session.refuse_state(ask, why));
    }
}
