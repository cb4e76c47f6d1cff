//! The health of a node whose disk has failed and cannot be reopened, or whose store is down.
//!
//! Such a node has no replica and no monitor, but it stays in the view. Its peers would take its silence for
//! health, so they would rely on its vote and never give that to a spare. So it reports the same states as a
//! replica whose write hangs.

use crate::server::Server;
use crate::server::context::Cx;
use crate::server::life_cycle::phase::Closure;
use crate::server::peers::reports::INTERVAL;
use devts::__private::health::{HANGS_AFTER, STALLS_AFTER, State, only_reports};
use std::time::Duration;

/// A period in which the disk keeps failing. It includes brief recoveries, because a broken disk may open
/// and then fail at each write.
#[derive(Clone, Copy, Debug)]
pub(in crate::server) struct DiskErrors {
    since: Duration,
    /// The last tick at which the disk was closed.
    seen_at: Duration,
    next_report: Duration,
}

impl Server {
    /// Returns the state for the metrics, in any phase.
    pub(super) fn diagnosis(&self) -> State {
        if let Some(member) = self.phase.member() {
            return member.health.diagnosis();
        }
        if self.common.down.is_some() {
            return State::Failed;
        }
        match self.common.disk_errors.filter(|_| self.phase.closure() == Some(Closure::Failed)) {
            None => State::Well,
            Some(errors) if errors.seen_at < errors.since + STALLS_AFTER => State::Behind,
            Some(_) => State::Failed,
        }
    }

    /// Reports a failed disk to the peers. The replica's first report after the reopening replaces that.
    pub(in crate::server) fn review_disk_errors(&mut self, cx: &Cx) {
        if !matches!(self.phase.closure(), Some(Closure::Failed | Closure::Down)) {
            return;
        }
        let now = cx.now();
        self.common.disk_errors.take_if(|errors| now >= errors.seen_at + HANGS_AFTER);
        let errors =
            self.common.disk_errors.get_or_insert(DiskErrors { since: now, seen_at: now, next_report: now });
        errors.seen_at = now;
        if now >= errors.next_report {
            errors.next_report = now + INTERVAL;
            let state = if only_reports(cx) { State::Well } else { self.diagnosis() };
            self.report_failed_disk(state, cx);
        }
    }
}
