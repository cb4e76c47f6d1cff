//! Every change of a server's [`Phase`].
//!
//! | From | To | When |
//! |---|---|---|
//! | `Closed` | `Blank` or `Member` | The journal has been opened: [`Server::on_opened`] |
//! | `Blank` | `Member` | The node founds a store or joins one: [`Server::become_member`] |
//! | `Member` | `Blank` | The node gives up a store that has never had a leader: [`Server::become_blank`] |
//! | `Member` | `Closed` | The disk has failed: [`Server::on_fault`] |
//! | `Closed` | `Closed` | Opening has failed, and is retried: [`Server::reopen_after`] |
//! | `Blank` or `Member` | `Closed` | A restore replaces the data: [`Server::restore`] |
//! | `Blank` | `Closed` | An operator has chosen its files: [`Server::reopen_blank_disk`] |
//! | any | `Closed`, for good | The node stops with an error: [`Server::on_fault`] |
//! | any | `Closed`, for good | A command has failed again, beside another store: [`Server::stay_down`] |

mod clones;
pub(super) mod diverged;
pub(super) mod down;
pub(super) mod epoch;
pub(crate) mod founding;
pub(super) mod known;
pub(super) mod loading;
pub(super) mod marks;
pub(super) mod notes;
mod open;
pub(super) mod phase;
pub(crate) mod restore;
pub(crate) mod second_store;
pub(crate) mod shutdown;

use super::Server;
use super::common::Common;
use super::context::Cx;
use super::member::{Member, Origin};
use super::reads::restart::Restart;
use crate::machine::callers::pacing::Pacing;
use crate::machine::replay::DecodedMachine;
use crate::raft::placement::Placement;
use crate::raft::replica::Replica;
use crate::server::leadership::leader_feed::LeaderFeed;
use crate::storage::discard::discard;
use crate::storage::incoming::IncomingBackup;
use crate::storage::progress::Remembered;
use crate::storage::record::{DiskId, DurableState};
use crate::support::logging::{log_line, warn_throttled, with_store_name};
use crate::support::sync::lock;
use devts::__private::founding::{is_data_foreign, record_file};
use devts::__private::{Setting, name_turn, wait_for_unlisted_peers};
use devts::Error;
use devts::handlers::Reply;
use devts::toolkit::unblock_disk;
use futures_util::future::{BoxFuture, join};
use known::Known;
use loading::{LOADING, watch_loading};
use log::Level;
use marks::Mark;
use notes::Notes;
use open::{Contents, Opened, explain, foreign_data, open_when_unlocked};
use phase::{Blank, Closure, Fault, Phase};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The delay before the journal is reopened after an error.
const REOPEN_DELAY: Duration = Duration::from_secs(1);
/// How long a diverged node waits for its disk before it stops.
const MARK_TIMEOUT: Duration = Duration::from_secs(5);

impl Server {
    /// Opens the disk, and resumes from its contents.
    pub(crate) fn start<'a>(&'a mut self, cx: &'a mut Cx) -> BoxFuture<'a, devts::Result> {
        Box::pin(async move {
            if cx.expected() == 0 {
                let setting = Setting::Expect.name_on(cx);
                let text =
                    format!("a `Store` needs to know its number of voters: set {setting}, usually to 3");
                return Err(Error::msg(with_store_name(cx, text)));
            }
            self.common.leader_feed = LeaderFeed::of(cx);
            self.common.machine.announcer.attach(cx);
            name_turn(cx, LOADING);
            // The id of a new disk depends on the machine's files, so they are opened first.
            let Common { host, directory, machine, .. } = &mut self.common;
            machine.triage.skips.request(cx.skipped_commands());
            let activity = machine.scratch.activity.clone();
            host.open(directory, &activity, cx).await?;
            let opened = open_when_unlocked(&self.common, cx);
            let opened = watch_loading(cx, &self.common.directory, &activity, opened).await?;
            let opened = opened.map_err(|error| explain(error, &self.common.directory))?;
            if opened.has_had_leader() && is_data_foreign(cx) {
                return Err(Error::msg(with_store_name(cx, foreign_data(&self.common.directory))));
            }
            if let Err(why) = self.on_opened(opened, cx) {
                return self.stay_down(why, cx).map_err(|why| Error::msg(with_store_name(cx, why)));
            }
            name_turn(cx, "contacting the store's peers");
            self.check_for_original(cx).await?;
            self.check_for_unused_backups(cx).await?;
            if self.phase.member().is_none() {
                wait_for_unlisted_peers(cx).await; // they may have the store of a lost disk
            }
            if cx.expected() == 1 {
                // A single node has no peers to wait for, so it can bootstrap and lead before the first tick.
                self.review_membership(cx);
                self.advance(cx);
            }
            self.publish_readiness(cx);
            Ok(())
        })
    }

    /// Resumes from the contents of a journal that has just been opened.
    fn on_opened(&mut self, opened: Opened, cx: &mut Cx) -> Result<(), String> {
        opened.log_contents(&self.common.directory, cx);
        let Opened { mut journal, contents, remembered, notes, found_backup, .. } = opened;
        self.common.note_writer.on_opened(notes.as_ref());
        let contents = contents?;
        let mut known = self.leave_phase(cx);
        let end_of_log = match &contents {
            Contents::Replica { replica, .. } => replica.last().index,
            Contents::Nothing | Contents::Backup { .. } => 0,
        };
        let is_rolled_back = end_of_log < std::mem::take(&mut self.common.index_before_failure);
        if known.me != journal.identity().disk {
            known = self.start_over(journal.identity().disk, notes, cx);
        } else if is_rolled_back {
            // If the disks of the peers are old copies too, other commands will get the missing indexes.
            self.common.forget_history();
        }
        known.rollback.on_reopened(matches!(contents, Contents::Replica { .. }));
        self.common.replacement.found = found_backup;
        journal.keep_record(record_file(cx));
        let journal = Arc::new(Mutex::new(journal));
        let backup = match contents {
            Contents::Nothing => None,
            Contents::Backup { backup, .. } => Some(*backup),
            Contents::Replica { replica, loaded, retained } => {
                let mut member = Member::new(known, journal, *replica, Origin::Disk(retained), remembered);
                member.check_end_of_log(cx);
                member.restart = Restart::new(&member.replica, cx.now());
                self.enter_member_phase(member, *loaded, cx);
                self.report_holding(cx);
                return Ok(());
            }
        };
        self.phase = Phase::Blank(Box::new(Blank::new(known, journal, remembered, backup)));
        self.report_holding(cx);
        Ok(())
    }

    /// Forgets what belongs to the previous disk id. The indexes of a new disk may be those of another store.
    fn start_over(&mut self, me: DiskId, notes: Option<Notes>, cx: &Cx) -> Known {
        let common = &mut self.common;
        common.forget_history();
        let mut known = Known::new(me, common.machine_type, notes.as_ref());
        known.members.set_placement(me, Placement::of_member(cx));
        known.log_rival(cx);
        common.note_writer.start_over(&known, notes);
        known
    }

    /// Gives a blank disk its first replica. `loaded` is the machine in `saved`, if that is already decoded.
    fn become_member(
        &mut self,
        founders: BTreeSet<DiskId>,
        mut saved: DurableState,
        loaded: Option<DecodedMachine>,
        cx: &mut Cx,
    ) {
        let Phase::Blank(blank) = &mut self.phase else { unreachable!("only a blank disk joins a store") };
        let journal = blank.journal.clone();
        let remembered = std::mem::take(&mut blank.remembered);
        match loaded.map_or_else(|| DecodedMachine::of(self.common.machine_type, &mut saved.map.machine), Ok)
        {
            Ok(loaded) => {
                let known = self.leave_phase(cx);
                let replica = Replica::bootstrap(known.me, founders, saved);
                let member = Member::new(known, journal, replica, Origin::Bootstrap, remembered);
                self.enter_member_phase(member, loaded, cx);
            }
            Err(why) => self.on_fault(Fault::Halt(why), cx),
        }
    }

    /// Drops the replica of a member, which must join another store in the same turn. The first record of
    /// that store supersedes the journal.
    ///
    /// The disk keeps its id, as if it had crashed before it persisted its first store.
    fn become_blank(&mut self, cx: &Cx) {
        let journal = self.phase.journal().expect("a member's disk is open").clone();
        let mut known = self.leave_phase(cx);
        known.rival = None;
        self.common.forget_history();
        let remembered = Remembered::nothing(known.me);
        self.phase = Phase::Blank(Box::new(Blank::new(known, journal, remembered, None)));
    }

    fn enter_member_phase(&mut self, mut member: Member, loaded: DecodedMachine, cx: &mut Cx) {
        member.replace_state(loaded, &mut self.common, cx);
        self.common.watchers.resume(member.replica.map(), member.replica.applied());
        member.restart_timer(&self.common, cx);
        self.phase = Phase::Member(Box::new(member));
    }

    /// Runs `step` if this node is a member, and acts on its fault. Then serves the reads that it has
    /// unblocked.
    pub(super) fn as_member(
        &mut self,
        cx: &mut Cx,
        step: impl FnOnce(&mut Member, &mut Common, &mut Cx) -> Result<(), Fault>,
    ) {
        if let Phase::Member(member) = &mut self.phase
            && let Err(fault) = step(member, &mut self.common, cx)
        {
            self.on_fault(fault, cx);
        }
        self.serve_reads(cx);
    }

    /// Closes the journal, so that nothing more is persisted or served, and then reopens it or stops.
    pub(super) fn on_fault(&mut self, fault: Fault, cx: &mut Cx) {
        match fault {
            Fault::Disk(error) => {
                let text = format!("the store's disk failed, reopening it: {error}");
                log_line(cx, Level::Error, text);
                if let Some(member) = self.phase.member() {
                    self.common.index_before_failure = member.peers.durable().index;
                }
                self.close(Closure::Failed, cx);
                self.reopen_after(REOPEN_DELAY, cx);
            }
            Fault::Halt(why) => {
                let Err(why) = self.stay_down(why, cx) else { return };
                // In this order, so that a caller that gets `Stopped` finds the node failed.
                cx.stop_with_error(with_store_name(cx, why));
                self.close(Closure::Halted, cx);
            }
            Fault::Diverged(why) => {
                self.close(Closure::Halted, cx);
                self.stop_for_good(why, cx);
            }
        }
    }

    /// Marks the directory as diverged, notifies the peers, and then stops.
    fn stop_for_good(&self, why: String, cx: &Cx) {
        let node = cx.handle();
        let disk = self.common.directory.disk.clone();
        let text = why.clone();
        let mark = unblock_disk(cx, move || Mark::Diverged.set(&*disk, &text));
        let notify = diverged::notify_peers(self.phase.known(), cx);
        let marked = async move { join(node.with_timeout(MARK_TIMEOUT, mark), notify).await.0 };
        cx.then(marked, move |_, cx, marked| {
            let warning = match marked {
                Ok(Ok(())) => "",
                _ => ". Do not restart the node before, because it could not record this on its disk",
            };
            cx.stop_with_error(with_store_name(cx, why + warning));
        });
    }

    /// Replaces the data of an open disk with an uploaded backup, and responds once that is durable. In a
    /// recovery, `lost` has the founders of the store that the backup is from.
    ///
    /// The journal is set aside, so the directory reopens as a blank disk with a new id, and the node
    /// [starts over](Server::start_over). The backup is durable first, so after a crash at any point the disk
    /// has either its replica or the backup.
    ///
    /// The node loses its phase, all that is [`Known`], its leases and its pending commands. It keeps the
    /// rest of [`Common`], so watchers and schedules continue in the restored store. The state machine is
    /// replaced only when the node founds or joins that store.
    pub(super) fn restore(
        &mut self,
        file: IncomingBackup,
        lost: Option<BTreeSet<DiskId>>,
        reply: Reply<()>,
        cx: &mut Cx,
    ) {
        let journal = self.phase.journal().expect("only an open disk is restored").clone();
        let earlier_backup = match &mut self.phase {
            Phase::Blank(blank) => blank.backup.take(),
            Phase::Closed(_) | Phase::Member(_) => None,
        };
        self.close(Closure::Restoring, cx);
        // Leases and commands in progress refer to the old Raft log, and mean nothing in the new one.
        let held = self.common.ownerships.iter().filter(|ownership| !ownership.has_ended());
        held.for_each(|ownership| ownership.give_up());
        self.expire_calls(cx);
        let stored = unblock_disk(cx, move || {
            drop(earlier_backup); // Windows may refuse to replace an open file
            file.keep(lost.as_ref())?;
            // The reopening completes the step if only the fsync of its marker has failed.
            let doubt =
                |error| std::io::Error::other(format!("{error}. The restore may take effect nevertheless"));
            lock(&journal).set_aside().map_err(doubt)
        });
        let reopen = self.phase.epoch().guard(|server, cx, stored| {
            server.reopen_after(Duration::ZERO, cx);
            match stored {
                Ok(()) => reply.send(()),
                Err(error) => reply.fail(Error::msg(format!("cannot store the backup: {error}"))),
            }
        });
        cx.then(stored, reopen);
    }

    /// Reopens a blank disk, so that it gets the id that its files now deserve.
    fn reopen_blank_disk(&mut self, cx: &mut Cx) {
        self.close(Closure::Starting, cx);
        self.reopen_after(Duration::ZERO, cx);
    }

    fn close(&mut self, reason: Closure, cx: &Cx) {
        let known = self.leave_phase(cx);
        self.phase = Phase::closed(reason, known);
    }

    /// Ends the phase, and with it the epochs of its background work. The caller must enter the next phase.
    ///
    /// A write in progress holds the directory lock, so the journal is not reopened before that write ends.
    fn leave_phase(&mut self, cx: &Cx) -> Known {
        match std::mem::replace(&mut self.phase, Phase::initial(self.common.machine_type)) {
            Phase::Closed(closed) => closed.known,
            Phase::Blank(blank) => {
                blank.backup.into_iter().for_each(|backup| discard(cx, backup));
                blank.known
            }
            Phase::Member(member) => {
                let applied = member.replica.applied();
                let mut map = member.replica.into_map();
                discard(cx, std::mem::take(&mut map.machine));
                self.common.watchers.keep(map, applied);
                self.common.reads.abandon_rounds(cx);
                self.common.machine.callers.set_pacing(Pacing::default());
                member.known
            }
        }
    }

    fn reopen_after(&mut self, delay: Duration, cx: &mut Cx) {
        let delay = cx.sleep(delay);
        let open = open_when_unlocked(&self.common, cx);
        let opened = async move {
            delay.await;
            open.await
        };
        let resume = self.phase.epoch().guard(|server, cx, opened| match opened {
            Ok(opened) => {
                if let Err(why) = server.on_opened(opened, cx) {
                    server.on_fault(Fault::Halt(why), cx);
                }
            }
            Err(error) => {
                let text = format!("cannot reopen the store's disk, retrying: {error}");
                warn_throttled(cx, "open", text);
                server.close(Closure::Failed, cx);
                server.reopen_after(REOPEN_DELAY, cx);
            }
        });
        cx.then(opened, resume);
    }
}
