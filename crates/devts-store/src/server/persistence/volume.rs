//! Measures the volume of a member, and limits the store as [`rules::space`](crate::rules::space) decides.

use crate::disk_machine::engine::CommandName;
use crate::error::StoreError;
use crate::rules::space::{Budget, Supply};
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::host::condition::Hold;
use crate::server::member::Member;
use crate::support::logging::log_line;
use devts::__private::format_file_size;
use devts::rt::Space;
use devts::toolkit::unblock_disk;
use log::Level;
use std::time::Duration;

/// The longest interval between two measurements.
const INTERVAL: Duration = Duration::from_secs(1);
/// The size of the commands that a leader lets be in progress before its first measurement.
const FIRST_ALLOWANCE: u64 = 256 << 10;
/// Commands wait this long before they are refused, because a sync and a checkpoint may free up enough space.
const GRACE: Duration = Duration::from_secs(2);

const STORE_IS_FULL: &str = "the store's volumes are nearly full, so it only serves reads and removes data. \
    Enlarge them, or delete data a little at a time";
const NODE_IS_SHORT: &str = "the volume of a replica is nearly full. Free up space on it, or enlarge it";

#[derive(Debug, Default)]
pub(in crate::server) struct Volume {
    /// `None` if the size of the volume is unknown or unlimited.
    budget: Option<Budget>,
    /// The bytes that were written to the journal since that measurement started.
    written: u64,
    is_measured: bool,
    is_measuring: bool,
    next_measurement: Duration,
    is_short: bool,
    /// Since when the store has taken only the writes that remove data.
    is_store_full_since: Option<Duration>,
}

impl Volume {
    pub(super) fn budget(&self) -> Option<Budget> {
        self.budget
    }

    pub(super) fn on_write(&mut self, bytes: usize) {
        self.written += bytes as u64;
    }

    /// Returns how many further bytes of commands a leader may append, beside those `in_progress`.
    pub(in crate::server) fn capacity(&self, in_progress: usize) -> usize {
        let without_budget = if self.is_measured { u64::MAX } else { FIRST_ALLOWANCE };
        let allowance = self.budget.map_or(without_budget, |budget| budget.allowance(self.written));
        usize::try_from(allowance).unwrap_or(usize::MAX).saturating_sub(in_progress)
    }

    pub(in crate::server) fn is_store_full(&self) -> bool {
        self.is_store_full_since.is_some()
    }

    /// Returns why a command that may add data cannot be sent.
    pub(in crate::server) fn hold(&self, now: Duration) -> Option<Hold> {
        let is_final = now >= self.is_store_full_since? + GRACE;
        Some(if is_final {
            Hold::Refuse(StoreError::StorageFull)
        } else {
            Hold::Retry(StoreError::StorageFull)
        })
    }

    /// Describes a shortage of the store or of this node.
    pub(in crate::server) fn problem(&self) -> Option<&'static str> {
        if self.is_store_full() { Some(STORE_IS_FULL) } else { self.is_short.then_some(NODE_IS_SHORT) }
    }
}

impl Member {
    pub(in crate::server) fn supply(&self, common: &Common) -> Supply {
        if common.is_disk_full(Some(self)) {
            Supply::Exhausted
        } else if self.persistence.volume.is_short {
            Supply::Short
        } else {
            Supply::Ample
        }
    }

    /// Starts a measurement if one is due.
    pub(in crate::server) fn measure_volume(&mut self, common: &Common, cx: &Cx) {
        let volume = &mut self.persistence.volume;
        let is_outdated = volume.budget.is_some_and(|budget| budget.is_outdated(volume.written));
        if volume.is_measuring || (!is_outdated && cx.now() < volume.next_measurement) {
            return;
        }
        volume.is_measuring = true;
        let written = volume.written;
        let backlog = (self.replica.unapplied_bytes() + common.host.backlog_bytes()) as u64;
        let disk = common.directory.disk.clone();
        self.then(
            cx,
            unblock_disk(cx, move || disk.space()),
            move |member, common, cx, space: Option<Space>| {
                member.persistence.volume.written -= written;
                member.on_measured(space.map(|space| Budget { space, backlog }), common, cx);
                Ok(())
            },
        );
    }

    fn on_measured(&mut self, budget: Option<Budget>, common: &mut Common, cx: &Cx) {
        let volume = &mut self.persistence.volume;
        volume.budget = budget;
        volume.is_measured = true;
        volume.is_measuring = false;
        self.persistence.checkpoints.end_pause_if_due(cx.now());
        let limit_near_reserve = budget.and_then(Budget::limit_near_reserve);
        // The state machine changes the space too, and a shortage should end promptly.
        volume.next_measurement =
            cx.now() + if limit_near_reserve.is_some() { INTERVAL / 10 } else { INTERVAL };
        let short = budget.filter(|budget| budget.is_short(common.host.reusable_bytes(), volume.is_short));
        common.host.set_limit_near_reserve(limit_near_reserve);
        common.machine.set_short_of_space(short.is_some());
        if std::mem::replace(&mut volume.is_short, short.is_some()) != short.is_some() {
            log_shortage(short, cx);
            self.review_supplies(common, cx.now());
            self.review_progress(common, cx); // the peers must know before the reserve is used up
        }
        if limit_near_reserve.is_some() {
            self.give_up_retained_log("its volume has little free space", common, cx);
        }
    }

    /// Decides whether the store is full. An absent voter counts as having space, or one small volume would
    /// stop the writes during each restart of another node.
    pub(in crate::server) fn review_supplies(&mut self, common: &Common, now: Duration) {
        let is_full = !self.replica.is_quorum(|disk| self.supply_of(disk, common, now) == Supply::Ample);
        let since = &mut self.persistence.volume.is_store_full_since;
        *since = is_full.then_some(since.unwrap_or(now));
    }

    /// Returns whether a quorum is running, but so many of its disks are full that no node can serve the
    /// store.
    pub(in crate::server) fn is_quorum_exhausted(&self, common: &Common, now: Duration) -> bool {
        let works =
            |disk| self.is_voter_present(disk) && self.supply_of(disk, common, now) != Supply::Exhausted;
        self.is_quorum_present() && !self.replica.is_quorum(works)
    }

    /// Describes a committed command that has stopped the store, because most voters have no space for it.
    ///
    /// This does not suggest skipping it, because it is valid, and a replica that is away or has a larger
    /// volume may have applied it. The id is for an operator who cannot enlarge the volumes.
    pub(in crate::server) fn oversized_command(&self, common: &Common, now: Duration) -> Option<String> {
        let CommandName { id, index } =
            common.host.oversized_command().filter(|_| self.is_quorum_exhausted(common, now))?;
        Some(format!(
            "the disks of most voters are full, so the store cannot get past command {index}. Free up space, or \
             enlarge the volumes. No command is lost. The id of this one is {id:016x}"
        ))
    }
}

fn log_shortage(short: Option<Budget>, cx: &Cx) {
    let Some(budget) = short else {
        return log_line(cx, Level::Info, "the store's volume has enough free space again");
    };
    let text = format!(
        "the store's volume is nearly full: {} are free, and the reserve is {}. While that holds for most \
         voters, the store only serves reads and removes data. Enlarge the volume, or delete data a little at \
         a time, because a deletion needs space too",
        format_file_size(budget.space.available),
        format_file_size(budget.reserve())
    );
    log_line(cx, Level::Warn, text);
}
