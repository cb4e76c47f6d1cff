//! `Store`, the node: it stores what its replica wants stored, sends what it wants sent, and answers callers.

use crate::store::lease_state::jobs::Jobs;
use crate::store::lease_state::ownership::Holding;
use crate::store::lease_state::runs::Runs;
use crate::store::machine::Machine;
use crate::store::machine::replay::Loaded;
use crate::store::machine::running::Hosted;
use crate::store::raft::latency::Pace;
use crate::store::raft::message::{
    Answer, Ask, AskFurther, AskLeads, Hello, Packet, Place, Propose, Reach, Refused,
};
use crate::store::raft::replica::Replica;
use crate::store::remote::{Follow, Forget, Page, Read, WriteFor};
use crate::store::schedule::reaper::reap;
use crate::store::schedule::standby::{Activity, AskActivity};
use crate::store::server::apply::discard;
use crate::store::server::consistency::{AskDigest, COMPARE};
use crate::store::server::disk::JournalState;
use crate::store::server::election::CONFIRMED;
use crate::store::server::machine::commands::{Commands, Taken};
use crate::store::server::machine::polling::{AskProgram, Knows, Program};
use crate::store::server::membership::Members;
use crate::store::server::shutdown::handover::{Release, Stopping};
use crate::store::server::snapshot::{Offer, Snapshots};
use crate::store::status::{AskRuns, AskStatus, Status};
use crate::store::storage::backup::{AskBackup, OpenBackup, Piece};
use crate::store::storage::map::{Map, Part, Versioned, Write};
use crate::store::storage::record::{DiskId, Position, Saved};
use crate::store::waiters::watchers::Watchers;
use crate::store::waiters::writers::Writers;
use devts::rt::{self, Disk};
use devts::{Context, Deferred, NodeId, PeerEvent, Reply, Result};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The pause between two looks at what is due.
const TICK: Duration = Duration::from_millis(50);
/// The pause between two updates of the gauges.
const GAUGES: Duration = Duration::from_secs(1);
/// So many calls of users can wait for another node, which takes 256 requests of this one. The others are for renewals of leases, and for elections.
const MAX_CALLS: usize = 192;

/// A change of a key's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: String,
    /// The new value, or `None` if the key was deleted.
    pub value: Option<Versioned>,
}

/// A node of a small map that a majority agrees on. See the [module](super).
#[derive(Debug)]
pub struct Store<M: Machine = ()> {
    /// For errors. Empty on a simulated disk.
    pub(crate) directory: PathBuf,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) journal: JournalState,
    pub(crate) pace: Pace,
    pub(crate) me: DiskId,
    /// `None` until the disk belongs to a store.
    pub(crate) replica: Option<Replica>,
    /// What a store begins with that this node founds.
    pub(crate) backup: Option<(Saved, Loaded<M>)>,
    /// A backup that another node is reading.
    pub(crate) open_backup: Option<OpenBackup>,
    /// Whether the disk remembers to which store it belongs.
    pub(crate) is_founded: bool,
    /// Meanwhile other writes go on.
    pub(crate) writes_checkpoint: bool,
    pub(crate) members: Members,
    /// When the next election begins, or the next heartbeat of a leader is due.
    pub(crate) deadline: Duration,
    /// How often in a row this node has left an election to one with a further log.
    pub(crate) yielded: u32,
    pub(crate) snapshots: Snapshots,
    pub(crate) writers: Writers,
    /// Each call of a user that waits for another node has a clone.
    calls: Arc<()>,
    readers: VecDeque<Reader>,
    /// The last round that a majority has confirmed, and when it did.
    confirmed: (u64, Duration),
    /// Callers on this node that wait until the map contains an entry.
    pub(crate) reaching: Vec<(u64, Reply<()>)>,
    pub(crate) watchers: Watchers,
    /// The leases that this node has, or may just be getting.
    pub(crate) holdings: Vec<Arc<Holding>>,
    pub(crate) jobs: Jobs<M>,
    pub(crate) machine: Hosted<M>,
}

/// A caller that waits until this node knows that it led when it was asked.
#[derive(Debug)]
struct Reader {
    term: u64,
    round: u64,
    index: u64,
    reply: Reply<Answer>,
}

impl Store {
    /// A node that keeps its data in this directory. Creates it if it does not exist.
    ///
    /// # Errors
    /// If the directory cannot be created. Whether its data can be used turns out when the node joins.
    pub fn open(directory: impl AsRef<Path>) -> io::Result<Store> {
        let directory = &std::path::absolute(&directory).unwrap_or_else(|_| directory.as_ref().into());
        let named = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot keep data in {}: {error}", directory.display()))
        };
        Ok(Store::new(directory.into(), rt::directory(directory).map_err(named)?))
    }

    /// A node that keeps its data on this disk, such as that of a simulated machine.
    pub fn on(disk: Arc<dyn Disk>) -> Store {
        Store::new(PathBuf::new(), disk)
    }
}

impl<M: Machine> Store<M> {
    pub(crate) fn new(directory: PathBuf, disk: Arc<dyn Disk>) -> Store<M> {
        Store {
            directory,
            disk,
            journal: JournalState::Closed,
            pace: Pace::default(),
            me: 0,
            replica: None,
            backup: None,
            open_backup: None,
            is_founded: false,
            writes_checkpoint: false,
            members: Members::default(),
            deadline: Duration::ZERO,
            yielded: 0,
            snapshots: Snapshots::default(),
            writers: Writers::default(),
            calls: Arc::default(),
            readers: VecDeque::new(),
            confirmed: (0, Duration::ZERO),
            reaching: Vec::new(),
            watchers: Watchers::default(),
            holdings: Vec::new(),
            jobs: Jobs::default(),
            machine: Hosted::default(),
        }
    }

    /// The entries up to this index are in the map of this node. 0 if it has none.
    pub(crate) fn applied(&self) -> u64 {
        self.replica.as_ref().map_or(0, Replica::applied)
    }

    /// The map, if it contains the entry with this index.
    pub(crate) fn map_at(&self, index: u64) -> Option<&Map> {
        let replica = self.replica.as_ref()?;
        (replica.applied() >= index).then(|| replica.map())
    }

    /// The node that leads, as far as this one knows.
    pub(crate) fn leader(&self, me: NodeId) -> Option<NodeId> {
        let leader = self.replica.as_ref()?.leader()?;
        if leader == self.me { Some(me) } else { self.members.node(leader) }
    }

    /// Whether this node leads, and a majority has confirmed that within this time.
    pub(crate) fn leads_majority(&self, now: Duration, within: Duration) -> bool {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.is_leader()) else { return false };
        let is_alone = !self.journal.is_full() && replica.is_majority(|disk| disk == self.me);
        is_alone || now < self.confirmed.1 + within
    }

    /// What the call of a user keeps while it waits for another node. `None`: too many wait already.
    pub(crate) fn permit(&self) -> Option<Arc<()>> {
        (Arc::strong_count(&self.calls) <= MAX_CALLS).then(|| self.calls.clone())
    }

    // ---- what readers wait for -----------------------------------------------------------------------------------

    pub(crate) fn answer_readers(&mut self, now: Duration) {
        let Some(replica) = &self.replica else { return self.readers.clear() };
        let (is_leader, term, confirmed) = (replica.is_leader(), replica.term(), replica.confirmed_round());
        if self.confirmed.0 != confirmed {
            self.confirmed = (confirmed, now);
        }
        while let Some(reader) = self.readers.front() {
            let is_void = !is_leader || reader.term != term;
            if !is_void && reader.round > confirmed {
                break;
            }
            let Some(Reader { index, reply, .. }) = self.readers.pop_front() else { break };
            reply.send(if is_void { Answer::Refused(Refused::NotLeader) } else { Answer::Read(index) });
        }
    }

    // ---- time ----------------------------------------------------------------------------------------------------

    fn tick(&mut self, cx: &mut Context<Store<M>>) {
        self.pace.observe(cx.now());
        if cx.now() >= self.deadline {
            self.restart_timer(cx);
            self.time_is_up(cx);
        }
        if self.journal.get().is_some() {
            self.look_after_members(cx);
        }
        if std::mem::take(&mut self.members.has_newcomer) {
            self.compare_programs(cx); // commands wait for the responses
        }
        self.machine.tick(self.replica.as_ref().map(Replica::applied_at).unwrap_or_default(), cx.now());
        self.advance(cx);
        self.pulse(cx);
        if let Some(open) = self.open_backup.take_if(|open| cx.now() >= open.until) {
            discard(cx, open);
        }
    }

    /// Handles a message of the Raft protocol. `loaded` is the state in a snapshot, if that is decoded already: it is taken with the snapshot.
    pub(crate) fn receive(
        &mut self,
        packet: Packet,
        loaded: &mut Option<Loaded<M>>,
        cx: &mut Context<Store<M>>,
    ) {
        let Some(replica) = self.replica.as_mut().filter(|replica| replica.store_id() == packet.store_id)
        else {
            return;
        };
        if self.journal.is_full() && replica.can_wait(&packet) {
            return; // here they would pile up
        }
        match replica.receive(packet) {
            Ok(None) => {}
            Ok(Some(old)) => {
                self.watchers.replaced(&old, replica.map(), replica.applied());
                self.writers.forget(replica.applied_at());
                // Only a store without a machine gets its snapshots as plain messages.
                match loaded.take().map_or_else(|| Loaded::of(&mut replica.map().machine.clone()), Ok) {
                    Ok(loaded) => self.machine.restore(loaded, cx),
                    Err(why) => return self.halt(why, cx),
                }
                discard(cx, old);
            }
            Err(conflict) => return self.contradict(conflict, cx),
        }
        self.advance(cx);
    }

    // ---- questions -------------------------------------------------------------------------------------------------

    /// Why this node cannot read, or write this.
    pub(crate) fn refusal(&self, write: Option<&Write>) -> Option<Refused> {
        let Some(replica) = self.replica.as_ref().filter(|replica| replica.is_ready()) else {
            return Some(Refused::NotLeader);
        };
        match write {
            _ if !self.goes_on() => Some(Refused::NotLeader),
            None => None,
            Some(_) if self.journal.is_full() => Some(Refused::StorageFull),
            Some(write) => self.writers.refusal(write, replica.map()),
        }
    }

    /// Adds a write that is not refused to the log, and returns its place. The reply gets its outcome.
    pub(crate) fn add(&mut self, write: Write, reply: Option<Reply<Answer>>) -> Position {
        let (part, len) = (Part::of(&write.key), write.len());
        let at =
            self.replica.as_mut().and_then(|replica| replica.propose(write)).expect("other nodes refuse");
        self.writers.add(at, (part, len), reply);
        at
    }

    /// Handles a request for a write, and returns its place.
    fn write(&mut self, write: Write, reply: Reply<Answer>, cx: &mut Context<Store<M>>) -> Option<Position> {
        match self.refusal(Some(&write)) {
            Some(_) if !reply.is_awaited() => self.pass_on(write, cx),
            Some(refused) => reply.send(Answer::Refused(refused)),
            None => {
                let at = self.add(write, Some(reply));
                self.advance(cx);
                return Some(at);
            }
        }
        None
    }

    fn begin_read(&mut self, reply: Reply<Answer>, cx: &mut Context<Store<M>>) {
        let refused = self.refusal(None);
        let Some(replica) = self.replica.as_mut().filter(|_| refused.is_none()) else {
            return reply.send(Answer::Refused(refused.unwrap_or(Refused::NotLeader)));
        };
        self.readers.retain(|reader| reader.reply.is_awaited());
        let (round, index) = replica.begin_round();
        self.readers.push_back(Reader { term: replica.term(), round, index, reply });
        self.advance(cx);
    }
}

#[devts::node("raft-store", kind = Self::KIND)]
impl<M: Machine> devts::Node for Store<M> {
    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        if cx.expected() == 0 {
            return Err(devts::Error::msg(
                "a `Store` needs the number of its nodes: add `.expect(3)` to `join`",
            ));
        }
        let opened = self.open_disk(cx).await;
        self.opened(opened.map_err(|error| self.explain(error))?, cx).map_err(devts::Error::msg)?;
        self.restart_timer(cx);
        cx.every(TICK, Store::tick);
        cx.every(GAUGES, Status::publish);
        cx.every(GAUGES, reap);
        cx.every(COMPARE, Store::compare_maps);
        cx.every(COMPARE, Store::compare_programs);
        Store::prepare_handover(cx);
        Ok(())
    }

    async fn peer(&mut self, event: PeerEvent, cx: &mut Context<Self>) {
        match event {
            PeerEvent::Joined(member) => self.members.forget(member.id),
            PeerEvent::Left(member) => {
                self.members.leaves(member.id);
                self.lose(member.id, cx);
            }
            PeerEvent::Failed(member) => self.lose(member.id, cx),
            _ => {}
        }
    }

    async fn stopping(&mut self, cx: &mut Context<Self>) {
        self.hand_over(cx).await;
    }

    #[on]
    fn hello(&mut self, hello: Hello, cx: &mut Context<Self>) {
        self.meet(hello, cx);
        self.advance(cx);
    }

    #[on]
    fn raft(&mut self, packet: Packet, cx: &mut Context<Self>) {
        self.receive(packet, &mut None, cx);
    }

    #[on]
    fn offer(&mut self, offer: Offer, cx: &mut Context<Self>) -> Result {
        self.accept(offer, cx)
    }

    #[on]
    fn ask(&mut self, ask: Ask, cx: &mut Context<Self>) -> Deferred<Answer> {
        let (reply, later) = cx.defer();
        match ask {
            Ask::Write(write) => _ = self.write(write, reply, cx),
            Ask::Read => self.begin_read(reply, cx),
        }
        later
    }

    #[on]
    fn propose(&mut self, Propose { write, id }: Propose, cx: &mut Context<Self>) -> Deferred<Answer> {
        let (reply, later) = cx.defer();
        if let Some(at) = self.write(write, reply, cx) {
            _ = cx.send(cx.from(), Place { id, at });
        }
        later
    }

    #[on]
    fn commands(&mut self, commands: Commands, cx: &mut Context<Self>) -> Taken {
        let taken = self.take_from(cx.from(), commands);
        self.advance(cx);
        taken
    }

    #[on]
    fn place(&mut self, Place { id, at }: Place) {
        self.writers.placed(id, at, self.applied());
    }

    #[on]
    fn peer_stopping(&mut self, _: Stopping, cx: &mut Context<Self>) -> Release {
        self.on_stopping(cx)
    }

    #[on]
    fn leads(&mut self, _: AskLeads, cx: &mut Context<Self>) -> bool {
        self.leads_majority(cx.now(), CONFIRMED)
    }

    #[on]
    fn further(&mut self, AskFurther { last }: AskFurther, cx: &mut Context<Self>) -> bool {
        self.should_lead(last, cx.now())
    }

    #[on]
    fn status(&mut self, _: AskStatus, cx: &mut Context<Self>) -> Status {
        Status::of(self, cx.now())
    }

    #[on]
    fn runs(&mut self, ask: AskRuns) -> BTreeMap<String, Runs> {
        ask.answer(self)
    }

    #[on]
    fn activity(&mut self, _: AskActivity, cx: &mut Context<Self>) -> Activity {
        Activity::of(self, cx)
    }

    #[on]
    fn read(&mut self, read: Read, cx: &mut Context<Self>) -> Deferred<Page> {
        read.answer(cx)
    }

    #[on]
    fn digest(&mut self, AskDigest { until }: AskDigest) -> Option<(u64, u64)> {
        self.replica.as_ref()?.digest(until)
    }

    #[on]
    fn program(&mut self, ask: AskProgram, cx: &mut Context<Self>) -> Program {
        ask.answer(self, cx.wall())
    }

    #[on]
    fn knows(&mut self, ask: Knows) -> bool {
        ask.answer::<M>()
    }

    #[on]
    fn back_up(&mut self, ask: AskBackup, cx: &mut Context<Self>) -> Deferred<Piece> {
        ask.answer(self, cx)
    }

    #[on]
    fn write_for(&mut self, write: WriteFor, cx: &mut Context<Self>) -> Deferred<Option<u64>> {
        write.answer(cx)
    }

    #[on]
    fn forget(&mut self, forget: Forget, cx: &mut Context<Self>) -> Deferred<bool> {
        forget.answer(cx)
    }

    #[on]
    fn follow(&mut self, follow: Follow, cx: &mut Context<Self>) -> Result {
        follow.answer(self, cx)
    }

    #[on]
    fn reach(&mut self, Reach(index): Reach, cx: &mut Context<Self>) -> Deferred<()> {
        let (reply, later) = cx.defer();
        self.reaching.retain(|(_, reply)| reply.is_awaited());
        self.reaching.push((index, reply));
        self.answer_reaching();
        later
    }
}
