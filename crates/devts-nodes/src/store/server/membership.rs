//! Which disks the members have, and the first voters of a store.

use crate::store::api::node::Store;
use crate::store::machine::Machine;
use crate::store::machine::replay::Loaded;
use crate::store::raft::message::Hello;
use crate::store::raft::replica::Replica;
use crate::store::raft::voters::Votes;
use crate::store::storage::record::{DiskId, Saved, Voters};
use devts::__private::log_line;
use devts::remote::{Name, Names};
use devts::{Context, Member, NodeId, View};
use log::Level;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The pause between two looks at the members.
const PAUSE: Duration = Duration::from_millis(250);
/// The time between two log lines about what is missing.
const REPORT: Duration = Duration::from_secs(5);

/// The other nodes of this kind, as they have introduced themselves.
#[derive(Debug, Default)]
pub(crate) struct Members {
    known: BTreeMap<NodeId, Hello>,
    /// The last node of each disk that this one has met.
    last: BTreeMap<DiskId, Member>,
    /// These run a program with the same commands of a machine.
    pub(crate) alike: BTreeSet<NodeId>,
    /// The disks whose nodes have stopped as they were asked to.
    pub(crate) left: BTreeSet<DiskId>,
    /// The nodes that have announced their stop, with their disks and the time of the first announcement.
    stopping: BTreeMap<NodeId, (DiskId, Duration)>,
    /// Whether a node has joined the store or restarted since the last tick.
    pub(crate) has_newcomer: bool,
    /// When to look at them next.
    next: Duration,
    /// Since when the store decides nothing because nodes are missing, or when the log last said so.
    waits_since: Option<Duration>,
    /// Whether the log has warned of that. Later lines about it are no warnings.
    has_warned: bool,
    pub(crate) votes: Votes,
    /// Whether another store in the cluster has decided more than that of this node.
    pub(crate) is_behind: bool,
}

impl Members {
    /// The member that has this disk.
    pub(crate) fn node(&self, disk: DiskId) -> Option<NodeId> {
        self.known.iter().find(|(_, hello)| hello.disk == disk).map(|(node, _)| *node)
    }

    /// The disk of this member.
    pub(crate) fn disk(&self, node: NodeId) -> Option<DiskId> {
        self.known.get(&node).map(|hello| hello.disk)
    }

    pub(crate) fn set_stopping(&mut self, node: NodeId, disk: DiskId, now: Duration) {
        self.stopping.entry(node).or_insert((disk, now));
    }

    /// When the running node with this disk announced its stop, if it has.
    pub(crate) fn stopping_since(&self, disk: DiskId) -> Option<Duration> {
        self.stopping.values().find(|(stopping, _)| *stopping == disk).map(|(_, since)| *since)
    }

    /// A disk as the log has it.
    pub(crate) fn name(&self, disk: DiskId) -> String {
        match self.last.get(&disk) {
            Some(node) => format!("node {} at {}", short(node.id), node.address),
            None => format!("the node with the disk {disk:016x}"),
        }
    }

    /// The members that have introduced themselves.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.known.keys().copied()
    }

    /// The disks of the other members that belong to this store.
    pub(crate) fn of_store(&self, founders: &BTreeSet<DiskId>) -> BTreeSet<DiskId> {
        self.known.values().filter(|hello| hello.founders == *founders).map(|hello| hello.disk).collect()
    }

    /// The node has stopped as it was asked to.
    pub(crate) fn leaves(&mut self, node: NodeId) {
        self.left.extend(self.last.iter().filter(|(_, last)| last.id == node).map(|(disk, _)| *disk));
    }

    /// The member has gone, or is another process, which has to introduce itself.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.known.remove(&node);
        self.alike.remove(&node);
        self.stopping.remove(&node);
        self.next = Duration::ZERO;
    }
}

/// A node as the log has it.
pub(crate) fn short(node: NodeId) -> Name {
    Names::among([]).of(node)
}

/// The other members of this kind.
pub(crate) fn others<M: Machine>(view: &View, me: NodeId) -> impl Iterator<Item = NodeId> {
    view.iter()
        .filter(move |member| member.kind == Store::<M>::KIND && member.id != me)
        .map(|member| member.id)
}

impl<M: Machine> Store<M> {
    fn introduce(&self, wants_answer: bool) -> Hello {
        let founders = self.replica.as_ref().filter(|_| self.is_founded).map(Replica::founders);
        let blank = if self.replica.is_some() { BTreeSet::new() } else { self.blank() };
        Hello {
            disk: self.me,
            founders: founders.cloned().unwrap_or_default(),
            blank,
            decides: self.decides(),
            wants_answer,
        }
    }

    /// How much is in the map, if this node sees a majority of its store, and that one goes on.
    fn decides(&self) -> Option<u64> {
        (self.is_founded && self.goes_on()).then(|| self.applied())
    }

    /// Whether a majority is there, and this is not the store that stops because it has met another one.
    pub(crate) fn goes_on(&self) -> bool {
        !self.members.is_behind && self.sees_majority()
    }

    /// Whether enough members are there to decide anything. Those of another store do not count.
    pub(crate) fn sees_majority(&self) -> bool {
        let Some(replica) = &self.replica else { return false };
        // A new disk has still to join, and may be one of the first voters.
        let may_join = |hello: &Hello| hello.founders.is_empty() || hello.founders == *replica.founders();
        let others = self.members.known.values().filter(|hello| may_join(hello));
        replica.is_majority(|disk| disk == self.me || others.clone().any(|hello| hello.disk == disk))
    }

    /// The disks that belong to no store, this one included.
    fn blank(&self) -> BTreeSet<DiskId> {
        let others = self.members.known.values().filter(|hello| hello.founders.is_empty());
        others.map(|hello| hello.disk).chain([self.me]).collect()
    }

    /// Another member introduces itself. A new disk joins the store of the other.
    pub(crate) fn meet(&mut self, hello: Hello, cx: &mut Context<Store<M>>) {
        if self.journal.get().is_none() {
            return;
        }
        if hello.disk == self.me {
            _ = cx.send(cx.from(), self.introduce(false));
            if hello.wants_answer {
                return; // it may be the process that had this directory before: only a running copy answers
            }
            let text = format!(
                "node {} has a copy of this node's directory, and two nodes with one vote can lose data. Start one of them \
                 with an empty directory",
                short(cx.from())
            );
            return cx.stop_with_error(text);
        }
        // A store without a majority may never go on, and the disk would be bound to it.
        if self.replica.is_none() && hello.decides.is_some() {
            self.start_replica(hello.founders.clone(), Saved::default(), None, cx);
            if self.backup.take().is_some() {
                let text = "joins a store that begins without its file `backup`. For a new store with that map start all nodes with empty \
                            directories, and this one with the file";
                log_line(cx, Level::Warn, module_path!(), text);
            }
        }
        if let Some(member) = cx.view().member(cx.from()) {
            self.members.last.insert(hello.disk, member.clone());
        }
        self.members.left.remove(&hello.disk);
        let before = self.members.known.get(&cx.from());
        self.members.has_newcomer |= before.is_none_or(|before| before.founders != hello.founders);
        // A disk that is in a new process is no longer in the old one.
        self.members.known.retain(|_, other| other.disk != hello.disk);
        let (wants_answer, blank) = (hello.wants_answer, hello.blank.clone());
        if self.members.known.insert(cx.from(), hello).is_none_or(|before| before.blank != blank) {
            self.members.next = Duration::ZERO; // a first start waits until all know all
        }
        if wants_answer {
            _ = cx.send(cx.from(), self.introduce(false));
        }
        if self.can_begin() {
            self.deadline = cx.now();
        }
    }

    /// Starts the first replica of this disk. `loaded` is the machine in `saved`, if that is already decoded.
    fn start_replica(
        &mut self,
        founders: BTreeSet<DiskId>,
        mut saved: Saved,
        loaded: Option<Loaded<M>>,
        cx: &mut Context<Store<M>>,
    ) {
        match loaded.map_or_else(|| Loaded::of(&mut saved.map.machine), Ok) {
            Ok(loaded) => self.begin(Replica::begin(self.me, founders, saved), loaded, cx),
            Err(why) => self.halt(why, cx),
        }
        // The founder calls the first election itself, as soon as a majority has joined.
        self.restart_timer(cx);
    }

    /// Tells the others that this disk belongs to a store now.
    pub(crate) fn announce(&self, cx: &mut Context<Store<M>>) {
        for node in self.members.known.keys() {
            _ = cx.send(*node, self.introduce(false));
        }
    }

    /// Whether this node has founded the store, and a majority has joined it by now. Then it leads: an election among all could take seconds.
    fn can_begin(&self) -> bool {
        let Some(replica) = &self.replica else { return false };
        let joined = self.members.of_store(replica.founders());
        let has_joined = |disk| disk == self.me || joined.contains(&disk);
        replica.term() == 0 && replica.founders().first() == Some(&self.me) && replica.is_majority(has_joined)
    }

    /// With two stores in one cluster a lease would have two owners. So the one that has decided less refuses all calls.
    fn compare_stores(&mut self, cx: &Context<Store<M>>) {
        let Some(replica) = &self.replica else { return };
        let own = (Some(replica.applied()), replica.founders());
        let is_further = |hello: &Hello| hello.founders != *own.1 && own < (hello.decides, &hello.founders);
        let other = self.members.known.iter().find(|(_, hello)| is_further(hello)).map(|(node, _)| *node);
        if let Some(other) = other.filter(|_| !self.members.is_behind) {
            let text = format!(
                "node {} has the data of another store, whose log has more entries: this one refuses all calls. Decide which store you need, \
                 stop the nodes of the other one, and start them with empty directories",
                short(other)
            );
            log_line(cx, Level::Error, module_path!(), text);
        }
        self.members.is_behind = other.is_some();
    }

    /// Introduces this node to new members, founds the store, and changes its voters.
    pub(crate) fn look_after_members(&mut self, cx: &mut Context<Store<M>>) {
        let now = cx.now();
        if now < self.members.next {
            return;
        }
        self.members.next = now + PAUSE;
        let others: Vec<NodeId> = others::<M>(&cx.view(), cx.id()).collect();
        self.members.known.retain(|node, _| others.contains(node));
        let founders = self.replica.as_ref().map(Replica::founders).cloned().unwrap_or_default();
        for node in &others {
            // A member without a store has to hear of this one, or of the other members without one. Two stores compare how far they are.
            let known = self.members.known.get(node);
            if known.is_none_or(|hello| hello.founders.is_empty() || hello.founders != founders) {
                _ = cx.send(*node, self.introduce(true));
            }
        }
        let missing = match &self.replica {
            None => self.try_to_found(others.len() + 1, cx),
            Some(replica) => {
                let Voters { voters, next, others } = replica.voters();
                let is_of_store =
                    |disk: &DiskId| [&voters, &next, &others].iter().any(|of| of.contains(disk));
                self.members.last.retain(|disk, _| is_of_store(disk));
                self.members.left.retain(is_of_store);
                self.missing_votes()
            }
        };
        self.report(missing, cx);
        self.compare_stores(cx);
        self.change_voters(cx);
    }

    /// Logs why the store decides nothing.
    fn report(&mut self, missing: Option<String>, cx: &Context<Store<M>>) {
        let (members, now) = (&mut self.members, cx.now());
        let Some(missing) = missing else {
            (members.waits_since, members.has_warned) = (None, false);
            return;
        };
        if now >= *members.waits_since.get_or_insert(now) + REPORT {
            members.waits_since = Some(now);
            let has_warned = std::mem::replace(&mut members.has_warned, true);
            log_line(cx, if has_warned { Level::Info } else { Level::Warn }, module_path!(), missing);
        }
    }

    /// Founds the store if exactly the expected nodes are there, all are new, all see the same, and this one has the lowest disk id. So two
    /// stores can only be founded if more nodes than expected start for the first time. Returns what is missing.
    fn try_to_found(&mut self, members: usize, cx: &mut Context<Store<M>>) -> Option<String> {
        let (blank, expected) = (self.blank(), cx.expected());
        let all_see_the_same = self.members.known.values().all(|hello| hello.blank == blank);
        if members == expected
            && blank.len() == expected
            && blank.first() == Some(&self.me)
            && all_see_the_same
        {
            let text = format!("founds a store of {expected} nodes");
            log_line(cx, Level::Info, module_path!(), text);
            match self.backup.take() {
                Some((backup, loaded)) => self.start_replica(blank, backup, Some(loaded), cx),
                None if M::NAME.is_empty() => self.start_replica(blank, Saved::default(), None, cx),
                // The log starts after an entry that never existed, so all other nodes get the founder's initial
                // state in a snapshot, instead of each using the `Default` of its own binary.
                None => self.start_replica(blank, Saved::starting_after(1), None, cx),
            }
            return None;
        }
        let new = blank.len();
        Some(format!(
            "the first start of a store waits for exactly {expected} nodes, all with new disks: {members} are there, {new} of them with a new disk"
        ))
    }
}
