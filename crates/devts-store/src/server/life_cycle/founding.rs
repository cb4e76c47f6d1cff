//! How a node with a blank disk founds a store or joins one. [`rules::founding`](crate::rules::founding)
//! decides which node is the founder, and [`rules::initial_state`](crate::rules::initial_state) whether it
//! has the right data.

use super::known::Known;
use super::phase::{Backup, Blank, Fault, Phase};
use crate::raft::placement::{Claim, InitialFiles, Placement};
use crate::rules::disk_id::InitialData;
use crate::rules::founding::{Census, new_store_yields_to};
use crate::rules::initial_state::{Obstacle, Offers};
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::record::{DiskId, DurableState};
use crate::support::logging::log_line;
use devts::__private::founding::{self, Holding};
use devts::__private::{Setting, format_file_size};
use devts::Event;
use log::Level;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const AWAITS_IMPORT: &str = "the databases to import differ, and one of their instances is missing. Start it, or \
    restart all instances to found the store without it";
const AWAITS_DATA: &str = "the instance that has a backup or a database to import is missing. Start it, or \
    restart all instances to found the store without its data";

/// Makes the files of a blank disk the initial state of its store, or revokes that. The reply is whether they
/// are chosen now.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("raft-store.choose-import", reply = bool)]
pub struct ChooseImport {
    /// `false` for all nodes but one.
    pub is_chosen: bool,
}

/// What a blank disk has seen of the data that the blank nodes bring. A node that is missing later may have
/// the right data, and be restarting or cut off.
#[derive(Debug, Default)]
pub(in crate::server) struct SeenOffers {
    best: InitialData,
    /// The most nodes among which the databases to import have differed, or 0.
    with_differing_imports: usize,
}

/// Whether the state machine is ready to be the initial state of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Founding {
    Unprepared,
    Preparing,
    Prepared,
}

impl Common {
    /// Returns why this node's files should be the initial state of the store.
    pub(super) fn claim(&self, cx: &Cx) -> Option<Claim> {
        match self.host.initial_files()? {
            _ if self.is_import_chosen => Some(Claim::Operator),
            InitialFiles { is_import: false, .. } => None,
            _ => Some(if founding::is_requested(cx) { Claim::Program } else { Claim::Declared }),
        }
    }

    /// Returns the placement of this node while its disk is blank.
    pub(in crate::server) fn offer(&self, cx: &Cx) -> Placement {
        let offer = Placement::of_member(cx).offering(cx.may_bootstrap(), self.host.initial_files());
        offer.claiming(self.claim(cx))
    }
}

impl Known {
    fn offers(&self, common: &Common, cx: &Cx) -> Offers {
        let offer =
            |disk| (disk, if disk == self.me { common.offer(cx) } else { self.members.placement(disk) });
        Offers(self.members.blank(self.me).into_iter().map(offer).collect())
    }

    fn describe(&self, obstacle: Obstacle, offers: &Offers, cx: &Cx) -> String {
        match obstacle {
            Obstacle::Forbidden => founding::obstacle(cx)
                .unwrap_or_else(|| "the first start of a store waits for a voter that may create it".into()),
            Obstacle::DataOnNonVoter(disk) => format!(
                "{} has a backup or a database to import, but it is a non-voter and cannot found the store. Move \
                 the data to an instance without {}, and restart both",
                self.name(disk),
                Setting::NoVote.name_on(cx)
            ),
            Obstacle::ImportsDiffer => {
                let describe = |(disk, offer): (&DiskId, &Placement)| {
                    let InitialFiles { size, digest, .. } = offer.files();
                    format!(
                        "{} has {} with the digest {digest:016x}",
                        self.name(*disk),
                        format_file_size(size)
                    )
                };
                format!(
                    "cannot found the store, because the databases to import differ: {}. To choose one, run \
                     `{}` with the address of its instance",
                    Vec::from_iter(offers.candidates().map(describe)).join(", "),
                    founding::import_command(cx)
                )
            }
        }
    }
}

impl Blank {
    fn census(&mut self, nodes: usize, cx: &Cx) -> Census {
        let members = &mut self.known.members;
        let blank = members.blank(self.known.me);
        let now = cx.now();
        Census {
            me: self.known.me,
            expected: cx.expected(),
            nodes,
            unchanged_for: now - members.blank_since(&blank, now),
            non_voters: blank.iter().copied().filter(|disk| members.never_votes(*disk)).collect(),
            is_agreed: members.all_report(&blank),
            blank,
        }
    }

    /// Remembers the present offers. Logs once that the imports differ.
    fn note_offers(&mut self, offers: &Offers, cx: &Cx) {
        let seen = &mut self.seen;
        seen.best = seen.best.max(InitialData::of(offers.0.keys()));
        if matches!(offers.obstacle(), Some(Obstacle::ImportsDiffer)) && !self.known.members.knows_store() {
            if seen.with_differing_imports == 0 {
                let text = self.known.describe(Obstacle::ImportsDiffer, offers, cx);
                log_line(cx, Level::Error, text);
            }
            seen.with_differing_imports = seen.with_differing_imports.max(offers.0.len());
        }
    }

    fn doubt_about_data(&self, offers: &Offers, cx: &Cx) -> Option<String> {
        match offers.obstacle() {
            _ if self.known.members.knows_store() => None,
            Some(Obstacle::ImportsDiffer) => Some(self.known.describe(Obstacle::ImportsDiffer, offers, cx)),
            _ if offers.0.len() < self.seen.with_differing_imports => Some(AWAITS_IMPORT.into()),
            _ => (InitialData::of(offers.0.keys()) < self.seen.best).then(|| AWAITS_DATA.into()),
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

impl Member {
    pub(in crate::server) fn has_had_leader(&self) -> bool {
        self.replica.last().term > 0
    }

    /// Returns whether this node should give up its store for that of `others`, and can do so now.
    pub(in crate::server) fn should_yield_to(&self, others: &BTreeSet<DiskId>) -> bool {
        let founders = self.replica.founders();
        !self.has_had_leader()
            && !self.persistence.has_pending_write()
            && founders != others
            && new_store_yields_to(founders, others, &self.known.members.of_store(others))
    }
}

impl Server {
    /// Bootstraps the store if this node is the founder. Otherwise returns a log message about what it is
    /// waiting for. `nodes` is the number of nodes of this kind in the view.
    pub(in crate::server) fn try_bootstrap(&mut self, nodes: usize, cx: &mut Cx) -> Option<String> {
        let Phase::Blank(blank) = &mut self.phase else { return None };
        let offers = blank.known.offers(&self.common, cx);
        blank.note_offers(&offers, cx);
        if let Some(doubt) = blank.doubt_about_data(&offers, cx) {
            return Some(doubt);
        }
        let may_found = offers.obstacle().is_none() && !self.common.replacement.is_pending();
        let Some(founders) = blank.census(nodes, cx).founders().filter(|_| may_found) else {
            return self.existing_store_reason(cx).or_else(|| Some(self.first_start_reason(&offers, cx)));
        };
        let others = blank.backup.iter().map(|backup| &backup.other_kinds);
        let missing = others.flat_map(|kinds| kinds.saved.iter().chain(&kinds.omitted)).cloned().collect();
        if !founding::ensure_cluster(cx, missing) {
            return Some("the first start of a store waits for the cluster to get its id".into());
        }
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
        log_line(cx, Level::Info, text);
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
    pub(in crate::server) fn join_store(&mut self, founders: BTreeSet<DiskId>, cx: &mut Cx) {
        // After a restore, every node has the backup, and only the founder uses it. That needs no warning,
        // because the uploader checks the outcome.
        if !self.phase.is_blank_without_backup() && !self.common.replacement.has_received() {
            let text = "joining an existing store, and ignoring the file `backup`. To restore it, start all \
                        nodes with empty directories, and put the file into this node's directory";
            log_line(cx, Level::Warn, text);
        }
        self.become_member(founders, DurableState::default(), None, cx);
    }

    /// Makes a member whose store has never had a leader a member of another store.
    pub(in crate::server) fn yield_to_store(&mut self, founders: BTreeSet<DiskId>, cx: &mut Cx) {
        let text = "the other nodes have founded a store while this node was cut off, so it joins theirs. Its own \
                    has never had a leader";
        log_line(cx, Level::Warn, text);
        self.become_blank(cx);
        self.become_member(founders, DurableState::default(), None, cx);
    }

    pub(crate) fn choose_import(&mut self, ChooseImport { is_chosen }: ChooseImport, cx: &mut Cx) -> bool {
        let has_files = self.common.host.initial_files().is_some_and(|files| files.size > 0);
        if has_files && self.is_unprepared() && self.common.is_import_chosen != is_chosen {
            self.common.is_import_chosen = is_chosen;
            self.reopen_blank_disk(cx);
        }
        self.common.is_import_chosen && self.phase.member().is_none()
    }

    pub(crate) fn allow_bootstrap(&mut self, cx: &mut Cx) {
        let claim = self.common.claim(cx);
        founding::request(cx);
        if self.is_unprepared() && self.common.claim(cx) != claim {
            self.reopen_blank_disk(cx);
        }
    }

    fn is_unprepared(&self) -> bool {
        matches!(&self.phase, Phase::Blank(blank) if blank.founding == Founding::Unprepared)
    }

    /// Lets the cluster record the store once it has had a leader. Until then its first start can still be
    /// given up and repeated, which needs the permission.
    pub(in crate::server) fn report_holding(&self, cx: &Cx) {
        match &self.phase {
            Phase::Closed(_) => {}
            Phase::Member(member) if member.has_had_leader() => founding::set_holding(cx, Holding::Data),
            Phase::Blank(_) | Phase::Member(_) => founding::set_holding(cx, Holding::Blank),
        }
    }

    /// Describes why the first start has stopped, if a store might start with the wrong data.
    ///
    /// The node keeps running. If it exited, the remaining nodes might agree, or found an empty store.
    pub(in crate::server) fn doubt_about_data(&self, cx: &Cx) -> Option<String> {
        let Phase::Blank(blank) = &self.phase else { return None };
        blank.doubt_about_data(&blank.known.offers(&self.common, cx), cx)
    }

    /// Describes what a node without the store's data is waiting for.
    pub(in crate::server) fn missing_store_reason(&self, cx: &Cx) -> String {
        self.existing_store_reason(cx)
            .unwrap_or_else(|| self.first_start_reason(&self.phase.known().offers(&self.common, cx), cx))
    }

    /// Returns whether this node or a peer has a backup to found the store from.
    fn knows_backup(&self) -> bool {
        !self.phase.is_blank_without_backup() || self.phase.known().members.knows_backup()
    }

    /// Describes the wait for a store that exists, or whose restore was interrupted.
    fn existing_store_reason(&self, cx: &Cx) -> Option<String> {
        if let Some(advice) = self.interrupted_restore(cx) {
            return Some(advice.into());
        }
        let reason = if self.phase.member().is_some() {
            "this node has joined the store, and waits for a snapshot or for entries from its leader, but \
             cannot reach a quorum. If most of the store's disks are lost, run `devts store recover`"
        } else if !self.phase.known().members.knows_store() {
            return None;
        } else if self.knows_backup() {
            "the store is being restored, and not all of its nodes have been replaced yet"
        } else {
            "the existing store has no quorum, so this node cannot join it yet. If this instance had data, \
             restart it with its volume. Only if most disks are lost for good, run `devts store recover` with the \
             address of an instance"
        };
        Some(reason.into())
    }

    /// Describes why no store has been founded yet.
    fn first_start_reason(&self, offers: &Offers, cx: &Cx) -> String {
        let known = self.phase.known();
        let blank = known.members.blank(known.me);
        let found = blank.iter().filter(|disk| !known.members.never_votes(**disk)).count();
        if let Some(obstacle) = offers.obstacle() {
            return known.describe(obstacle, offers, cx);
        }
        if self.knows_backup() {
            return match cx.expected().saturating_sub(found) {
                0 => "the store is being restored, and waits for the node that installs the backup".into(),
                missing => format!("the store is being restored, and waits for {missing} more of its nodes"),
            };
        }
        if found >= cx.expected() {
            return format!(
                "the first start of a store waits until its {} nodes all see each other",
                blank.len()
            );
        }
        let note = if found < blank.len() {
            format!(". Non-voters ({}) do not count", Setting::NoVote.name_on(cx))
        } else {
            String::new()
        };
        format!(
            "the first start of a store waits for {} nodes with empty directories, and has found {found}{note}",
            cx.expected()
        )
    }
}
