//! Defines the faults that can be injected into machines and the network.

mod check;
mod nodes;

use std::time::Duration;

pub use check::FaultError;
pub(crate) use check::{MAX_DURATION, MAX_PER_MILLE};
pub use nodes::{MachineId, Nodes};

/// A fault to inject, or the repair of one.
///
/// Its `Display` output uses the syntax of a [`Plan`](crate::Plan). A fault that is not applicable, such as
/// killing a machine that is already down, has no effect. Any step can therefore be removed from a plan.
///
/// In network faults, `both` selects whether both directions are affected or only traffic from `from` to
/// `to`. A one-way partition also blocks the acknowledgements for the opposite direction, so those streams
/// stall once their windows are full.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described in the docs of their variants")]
pub enum Fault {
    /// A network partition: all packets between the two sides are dropped.
    ///
    /// New connections time out. Open connections stall without an error, and resume if the partition is
    /// repaired in time. Repaired by [`Fault::Mend`] or [`Fault::Heal`].
    Cut { from: Nodes, to: Nodes, both: bool },
    /// Repairs all network faults: partitions, delays, packet loss and flapping links. Does not affect
    /// machines, clocks or disks.
    Heal,
    /// Repairs all partitions, delays, packet loss and flapping links between the two sides.
    Mend { from: Nodes, to: Nodes, both: bool },
    /// A slow link, whose latency, jitter and bandwidth override the world's settings.
    ///
    /// Bytes within a stream are never reordered. Lasts until a [`Fault::Mend`], a [`Fault::Heal`] or another
    /// `Slow`.
    Slow {
        from: Nodes,
        to: Nodes,
        both: bool,
        /// The minimum latency.
        latency: Duration,
        /// The maximum random delay that is added to the latency.
        jitter: Duration,
        /// The bandwidth in bytes per second, or `None` for unlimited.
        rate: Option<u64>,
    },
    /// Packet loss, as seen through TCP: a stream stalls until the lost segment is retransmitted, and fails
    /// after too many consecutive losses.
    ///
    /// Lasts until a [`Fault::Mend`], a [`Fault::Heal`] or another `Lose`.
    Lose {
        from: Nodes,
        to: Nodes,
        both: bool,
        /// The percentage of packets to drop, from 1 to 100.
        percent: u8,
    },
    /// Resets all open connections between the two sides, discarding data in flight. New connections are
    /// unaffected.
    Reset { from: Nodes, to: Nodes },
    /// Kills the process on a machine. The kernel closes its connections and refuses new ones.
    ///
    /// All written data survives, whether it was synced or not. Use [`Fault::Start`] to restart the machine.
    Kill { node: MachineId },
    /// A power loss. Peers are left with half-open connections, and new connections time out.
    ///
    /// Unsynced writes may be lost or torn. Use [`Fault::Start`] to restart the machine.
    PowerOff { node: MachineId },
    /// Restarts a killed or powered-off machine with its existing disk. The caller is responsible for
    /// starting a process on it.
    Start { node: MachineId },
    /// Suspends the process for `time`, like `SIGSTOP`.
    ///
    /// The kernel keeps accepting connections and data until its buffers are full, and the machine's clocks
    /// keep running.
    Pause { node: MachineId, time: Duration },
    /// CPU starvation: for the duration `time`, every task wake-up is delayed by up to `delay`.
    Starve {
        node: MachineId,
        /// The maximum scheduling delay.
        delay: Duration,
        time: Duration,
    },
    /// Clock drift: the machine's wall and monotonic clocks run fast or slow, and so do its timers.
    ///
    /// A rate of 0 stops the drift but does not correct the accumulated offset.
    ClockRate {
        node: MachineId,
        /// The drift in parts per thousand: 10 is 1 % fast, -10 is 1 % slow, and 0 is accurate.
        per_mille: i32,
    },
    /// Steps the machine's wall clock forwards or backwards. The monotonic clock is unaffected.
    WallJump {
        node: MachineId,
        /// The step in milliseconds. Negative values set the clock back.
        by_ms: i64,
    },
    /// The disk is full: writes that need more space fail with `StorageFull`. Reading and overwriting still
    /// work.
    ///
    /// Use `full: false` to free the disk again.
    DiskFull { node: MachineId, full: bool },
    /// A flapping link, which alternates between being down for `down` and up for `up`.
    ///
    /// The link recovers after `time`, or on a [`Fault::Mend`] or [`Fault::Heal`].
    Flap {
        from: Nodes,
        to: Nodes,
        /// How long the link is up in each cycle.
        up: Duration,
        /// How long the link is down in each cycle.
        down: Duration,
        time: Duration,
    },
}

impl Fault {
    /// Partitions the two sides from each other in both directions.
    ///
    /// ```
    /// use devts_sim::{Fault, MachineId};
    ///
    /// let [n1, n2, n3] = [0, 1, 2].map(MachineId);
    /// assert_eq!(Fault::partition([n1, n2], n3).to_string(), "cut n1,n2 from n3");
    /// ```
    pub fn partition(a: impl Into<Nodes>, b: impl Into<Nodes>) -> Fault {
        Fault::Cut { from: a.into(), to: b.into(), both: true }
    }

    /// Creates an asymmetric partition, which drops traffic from `from` to `to`.
    pub fn one_way(from: impl Into<Nodes>, to: impl Into<Nodes>) -> Fault {
        Fault::Cut { from: from.into(), to: to.into(), both: false }
    }

    /// Partitions `node` from all other machines, given the total number of `machines`.
    pub fn isolate(node: MachineId, machines: usize) -> Fault {
        let alone = Nodes::from(node);
        Fault::Cut { to: alone.others(machines), from: alone, both: true }
    }

    /// Partitions the network into a ring, in which each machine can reach only its two neighbours.
    ///
    /// Returns no faults for fewer than four machines, because they are all neighbours.
    ///
    /// ```
    /// use devts_sim::Fault;
    ///
    /// let ring: Vec<_> = Fault::ring(5).iter().map(Fault::to_string).collect();
    /// assert_eq!(ring, ["cut n1 from n3,n4", "cut n2 from n4,n5", "cut n3 from n5"]);
    /// ```
    pub fn ring(machines: usize) -> Vec<Fault> {
        let neighbours = |a: usize, b: usize| b - a == 1 || (a == 0 && b + 1 == machines);
        cut_unless(machines, neighbours)
    }

    /// Partitions the network into a chain: n1 - n2 - n3 and so on. Returns no faults for fewer than three
    /// machines.
    pub fn chain(machines: usize) -> Vec<Fault> {
        cut_unless(machines, |a, b| b - a == 1)
    }

    /// Repairs all network faults between the two sides.
    pub fn mend(a: impl Into<Nodes>, b: impl Into<Nodes>) -> Fault {
        Fault::Mend { from: a.into(), to: b.into(), both: true }
    }

    /// Sets the latency between the two sides, in both directions.
    pub fn slow(a: impl Into<Nodes>, b: impl Into<Nodes>, latency: Duration) -> Fault {
        Fault::Slow { from: a.into(), to: b.into(), both: true, latency, jitter: Duration::ZERO, rate: None }
    }

    /// Drops this percentage of the packets between the two sides, in both directions.
    pub fn lose(percent: u8, a: impl Into<Nodes>, b: impl Into<Nodes>) -> Fault {
        Fault::Lose { from: a.into(), to: b.into(), both: true, percent }
    }

    /// Resets the connections between the two sides.
    pub fn reset(a: impl Into<Nodes>, b: impl Into<Nodes>) -> Fault {
        Fault::Reset { from: a.into(), to: b.into() }
    }

    /// Kills the process on a machine. The kernel keeps running.
    pub fn kill(node: MachineId) -> Fault {
        Fault::Kill { node }
    }

    /// Powers off a machine, which may lose unsynced data.
    pub fn power_off(node: MachineId) -> Fault {
        Fault::PowerOff { node }
    }

    /// Starts a killed or powered-off machine.
    pub fn start(node: MachineId) -> Fault {
        Fault::Start { node }
    }

    /// Suspends the process on a machine for `time`.
    pub fn pause(node: MachineId, time: Duration) -> Fault {
        Fault::Pause { node, time }
    }

    /// Returns the keyword that introduces this fault in a plan.
    pub fn verb(&self) -> &'static str {
        match self {
            Fault::Cut { .. } => "cut",
            Fault::Heal => "heal",
            Fault::Mend { .. } => "mend",
            Fault::Slow { .. } => "slow",
            Fault::Lose { .. } => "lose",
            Fault::Reset { .. } => "reset",
            Fault::Kill { .. } => "kill",
            Fault::PowerOff { .. } => "power",
            Fault::Start { .. } => "start",
            Fault::Pause { .. } => "pause",
            Fault::Starve { .. } => "starve",
            Fault::ClockRate { .. } => "clock",
            Fault::WallJump { .. } => "wall",
            Fault::DiskFull { .. } => "disk",
            Fault::Flap { .. } => "flap",
        }
    }

    /// Returns the machines that the fault names. The set is empty for [`Fault::Heal`], which applies to all
    /// machines.
    pub fn nodes(&self) -> Nodes {
        match (self.link(), self.node()) {
            (Some((from, to, _)), _) => from.iter().chain(to.iter()).collect(),
            (None, Some(node)) => node.into(),
            (None, None) => Nodes::default(),
        }
    }

    /// Returns the two sides of a network fault and whether it affects both directions, or `None` for other
    /// faults.
    pub fn link(&self) -> Option<(&Nodes, &Nodes, bool)> {
        match self {
            Fault::Cut { from, to, both }
            | Fault::Mend { from, to, both }
            | Fault::Slow { from, to, both, .. }
            | Fault::Lose { from, to, both, .. } => Some((from, to, *both)),
            Fault::Reset { from, to } | Fault::Flap { from, to, .. } => Some((from, to, true)),
            _ => None,
        }
    }

    /// Returns the affected machine, or `None` for network faults.
    pub fn node(&self) -> Option<MachineId> {
        match self {
            Fault::Kill { node }
            | Fault::PowerOff { node }
            | Fault::Start { node }
            | Fault::Pause { node, .. }
            | Fault::Starve { node, .. }
            | Fault::ClockRate { node, .. }
            | Fault::WallJump { node, .. }
            | Fault::DiskFull { node, .. } => Some(*node),
            _ => None,
        }
    }

    /// Returns the duration of a fault that expires on its own, or zero for any other fault.
    pub fn time(&self) -> Duration {
        match self {
            Fault::Pause { time, .. } | Fault::Starve { time, .. } | Fault::Flap { time, .. } => *time,
            _ => Duration::ZERO,
        }
    }
}

/// Returns partitions that disconnect every pair `a < b` for which `joined(a, b)` is false, as one fault per
/// `a`.
fn cut_unless(machines: usize, joined: impl Fn(usize, usize) -> bool) -> Vec<Fault> {
    let beyond =
        |a: usize| -> Nodes { (a + 1..machines).filter(|&b| !joined(a, b)).map(MachineId).collect() };
    let cut = |a: usize| Fault::partition(MachineId(a), beyond(a));
    (0..machines).filter(|&a| !beyond(a).is_empty()).map(cut).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(cuts: &[Fault], a: usize, b: usize) -> bool {
        let a = MachineId(a);
        let b = MachineId(b);
        let between = |(from, to, _): (&Nodes, &Nodes, bool)| {
            (from.contains(a) && to.contains(b)) || (from.contains(b) && to.contains(a))
        };
        !cuts.iter().filter_map(Fault::link).any(between)
    }

    #[test]
    fn ring_connects_each_machine_to_exactly_its_two_neighbours() {
        for n in 0..12 {
            let cuts = Fault::ring(n);
            assert!(cuts.iter().all(|cut| cut.check(n).is_ok()));
            for a in 0..n {
                let reached = (0..n).filter(|&b| b != a && joined(&cuts, a, b)).count();
                assert_eq!(reached, n.saturating_sub(1).min(2), "n{} of {n}", a + 1);
            }
        }
    }

    #[test]
    fn chain_connects_neighbours_but_not_its_ends() {
        assert!(Fault::chain(2).is_empty());
        for n in 3..12 {
            let cuts = Fault::chain(n);
            assert!(!joined(&cuts, 0, n - 1));
            assert!((1..n).all(|b| joined(&cuts, b - 1, b)));
        }
    }

    #[test]
    fn a_fault_lists_its_machines() {
        let cut = Fault::partition([MachineId(4), MachineId(0)], MachineId(2));
        assert_eq!(cut.nodes().to_string(), "n1,n3,n5");
        assert_eq!(Fault::kill(MachineId(1)).nodes().to_string(), "n2");
        assert!(Fault::Heal.nodes().is_empty());
    }
}
