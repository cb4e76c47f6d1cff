//! Records what this binary cannot read, and reads what other releases have left [unread](crate::unread).
//!
//! [`events`] and [`states`] do both for their kind of data. What they cannot complete is fetched from other
//! replicas by `transfer::repair`, which the periodic check in this file starts.

mod events;
mod states;

pub(super) use states::Incoming;

use super::Dispatch;
use crate::diagnostics::stats::Gauge;
use crate::members::announcement::Announcement;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use crate::sync::lock;
use crate::unread::Unread;
use log::Level;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long no replica must have been able to repair this one before that is logged.
const UNREPAIRABLE_AFTER: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// The periodic check, which runs while anything is unread.
#[derive(Debug, Default)]
pub(super) struct UnreadCheck {
    /// The start of the hour that is being counted, or `None` if no check is scheduled.
    hour_began: Option<Duration>,
    /// Whether the announced rank and the gauge are out of date.
    is_stale: bool,
    /// When to log that no replica has what this one has dropped. `Duration::MAX` once it is logged.
    warns_at: Option<Duration>,
}

impl Dispatch {
    /// Logs that the state is missing something that another release has written.
    /// `is_kept` tells whether this replica still has that data in its encoded form.
    fn note_unread(&mut self, what: &str, is_kept: bool) {
        let outcome = if self.core.config.keep_unread.is_zero() {
            "it discards that data, because `keep_unread` is zero"
        } else if is_kept {
            "it is incomplete, and is repaired once it runs a release that can"
        } else {
            "it is incomplete, and only a replica of the other release can repair it. Keep one of those running"
        };
        let text = format!("this replica cannot read {what}: {outcome}");
        self.core.log_problem(Level::Warn, "devts::node", &format!("unread {what}"), text);
        self.unread.idle_hours = 0;
    }

    /// Starts the periodic check if it is needed.
    fn unread_changed(&mut self) {
        if self.core.config.keep_unread.is_zero() {
            self.unread = Unread::default();
        }
        self.unread_check.is_stale = true;
        if self.unread_check.hour_began.is_none() && !self.unread.is_empty() {
            self.unread_check.hour_began = Some(self.scheduler.now());
            self.publish_unread();
            self.push_after(CHECK_INTERVAL, Item::CheckUnread);
        }
    }

    pub(super) fn check_unread(&mut self) {
        if self.unread_check.hour_began.is_some_and(|began| self.scheduler.now() >= began + HOUR) {
            self.unread_check.hour_began = Some(self.scheduler.now());
            self.count_idle_hour();
        }
        if self.unread_check.is_stale {
            self.publish_unread();
        }
        if self.unread.is_empty() {
            self.unread_check = UnreadCheck::default();
            self.core.log_problem(Level::Info, "devts::node", "read", "this replica has nothing unread left");
        } else {
            self.try_repair();
            self.warn_if_unrepairable();
            self.push_after(CHECK_INTERVAL, Item::CheckUnread);
        }
    }

    fn warn_if_unrepairable(&mut self) {
        let now = self.scheduler.now();
        if !self.is_unrepairable() {
            self.unread_check.warns_at = None;
        } else if now >= *self.unread_check.warns_at.get_or_insert(now + UNREPAIRABLE_AFTER) {
            self.unread_check.warns_at = Some(Duration::MAX);
            let text = format!(
                "an earlier release has dropped fields that it could not read, and no running replica has them. \
                 Up to {} events stay affected, unless a replica that has only run the later release returns",
                self.unread.uncovered().count()
            );
            self.core.log_problem(Level::Error, "devts::node", "unrepairable", text);
        }
    }

    fn count_idle_hour(&mut self) {
        self.unread.idle_hours = self.unread.idle_hours.saturating_add(1);
        if HOUR * self.unread.idle_hours >= self.core.config.keep_unread {
            let count = self.unread.count();
            let text = format!(
                "dropping the unread data of {count} events: no release has read it within `keep_unread`"
            );
            self.core.log_line(Level::Warn, "devts::node", text);
            self.unread = Unread::default();
            self.unread_changed();
            self.checkpoint();
        }
    }

    fn publish_unread(&mut self) {
        self.unread_check.is_stale = false;
        let rank = self.unread.rank();
        self.transfer.set_own_unread_rank(rank);
        self.core.command(Command::Announce(Announcement::UnreadRank(rank)));
        let name = "devts_events_unread";
        let text = "events of another release whose effect this replica may be missing";
        lock(&self.core.metrics.gauges).insert(name, Gauge { name, text, value: self.unread.count() });
    }

    /// Applies the kept states and events that this binary can read.
    pub(super) async fn read_kept(&mut self) {
        if !self.unread.is_empty() {
            // Boxed, so that this rare path does not enlarge the future of every item.
            Box::pin(async {
                self.merge_kept_states().await;
                self.handle_kept_events().await;
            })
            .await;
            self.unread_changed();
        }
    }
}
