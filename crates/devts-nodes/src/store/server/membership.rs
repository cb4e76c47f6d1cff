//! Membership: peers introduce their disks, bootstrap a new store, and join an existing one.

use super::Server;
use super::context::{Cx, Outgoing};
use crate::store::machine::replay::Loaded;
use crate::store::raft::members::short;
use crate::store::raft::message::Hello;
use crate::store::raft::replica::Replica;
use crate::store::raft::voters::Votes;
use crate::store::storage::record::{DiskId, Saved};
use devts::toolkit::log_line;
use devts::{Member, NodeId, PeerEvent};
use log::Level;
use std::collections::BTreeSet;

impl Server {
    pub(crate) fn on_peer(&mut self, event: PeerEvent, cx: &Cx) {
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

    fn introduce(&self, wants_answer: bool) -> Hello {
        let founders = self.replica.as_ref().filter(|_| self.is_founded).map(Replica::founders);
        let blank = if self.replica.is_some() { BTreeSet::new() } else { self.members.blank(self.me) };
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
    pub(super) fn goes_on(&self) -> bool {
        !self.members.is_behind() && self.sees_majority()
    }

    /// Whether enough members are there to decide anything. Those of another store do not count.
    pub(crate) fn sees_majority(&self) -> bool {
        let Some(replica) = &self.replica else { return false };
        replica.is_majority(|disk| disk == self.me || self.members.may_vote(disk, replica.founders()))
    }

    /// Another member introduces itself. A new disk joins the store of the other.
    pub(crate) fn on_hello(&mut self, hello: Hello, cx: &mut Cx) {
        if self.journal.get().is_none() {
            return;
        }
        if hello.disk == self.me {
            cx.send(cx.from(), Outgoing::Hello(self.introduce(false)));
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
        let wants_answer = hello.wants_answer;
        self.members.record(cx.from(), cx.view().member(cx.from()), hello);
        if wants_answer {
            cx.send(cx.from(), Outgoing::Hello(self.introduce(false)));
        }
        if self.can_begin() {
            self.timer.set(cx.now());
        }
    }

    /// Starts the first replica of this disk. `loaded` is the machine in `saved`, if that is already decoded.
    fn start_replica(
        &mut self,
        founders: BTreeSet<DiskId>,
        mut saved: Saved,
        loaded: Option<Loaded>,
        cx: &mut Cx,
    ) {
        match loaded.map_or_else(|| Loaded::of(self.machine_type, &mut saved.map.machine), Ok) {
            Ok(loaded) => self.begin(Replica::begin(self.me, founders, saved), loaded, cx),
            Err(why) => self.halt(why, cx),
        }
        // The founder calls the first election itself, as soon as a majority has joined.
        self.restart_timer(cx);
    }

    /// Tells the others that this disk belongs to a store now.
    pub(crate) fn announce(&self, cx: &mut Cx) {
        for node in self.members.nodes() {
            cx.send(node, Outgoing::Hello(self.introduce(false)));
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
    fn compare_stores(&mut self, cx: &Cx) {
        let Some(replica) = &self.replica else { return };
        if let Some(other) = self.members.compare_stores(replica.applied(), replica.founders()) {
            let text = format!(
                "node {} has the data of another store, whose log has more entries: this one refuses all calls. Decide which store you need, \
                 stop the nodes of the other one, and start them with empty directories",
                short(other)
            );
            log_line(cx, Level::Error, module_path!(), text);
        }
    }

    /// Introduces this node to new members, founds the store, and changes its voters.
    pub(super) fn review_membership(&mut self, cx: &mut Cx) {
        if !self.members.start_review(cx.now()) {
            return;
        }
        let is_peer = |member: &&Member| member.kind == self.machine_type.kind && member.id != cx.id();
        let others: Vec<NodeId> = cx.view().iter().filter(is_peer).map(|member| member.id).collect();
        self.members.retain_nodes(&others);
        let founders = self.replica.as_ref().map(Replica::founders).cloned().unwrap_or_default();
        for node in &others {
            // A member without a store has to hear of this one, or of the other members without one. Two stores compare how far they are.
            if !self.members.has_joined(*node, &founders) {
                cx.send(*node, Outgoing::Hello(self.introduce(true)));
            }
        }
        let missing = match &self.replica {
            None => self.try_to_found(others.len() + 1, cx),
            Some(replica) => {
                self.members.retain_disks(&replica.voters());
                self.missing_votes()
            }
        };
        self.members.report(missing, cx);
        self.compare_stores(cx);
        self.change_voters(cx);
    }

    /// Which votes are missing, if the store decides nothing without them.
    fn missing_votes(&self) -> Option<String> {
        let voters = self.replica.as_ref()?.voters();
        let is_missing = |disk: &&DiskId| **disk != self.me && self.members.node(**disk).is_none();
        let missing: Vec<String> = voters
            .voters
            .union(&voters.next)
            .filter(is_missing)
            .map(|disk| self.members.name(*disk))
            .collect();
        (!self.sees_majority()).then(|| {
            format!(
                "the store decides nothing, since more than half of its {} votes are needed, and these are missing: {}. Start these nodes again, \
                 with their directories",
                voters.voters.len(),
                missing.join(", ")
            )
        })
    }

    fn change_voters(&mut self, cx: &Cx) {
        let present = self.present();
        let shortage = self.shortage(cx.now()).filter(|shortage| shortage.is_settled);
        match self.replica.as_mut().filter(|replica| replica.is_leader()) {
            Some(replica) => self.votes.rebalance(replica, &self.members, &present, shortage, cx),
            None => self.votes = Votes::default(),
        }
    }

    /// Founds the store if exactly the expected nodes are there, all are new, all see the same, and this one has the lowest disk id. So two
    /// stores can only be founded if more nodes than expected start for the first time. Returns what is missing.
    fn try_to_found(&mut self, members: usize, cx: &mut Cx) -> Option<String> {
        let (blank, expected) = (self.members.blank(self.me), cx.expected());
        let all_see_the_same = self.members.all_report(&blank);
        if members == expected
            && blank.len() == expected
            && blank.first() == Some(&self.me)
            && all_see_the_same
        {
            let text = format!("founds a store of {expected} nodes");
            log_line(cx, Level::Info, module_path!(), text);
            match self.backup.take() {
                Some((backup, loaded)) => self.start_replica(blank, backup, Some(loaded), cx),
                None if self.machine_type.is_none() => self.start_replica(blank, Saved::default(), None, cx),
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
