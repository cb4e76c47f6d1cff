//! Configures random fault plans: which kinds of faults occur, how often, and on how many machines at once.

mod draw;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::plan::Plan;
use draw::PlanGenerator;

/// Selects the kinds of faults that randomly generated plans may contain.
///
/// Each random seed uses only a subset of the enabled kinds, because many plans with a few kinds each find
/// more bugs than plans that mix all kinds (swarm testing, Groce et al. 2012).
///
/// ```
/// use std::time::Duration;
/// use devts_sim::Faults;
///
/// let faults = Faults::all().disks(false).clocks(false);
/// let plan = faults.plan(7, 5, Duration::from_secs(300));
///
/// assert_eq!(plan, faults.plan(7, 5, Duration::from_secs(300)), "equal seeds give equal plans");
/// assert!(plan.left().is_nothing() && plan.ends() <= Duration::from_secs(300), "all faults end in time");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults {
    kinds: BTreeSet<FaultKind>,
    every: Duration,
    most_down: Option<usize>,
}

/// A kind of fault. Generating one also generates the step that repairs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FaultKind {
    Split,
    Isolate,
    Bridge,
    Pair,
    Ring,
    Chain,
    OneWay,
    Flap,
    Loss,
    Slow,
    Reset,
    Crash,
    CrashStorm,
    CrashLoop,
    PowerOff,
    Pause,
    Starve,
    ClockRate,
    WallJump,
    DiskFull,
}

const PARTITIONS: &[FaultKind] = &[
    FaultKind::Split,
    FaultKind::Isolate,
    FaultKind::Bridge,
    FaultKind::Pair,
    FaultKind::Ring,
    FaultKind::Chain,
];
const CRASHES: &[FaultKind] = &[FaultKind::Crash, FaultKind::CrashStorm, FaultKind::CrashLoop];
const CLOCKS: &[FaultKind] = &[FaultKind::ClockRate, FaultKind::WallJump];

impl Faults {
    /// Disables all faults. Use the other methods to enable individual kinds.
    pub fn none() -> Faults {
        Faults { kinds: BTreeSet::new(), every: Duration::from_secs(20), most_down: None }
    }

    /// Enables all kinds of faults.
    pub fn all() -> Faults {
        Faults::network().crashes(true).power(true).pauses(true).starvation(true).clocks(true).disks(true)
    }

    /// Enables all network faults and no machine faults.
    pub fn network() -> Faults {
        Faults::only_partitions().one_way(true).flaps(true).loss(true).slow(true).resets(true)
    }

    /// Enables only partitions, in all their topologies.
    pub fn only_partitions() -> Faults {
        Faults::none().partitions(true)
    }

    /// Enables only process crashes, each followed by a restart.
    pub fn only_crashes() -> Faults {
        Faults::none().crashes(true)
    }

    /// Enables partitions that last 1 to 60 seconds.
    ///
    /// A partition splits the cluster in two (optionally with a bridge machine that can reach both sides),
    /// isolates one machine, disconnects one pair, or leaves a ring or a chain. With more than 20 machines, a
    /// ring or chain is formed from 20 groups of machines.
    #[must_use]
    pub fn partitions(self, on: bool) -> Faults {
        self.set(PARTITIONS, on)
    }

    /// Enables asymmetric partitions. If this is disabled, packet loss and delays are always symmetric as
    /// well.
    #[must_use]
    pub fn one_way(self, on: bool) -> Faults {
        self.set(&[FaultKind::OneWay], on)
    }

    /// Enables links that fail and recover repeatedly, for up to two minutes.
    #[must_use]
    pub fn flaps(self, on: bool) -> Faults {
        self.set(&[FaultKind::Flap], on)
    }

    /// Enables packet loss of 5 to 40 %.
    #[must_use]
    pub fn loss(self, on: bool) -> Faults {
        self.set(&[FaultKind::Loss], on)
    }

    /// Enables slow links: latencies of up to two seconds, jitter, and low bandwidth.
    #[must_use]
    pub fn slow(self, on: bool) -> Faults {
        self.set(&[FaultKind::Slow], on)
    }

    /// Enables connection resets.
    #[must_use]
    pub fn resets(self, on: bool) -> Faults {
        self.set(&[FaultKind::Reset], on)
    }

    /// Enables process crashes. A crashed process restarts with its disk within a minute.
    ///
    /// This covers single crashes, crash loops, and several processes crashing at once.
    #[must_use]
    pub fn crashes(self, on: bool) -> Faults {
        self.set(CRASHES, on)
    }

    /// Enables power losses, in which a machine may lose unsynced data and later restarts.
    #[must_use]
    pub fn power(self, on: bool) -> Faults {
        self.set(&[FaultKind::PowerOff], on)
    }

    /// Enables process pauses of up to 20 seconds.
    #[must_use]
    pub fn pauses(self, on: bool) -> Faults {
        self.set(&[FaultKind::Pause], on)
    }

    /// Enables CPU starvation, which delays a machine's tasks by up to 3 seconds for up to 30 seconds.
    #[must_use]
    pub fn starvation(self, on: bool) -> Faults {
        self.set(&[FaultKind::Starve], on)
    }

    /// Enables clock faults: drift of up to 1/12, as during an NTP slew, and wall clock jumps of up to a day.
    #[must_use]
    pub fn clocks(self, on: bool) -> Faults {
        self.set(CLOCKS, on)
    }

    /// Enables temporarily full disks.
    #[must_use]
    pub fn disks(self, on: bool) -> Faults {
        self.set(&[FaultKind::DiskFull], on)
    }

    /// Sets the average interval between faults. Defaults to 20 s. The minimum is 100 ms.
    #[must_use]
    pub fn every(self, pause: Duration) -> Faults {
        Faults { every: pause, ..self }
    }

    /// Sets how many machines may be down or paused at the same time. Defaults to the largest minority, but
    /// at least one.
    #[must_use]
    pub fn most_down(self, machines: usize) -> Faults {
        Faults { most_down: Some(machines), ..self }
    }

    /// Generates the plan for a random seed and a world with the given number of machines.
    ///
    /// All faults are repaired within `during`: by then the network is healed, all machines are running, no
    /// clock drifts, and no disk is full. Only running machines are killed or paused. Network faults may
    /// overlap.
    pub fn plan(&self, seed: u64, machines: usize, during: Duration) -> Plan {
        PlanGenerator::new(self, seed, machines, during).plan()
    }

    fn set(mut self, kinds: &[FaultKind], on: bool) -> Faults {
        if on {
            self.kinds.extend(kinds);
        } else {
            self.kinds.retain(|kind| !kinds.contains(kind));
        }
        self
    }

    fn most_down_of(&self, machines: usize) -> usize {
        let minority = (machines.saturating_sub(1) / 2).max(1);
        self.most_down.unwrap_or(minority).min(machines)
    }
}

impl Default for Faults {
    fn default() -> Faults {
        Faults::all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_enables_only_its_own_faults() {
        assert_eq!(Faults::all().partitions(false).partitions(true), Faults::all());
        assert_eq!(Faults::only_crashes().crashes(false), Faults::none());
        assert!(Faults::none().plan(1, 5, Duration::from_secs(600)).steps.is_empty());
        assert_eq!(Faults::all().kinds.len(), 20);
    }

    #[test]
    fn chain_in_a_large_cluster_is_formed_from_groups() {
        let faults = Faults { kinds: [FaultKind::Chain].into(), ..Faults::none() };
        let cuts = |machines| {
            let plan = faults.plan(1, machines, Duration::from_secs(300));
            let first = plan.steps[0].at;
            let cut = |fault: &crate::Fault| match fault {
                crate::Fault::Cut { from, to, .. } => (from.len(), to.len()),
                other => panic!("{other}"),
            };
            plan.steps
                .iter()
                .take_while(|step| step.at == first)
                .map(|step| cut(&step.fault))
                .collect::<Vec<_>>()
        };
        assert_eq!(cuts(20), (1..19).rev().map(|others| (1, others)).collect::<Vec<_>>());
        assert_eq!(cuts(200), (1..19).rev().map(|others| (10, 10 * others)).collect::<Vec<_>>());
    }

    #[test]
    fn at_most_a_minority_is_down_by_default() {
        let most = |machines| Faults::all().most_down_of(machines);
        assert_eq!([0, 1, 2, 3, 4, 5, 20].map(most), [0, 1, 1, 1, 1, 2, 9]);
        assert_eq!(Faults::all().most_down(4).most_down_of(3), 3);
    }
}
