//! Membership: peers exchange their disk ids, bootstrap a new store, and join an existing one.

use super::Server;
use super::context::{Cx, Outgoing};
use crate::machine::replay::DecodedMachine;
use crate::raft::members::short;
use crate::raft::message::Hello;
use crate::raft::replica::Replica;
use crate::raft::voters::Reconfiguration;
use crate::storage::record::{DiskId, DurableState};
use crate::support::logging::{log_line, with_store_name};
use devts::membership::PeerEvent;
use devts::{Member, NodeId};
use log::Level;
use std::collections::BTreeSet;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::membership";

/// With more blank nodes than expected, how long they must stay the same before a store is bootstrapped.
const STABLE: Duration = Duration::from_secs(2);

impl Server {
    pub(crate) fn on_peer(&mut self, event: PeerEvent, cx: &Cx) {
        match event {
            PeerEvent::Joined(member) => {
                self.members.forget(member.id);
                if member.kind == self.machine_type.kind {
                    self.machine.callers().on_newcomer(member.id);
                }
            }
            PeerEvent::Left(member) => {
                self.members.mark_left(member.id);
                self.on_member_gone(member.id, cx);
            }
            PeerEvent::Failed(member) => {
                if let Some(disk) = self.members.last_disk(member.id) {
                    self.upgrade.on_failure(disk, cx.now());
                }
                self.on_member_gone(member.id, cx);
            }
            _ => {}
        }
    }

    fn hello(&self, wants_response: bool, cx: &Cx) -> Hello {
        let founders = self.replica.as_ref().filter(|_| self.has_joined_store).map(Replica::founders);
        let blank = if self.replica.is_some() { BTreeSet::new() } else { self.members.blank(self.me) };
        Hello {
            disk: self.me,
            founders: founders.cloned().unwrap_or_default(),
            blank,
            serving_index: self.serving_index(cx),
            wants_response,
        }
    }

    /// Returns the applied index, if this node belongs to a store that can serve requests.
    ///
    /// Suspended votes do not count, or a node would give up the backup of a recovery to rejoin the lost
    /// store.
    fn serving_index(&self, cx: &Cx) -> Option<u64> {
        (self.has_quorum(cx) && !self.is_superseded()).then(|| self.applied())
    }

    /// Returns whether a quorum is present, and this store has not yielded to a second store in the cluster.
    pub(super) fn is_serving(&self) -> bool {
        !self.is_superseded() && self.sees_quorum()
    }

    /// Returns whether a quorum of the voters is present. Members of another store do not count.
    pub(crate) fn sees_quorum(&self) -> bool {
        let Some(replica) = &self.replica else { return false };
        replica.is_quorum(|disk| disk == self.me || self.members.may_vote(disk, replica.founders()))
    }

    /// Handles a peer's `Hello`. If this node's disk is blank, it joins the peer's store.
    pub(crate) fn on_hello(&mut self, hello: Hello, cx: &mut Cx) {
        if self.journal.get().is_none() {
            return;
        }
        if hello.disk == self.me {
            cx.send(cx.from(), Outgoing::Hello(self.hello(false, cx)));
            if hello.wants_response {
                // This may be a delayed message from the previous process with this directory. Only a
                // response proves that a second copy is running.
                return;
            }
            let text = format!(
                "node {} has a copy of this node's directory, and two nodes that share a vote can lose data. \
                 Start one of them with an empty directory",
                short(cx.from())
            );
            return cx.stop_with_error(with_store_name(cx, text));
        }
        // Join only a store that has a quorum. One without may never recover, and this disk would be bound to
        // it for good.
        if self.replica.is_none() && hello.serving_index.is_some() {
            self.start_replica(hello.founders.clone(), DurableState::default(), None, cx);
            if self.backup.take().is_some() {
                let text = "joining an existing store, and ignoring the file `backup`. To restore it, start all \
                            nodes with empty directories, and put the file into this node's directory";
                log_line(cx, Level::Warn, LOG_TARGET, text);
            }
        }
        if self.members.disk(cx.from()).is_none() {
            self.machine.callers().on_newcomer(cx.from());
        }
        let wants_response = hello.wants_response;
        self.members.record(cx.from(), cx.view().member(cx.from()), hello);
        if wants_response {
            cx.send(cx.from(), Outgoing::Hello(self.hello(false, cx)));
        }
        if self.should_start_first_election() {
            self.timer.set(cx.now());
        }
    }

    /// Starts the first replica of this disk. `loaded` is the machine in `saved`, if that is already decoded.
    fn start_replica(
        &mut self,
        founders: BTreeSet<DiskId>,
        mut saved: DurableState,
        loaded: Option<DecodedMachine>,
        cx: &mut Cx,
    ) {
        match loaded.map_or_else(|| DecodedMachine::of(self.machine_type, &mut saved.map.machine), Ok) {
            Ok(loaded) => self.install_replica(Replica::bootstrap(self.me, founders, saved), loaded, cx),
            Err(why) => self.halt(why, cx),
        }
        // The founder calls the first election itself, as soon as a majority has joined.
        self.restart_timer(cx);
    }

    /// Returns whether a member is another node of this kind.
    pub(super) fn is_peer(&self, member: &Member, cx: &Cx) -> bool {
        member.kind == self.machine_type.kind && member.id != cx.id()
    }

    /// Returns whether a node of this kind is in the view, but has not introduced its disk yet.
    pub(super) fn awaits_hello(&self, cx: &Cx) -> bool {
        cx.view().iter().any(|member| self.is_peer(member, cx) && self.members.disk(member.id).is_none())
    }

    /// Notifies the peers that this disk now belongs to a store.
    pub(crate) fn announce(&self, cx: &mut Cx) {
        for node in self.members.nodes() {
            cx.send(node, Outgoing::Hello(self.hello(false, cx)));
        }
    }

    /// Returns whether this node is the founder and a quorum has joined. It then campaigns immediately,
    /// because a contested first election could take seconds.
    fn should_start_first_election(&self) -> bool {
        let Some(replica) = &self.replica else { return false };
        let joined = self.members.of_store(replica.founders());
        let has_joined = |disk| disk == self.me || joined.contains(&disk);
        replica.term() == 0 && replica.founders().first() == Some(&self.me) && replica.is_quorum(has_joined)
    }

    /// Periodically sends `Hello` to new members, bootstraps the store, and adjusts its voters.
    pub(super) fn review_membership(&mut self, cx: &mut Cx) {
        if !self.members.start_review(cx.now()) {
            return;
        }
        let others: Vec<NodeId> =
            cx.view().iter().filter(|member| self.is_peer(member, cx)).map(|member| member.id).collect();
        self.members.retain_nodes(&others);
        self.track_successors(cx);
        let founders = self.replica.as_ref().map(Replica::founders).cloned().unwrap_or_default();
        for node in &others {
            // Keep sending until the peer has joined this store. A blank peer needs to learn about this store
            // or the other blank disks, and a peer of another store needs our applied index.
            if !self.members.has_joined(*node, &founders) {
                cx.send(*node, Outgoing::Hello(self.hello(true, cx)));
            }
        }
        let missing = match &self.replica {
            None => self.try_bootstrap(others.len() + 1, cx),
            Some(replica) => {
                self.members.retain_disks(&replica.voters());
                self.missing_votes()
            }
        };
        self.members.report(missing, cx);
        self.compare_stores(cx);
        self.change_voters(cx);
        if others.is_empty() {
            self.lead_if_only_voter();
        }
    }

    /// Returns a log message that names the missing voters, if there is no quorum without them.
    fn missing_votes(&self) -> Option<String> {
        let voters = self.replica.as_ref()?.voters();
        let is_missing = |disk: &&DiskId| **disk != self.me && self.members.node(**disk).is_none();
        let missing: Vec<String> = voters
            .voters
            .union(&voters.new_voters)
            .filter(is_missing)
            .map(|disk| self.members.name(*disk))
            .collect();
        (!self.sees_quorum()).then(|| {
            format!(
                "the store has no quorum: it needs more than half of its {} voters, and these are missing: {}. \
                 Restart these nodes with their existing directories. If those are lost, run `devts store recover`",
                voters.voters.len(),
                missing.join(", ")
            )
        })
    }

    fn change_voters(&mut self, cx: &Cx) {
        let present = self.present();
        let handover = self.handover(cx).filter(|handover| handover.is_settled);
        match self.replica.as_mut().filter(|replica| replica.is_leader()) {
            Some(replica) => self.reconfiguration.rebalance(replica, &self.members, &present, handover, cx),
            None => self.reconfiguration = Reconfiguration::default(),
        }
    }

    /// Bootstraps the store if this node is the founder. Otherwise returns a log message about what it is
    /// waiting for.
    ///
    /// At least the expected number of nodes must be present, all with blank disks, and all must report the
    /// same set of disks. The lowest disk ids become the voters, and the very lowest is the founder. A second
    /// store can arise only if that many blank nodes do not see the founder of the first. With a surplus, the
    /// service may be large enough for two such groups, so the founder gives further nodes time to appear.
    fn try_bootstrap(&mut self, members: usize, cx: &mut Cx) -> Option<String> {
        let blank = self.members.blank(self.me);
        let expected = cx.expected();
        let is_stable = cx.now() >= self.members.blank_since(&blank, cx.now()) + STABLE;
        if (members == expected || (members > expected && is_stable))
            && blank.len() == members
            && blank.first() == Some(&self.me)
            && self.members.all_report(&blank)
            && !self.is_bootstrap_forbidden(cx)
        {
            if !self.prepare_founding(cx) {
                return None;
            }
            let founders = blank.into_iter().take(expected).collect();
            let text = format!("bootstrapping a new store with {expected} nodes");
            log_line(cx, Level::Info, LOG_TARGET, text);
            match self.backup.take() {
                Some((backup, loaded)) => self.start_replica(founders, backup, Some(loaded), cx),
                None if self.machine_type.is_none() => {
                    self.start_replica(founders, DurableState::default(), None, cx)
                }
                // The log starts after an entry that never existed, so all other nodes get the founder's
                // initial state in a snapshot, instead of each using the `Default` of its own binary.
                None => self.start_replica(founders, DurableState::starting_after(1), None, cx),
            }
            return None;
        }
        Some(self.missing_store_reason(cx))
    }

    pub(crate) fn allow_bootstrap(&mut self) {
        self.is_bootstrap_allowed = true;
    }

    pub(super) fn may_bootstrap(&self, cx: &Cx) -> bool {
        cx.may_bootstrap() || self.is_bootstrap_allowed
    }

    /// Returns whether no node has a store, and this one has neither a backup nor permission to create one.
    fn is_bootstrap_forbidden(&self, cx: &Cx) -> bool {
        !self.may_bootstrap(cx)
            && self.replica.is_none()
            && self.backup.is_none()
            && !self.members.knows_store()
    }

    /// Describes what a node without the store's data is waiting for.
    pub(super) fn missing_store_reason(&self, cx: &Cx) -> String {
        if self.members.knows_store() && self.replacement.has_abandoned_store() {
            return "a restore has replaced the data of this node, but not yet of all others. If it was \
                    interrupted, repeat it with `--replace`, or restart this instance to keep the current data"
                .into();
        }
        if self.members.knows_store() {
            return "the existing store has no quorum, so this node cannot join it yet. If most of its disks are \
                    lost, run `devts store recover`".into();
        }
        if self.is_bootstrap_forbidden(cx) {
            return "no instance has the store's data, and an empty store is forbidden by DEVTS_BOOTSTRAP=never \
                    or DEVTS_START_ALONE. Start the instances that have the data, or restore a backup. If \
                    this release adds the store, as a first `Streams::start` does, or if it should start empty, \
                    deploy once without the variable"
                .into();
        }
        let found = self.members.blank(self.me).len();
        if found >= cx.expected() {
            return format!("the first start of a store waits until its {found} nodes all see each other");
        }
        format!(
            "the first start of a store waits for {} nodes with empty directories, and has found {found}",
            cx.expected()
        )
    }
}
