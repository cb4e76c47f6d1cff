//! Draws the deployments of a run.

use devts_sim::Rng;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Version {
    Old,
    New,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rollout {
    /// Restarts one instance at a time with its disk, until `count` instances run the version.
    Restart { to: Version, count: usize },
    /// Replaces all instances by ones with new addresses and empty disks.
    Replace { to: Version, order: Order },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    AllAtOnce,
    StartFirst,
    StopFirst,
}

/// Draws `rounds` random changes, and ends with all instances on the new release.
pub(super) fn draw(rng: &mut Rng, rounds: u64, instances: usize, can_roll_back: bool) -> Vec<Rollout> {
    let restart_all = |to| Rollout::Restart { to, count: instances };
    let mut script = Vec::new();
    let mut current = Version::Old;
    for _ in 0..rounds {
        let other = if current == Version::Old { Version::New } else { Version::Old };
        let must_stay = current == Version::New && !can_roll_back;
        // The old release cannot pass on data that only the new one understands, so it needs its disks.
        let is_rolled_back = script.last() == Some(&restart_all(Version::Old));
        if must_stay || (!is_rolled_back && rng.percent(40)) {
            if rng.percent(50) {
                current = Version::New;
            }
            // With fewer than three instances, those that remain would be no quorum.
            let orders = if instances < 3 { 2 } else { 3 };
            let order = [Order::AllAtOnce, Order::StartFirst, Order::StopFirst][rng.below(orders) as usize];
            script.push(Rollout::Replace { to: current, order });
        } else if instances > 1 && rng.percent(35) {
            let count = 1 + rng.below(instances as u64 - 1) as usize;
            script.extend([Rollout::Restart { to: other, count }, restart_all(current)]);
        } else {
            current = other;
            script.push(restart_all(current));
        }
    }
    script.extend((current == Version::Old).then_some(restart_all(Version::New)));
    script
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Version::Old { "old" } else { "new" })
    }
}

impl fmt::Display for Rollout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rollout::Restart { to, count } => {
                let name = if *to == Version::Old { "rollback" } else { "rolling upgrade" };
                write!(f, "{name}, until the {to} release runs on {count} of the instances")
            }
            Rollout::Replace { to, order } => {
                let order = match order {
                    Order::AllAtOnce => "all start, then all their predecessors stop",
                    Order::StartFirst => "each starts before its predecessor stops",
                    Order::StopFirst => "each starts after its predecessor has stopped",
                };
                write!(f, "replacement by empty instances of the {to} release: {order}")
            }
        }
    }
}
