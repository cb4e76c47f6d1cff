//! How a node with a blank disk founds a store or joins one. [`rules::founding`](crate::rules::founding)
//! decides which node is the founder.

use super::Server;
use super::common::Common;
use super::context::Cx;
use super::known::Known;
use super::phase::{Backup, Blank, Fault, Phase};
use crate::rules::founding::Census;
use crate::storage::backup::MAX_DISK_ID;
use crate::storage::record::{DiskId, DurableState};
use crate::support::logging::log_line;
use log::Level;
use std::collections::BTreeSet;

const LOG_TARGET: &str = "devts_nodes::store::server::membership";

/// Whether the state machine is ready to be the initial state of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Founding {
    Unprepared,
    Preparing,
    Prepared,
}

impl Known {
    /// Returns a blank non-voter whose backup or database would be lost if this node founded the store.
    fn non_voter_with_data(&self, common: &Common) -> Option<DiskId> {
        let has_more = |disk: DiskId| {
            disk <= MAX_DISK_ID || self.members.initial_size(disk) > common.host.initial_size()
        };
        let mut blank = self.members.blank(self.me).into_iter();
        let has_backup = self.me <= MAX_DISK_ID;
        blank.find(|disk| !has_backup && self.members.never_votes(*disk) && has_more(*disk))
    }
}

impl Blank {
    fn census(&mut self, nodes: usize, common: &Common, cx: &Cx) -> Census {
        let is_data_on_non_voter = self.known.non_voter_with_data(common).is_some();
        let members = &mut self.known.members;
        let blank = members.blank(self.known.me);
        let now = cx.now();
        Census {
            me: self.known.me,
            expected: cx.expected(),
            nodes,
            unchanged_for: now - members.blank_since(&blank, now),
            non_voters: blank.iter().copied().filter(|disk| members.never_votes(*disk)).collect(),
            is_data_on_non_voter,
            is_agreed: members.all_report(&blank),
            blank,
        }
    }

    /// Starts to prepare the state machine, unless that has been done.
    fn prepare_founding(&mut self, common: &mut Common, cx: &mut Cx) -> Result<Founding, Fault> {
        if self.founding == Founding::Unprepared {
            let image = self.backup.as_mut().and_then(|backup| backup.image.take());
            let finish = self.epoch.guard(|server, cx, prepared| match (prepared, &mut server.phase) {
                (Ok(()), Phase::Blank(blank)) => blank.founding = Founding::Prepared,
                (Ok(()), _) => unreachable!("the epoch is that of a blank disk"),
                (Err(fault), _) => server.on_fault(fault, cx),
            });
            self.founding =
                common.host.prepare_founding(self.known.me, image, &common.directory, cx, finish)?;
        }
        Ok(self.founding)
    }
}

impl Server {
    /// Bootstraps the store if this node is the founder. Otherwise returns a log message about what it is
    /// waiting for. `nodes` is the number of nodes of this kind in the view.
    pub(super) fn try_bootstrap(&mut self, nodes: usize, cx: &mut Cx) -> Option<String> {
        let is_forbidden = self.is_bootstrap_forbidden(cx);
        let Phase::Blank(blank) = &mut self.phase else { return None };
        let Some(founders) = blank.census(nodes, &self.common, cx).founders().filter(|_| !is_forbidden)
        else {
            return Some(self.missing_store_reason(cx));
        };
        match blank.prepare_founding(&mut self.common, cx) {
            Ok(Founding::Prepared) => {
                let backup = blank.backup.take();
                self.found_store(founders, backup, cx);
            }
            Ok(Founding::Unprepared | Founding::Preparing) => {}
            Err(fault) => self.on_fault(fault, cx),
        }
        None
    }

    fn found_store(&mut self, founders: BTreeSet<DiskId>, backup: Option<Backup>, cx: &mut Cx) {
        let text = format!("bootstrapping a new store with {} nodes", founders.len());
        log_line(cx, Level::Info, LOG_TARGET, text);
        let (saved, loaded) = match backup {
            Some(Backup { saved, loaded, .. }) => (saved, Some(loaded)),
            None if self.common.machine_type.is_none() => (DurableState::default(), None),
            // The log starts after an entry that never existed, so all other nodes get the founder's initial
            // state in a snapshot, instead of each using the `Default` of its own binary.
            None => (DurableState::starting_after(1), None),
        };
        self.become_member(founders, saved, loaded, cx);
    }

    /// Makes a blank disk a member of an existing store.
    pub(super) fn join_store(&mut self, founders: BTreeSet<DiskId>, cx: &mut Cx) {
        // After a restore, every node has the backup, and only the founder uses it. That needs no warning,
        // because the uploader checks the outcome.
        if !self.phase.is_blank_without_backup() && !self.common.replacement.has_received() {
            let text = "joining an existing store, and ignoring the file `backup`. To restore it, start all \
                        nodes with empty directories, and put the file into this node's directory";
            log_line(cx, Level::Warn, LOG_TARGET, text);
        }
        self.become_member(founders, DurableState::default(), None, cx);
    }

    pub(crate) fn allow_bootstrap(&mut self) {
        self.common.is_bootstrap_allowed = true;
    }

    pub(super) fn may_bootstrap(&self, cx: &Cx) -> bool {
        cx.may_bootstrap() || self.common.is_bootstrap_allowed
    }

    /// Returns whether no node has a store, and this one has neither a backup nor permission to create one.
    fn is_bootstrap_forbidden(&self, cx: &Cx) -> bool {
        !self.may_bootstrap(cx)
            && self.phase.is_blank_without_backup()
            && !self.phase.known().members.knows_store()
    }

    /// Describes what a node without the store's data is waiting for.
    pub(super) fn missing_store_reason(&self, cx: &Cx) -> String {
        let known = self.phase.known();
        if let Some(advice) = self.interrupted_restore(cx) {
            return advice.into();
        }
        if self.phase.member().is_some() {
            return "this node has joined the store, and waits for a snapshot or for entries from its leader, but \
                    cannot reach a quorum. If most of the store's disks are lost, run `devts store recover`"
                .into();
        }
        let has_backup = !self.phase.is_blank_without_backup() || known.members.knows_backup();
        if known.members.knows_store() && has_backup {
            return "the store is being restored, and not all of its nodes have been replaced yet".into();
        }
        if known.members.knows_store() {
            return "the existing store has no quorum, so this node cannot join it yet. If most of its disks are \
                    lost, run `devts store recover`".into();
        }
        let blank = known.members.blank(known.me);
        let found = blank.iter().filter(|disk| !known.members.never_votes(**disk)).count();
        let is_founder = blank.iter().find(|disk| !known.members.never_votes(**disk)) == Some(&known.me);
        if let Some(disk) = known.non_voter_with_data(&self.common).filter(|_| is_founder) {
            return format!(
                "{} has a backup or a database to import, but it is a non-voter and cannot found the store. Move \
                 the data to an instance without DEVTS_VOTE=never, and restart both",
                known.members.name(disk)
            );
        }
        if has_backup {
            return match cx.expected().saturating_sub(found) {
                0 => "the store is being restored, and waits for the node that installs the backup".into(),
                missing => format!("the store is being restored, and waits for {missing} more of its nodes"),
            };
        }
        if self.is_bootstrap_forbidden(cx) {
            return "no instance has the store's data, and an empty store is forbidden by DEVTS_BOOTSTRAP=never \
                    or DEVTS_START_ALONE. Start the instances that have the data, or restore a backup. If \
                    this release adds the store, as a first `Streams::start` does, or if it should start empty, \
                    deploy once without the variable"
                .into();
        }
        if found >= cx.expected() {
            return format!(
                "the first start of a store waits until its {} nodes all see each other",
                blank.len()
            );
        }
        let note = if found < blank.len() { ". Non-voters (DEVTS_VOTE=never) do not count" } else { "" };
        format!(
            "the first start of a store waits for {} nodes with empty directories, and has found {found}{note}",
            cx.expected()
        )
    }
}
