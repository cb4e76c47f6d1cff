//! Detects and logs that a node is still waiting to join, or has lost its peers.

use super::Driver;
use crate::node_core::seed_fault::SeedFault;
use crate::sync::lock;
use devts_proto::Instant;
use log::Level;
use std::time::Duration;

/// The minimum interval between warnings that a node is alone.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The delay before a joiner first logs what it is waiting for, and the interval between such lines.
const WAITS_SILENTLY: Duration = Duration::from_secs(1);
const WAITS_BETWEEN: Duration = Duration::from_secs(5);

/// How long this node has been isolated.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// The time at which a joining node next logs what it is waiting for.
    waits_until: Option<Instant>,
    /// Whether such a line has warned of a seed address that leads to another cluster.
    has_warned_of_other_cluster: bool,
    alone_since: Option<Instant>,
    reported_at: Instant,
}

impl Driver {
    /// Checks for isolation. Called about once per second.
    pub(super) fn watch_isolation(&mut self, now: Instant) {
        if !self.joined {
            *lock(&self.core.joining.joiners) = self.engine.joiners().collect();
            self.report_waiting(now);
        } else if self.stopping.is_none() {
            self.review_headcount(now);
            self.report_alone(now);
            self.enforce_minority_rule(now);
        }
    }

    fn report_waiting(&mut self, now: Instant) {
        let until = *self.isolation.waits_until.get_or_insert(now + WAITS_SILENTLY);
        // The wait for a process with the same node id has already been logged.
        if now < until || lock(&self.core.joining.duplicate).is_some() {
            return;
        }
        self.isolation.waits_until = Some(now + WAITS_BETWEEN);
        let seeds = self.core.seeds_with_faults(self.links.seed_names(), |_| true);
        let whom = awaited(self.core.config.engine.expect, lock(&self.core.joining.joiners).len() + 1);
        // This wait does not resolve itself, for example if an old disk meets a cluster that was restored.
        let is_other_cluster = |seed| matches!(self.core.seed_fault(seed), Some(SeedFault::OtherCluster(_)));
        let warns = self.links.seed_names().any(is_other_cluster)
            && !std::mem::replace(&mut self.isolation.has_warned_of_other_cluster, true);
        self.core.log_line(
            if warns { Level::Warn } else { Level::Info },
            "devts::membership",
            format_args!("waiting for {whom}; seed addresses: {}", seeds.join(", ")),
        );
    }

    fn report_alone(&mut self, now: Instant) {
        let address = self.core.address();
        let sees_other_process =
            self.engine.view().any(|claim| !claim.is_guest() && claim.address != address);
        // The oldest node reports for the whole process.
        if sees_other_process || self.links.port().is_some_and(|port| !port.is_acceptor()) {
            self.isolation.alone_since = None;
            return;
        }
        let since = *self.isolation.alone_since.get_or_insert(now);
        if now.since(since.max(self.isolation.reported_at)) < LOG_INTERVAL {
            return;
        }
        self.isolation.reported_at = now;
        let is_other = |seed: &&str| self.core.seed_fault(seed) != Some(SeedFault::Itself);
        let others = self.links.seed_names().filter(is_other);
        let others = self.core.seeds_with_faults(others, |_| true);
        if !others.is_empty() {
            let minutes = now.since(since).as_secs() / 60;
            let others = others.join(", ");
            let text = format!(
                "alone in its cluster for {minutes} min, and still dialling its seed addresses: {others}"
            );
            self.core.log_problem(Level::Warn, "devts::membership", "alone", text);
        }
    }
}

/// Describes what a joiner is waiting for. `here` is the number of nodes that it has found, including itself.
fn awaited(expected: usize, here: usize) -> String {
    let majority = expected / 2 + 1;
    match expected {
        0 => "a member".into(),
        _ if here < majority => format!("{majority} of {expected} expected nodes, {here} so far"),
        _ => format!(
            "{majority} of {expected} expected nodes to agree on founding the cluster, {here} present"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::awaited;

    #[test]
    fn waiting_message_changes_once_a_majority_is_present() {
        assert_eq!(awaited(3, 1), "2 of 3 expected nodes, 1 so far");
        assert_eq!(awaited(3, 3), "2 of 3 expected nodes to agree on founding the cluster, 3 present");
    }
}
