//! Reports when the store survives fewer failures than its settings and its number of nodes suggest.

use super::Server;
use super::context::Cx;
use crate::store::raft::voters::MIN_RESILIENT;
use crate::store::status::Availability;
use devts::toolkit::log_line;
use log::Level;
use std::time::Duration;

/// How long a shortfall lasts before it is logged. An instance restarts faster than that.
const LOG_AFTER: Duration = Duration::from_secs(30);

/// A period in which the store is less available than intended.
#[derive(Debug)]
pub(super) struct Shortfall {
    since: Duration,
    is_logged: bool,
}

impl Server {
    /// Returns `None` if this node has not joined a store.
    pub(super) fn availability(&self, expected: usize) -> Option<Availability> {
        let voters = self.replica.as_ref()?.voters().voters;
        let mut working = self.present();
        let nodes = working.len();
        if self.journal.is_full() {
            working.remove(&self.me);
        }
        let working_voters = voters.intersection(&working).count();
        let tolerated = working_voters.saturating_sub(voters.len() / 2 + 1);
        // Whoever runs a second instance expects to survive the failure of one.
        let intended_voters = if nodes.max(expected) > 1 { expected.max(MIN_RESILIENT) } else { 1 };
        let has_quorum = working_voters > voters.len() / 2;
        let problem = (!has_quorum || tolerated < (intended_voters - 1) / 2).then(|| {
            let missing =
                voters.difference(&working).map(|disk| self.members.name(*disk)).collect::<Vec<_>>();
            let effect = match tolerated {
                _ if !has_quorum => "it has no quorum".into(),
                0 => "the next failure will stop it".into(),
                _ => format!(
                    "it survives only {tolerated} of the {} failures that it should",
                    (intended_voters - 1) / 2
                ),
            };
            let remedy = match missing.is_empty() {
                true => format!("Run at least {intended_voters} instances"),
                false => format!("Restart, repair or replace {}", missing.join(" and ")),
            };
            format!("{working_voters} of {} voters work, so {effect}. {remedy}", voters.len())
        });
        Some(Availability { failures_tolerated: tolerated as u64, problem })
    }

    /// Sets the gauges, and logs the start and the end of a lasting shortfall.
    pub(super) fn publish_availability(&mut self, cx: &Cx) {
        let availability = self.availability(cx.expected());
        let tolerated = availability.as_ref().map_or(0, |availability| availability.failures_tolerated);
        let is_degraded = availability.as_ref().is_none_or(|availability| availability.problem.is_some());
        let text = "how many more voters can fail before the store loses its quorum";
        cx.set_gauge("devts_store_failures_tolerated", text, tolerated);
        let text = "1 if the store survives fewer failures than its settings and instances suggest";
        cx.set_gauge("devts_store_degraded", text, is_degraded.into());

        // A missing store or quorum has a warning of its own.
        let Some(availability) = availability.filter(|_| self.sees_quorum()) else { return };
        let Some(problem) = availability.problem else {
            if self.shortfall.take().is_some_and(|shortfall| shortfall.is_logged) {
                log_line(cx, Level::Info, module_path!(), "the store is as available as intended again");
            }
            return;
        };
        let shortfall = self.shortfall.get_or_insert(Shortfall { since: cx.now(), is_logged: false });
        if cx.now() >= shortfall.since + LOG_AFTER && !std::mem::replace(&mut shortfall.is_logged, true) {
            let text = format!("the store is less available than intended: {problem}");
            log_line(cx, Level::Warn, module_path!(), text);
        }
    }
}
