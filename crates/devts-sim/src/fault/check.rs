//! Validates faults before they are applied.

use std::fmt;
use std::time::Duration;

use super::{Fault, MachineId, Nodes};

/// The maximum duration in a fault or plan: one year. This keeps a plan from overflowing virtual time.
pub(crate) const MAX_DURATION: Duration = Duration::from_hours(366 * 24);
/// The maximum clock drift, in parts per thousand.
pub(crate) const MAX_PER_MILLE: i32 = 500;

/// The reason why a fault is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described in the docs of their variants")]
pub enum FaultError {
    /// There is no such machine.
    UnknownNode { node: MachineId, machines: usize },
    /// One of the two sides is empty.
    NoNodes,
    /// A machine is on both sides.
    Overlap { node: MachineId },
    /// Packet loss must be 1 to 100 %.
    Percent { percent: u8 },
    /// A value is zero, so the fault would have no effect.
    Zero {
        /// The name of the value.
        what: &'static str,
    },
    /// A duration is longer than a year.
    TooLong {
        /// The name of the value.
        what: &'static str,
    },
    /// There are too few machines for a ring or a chain.
    TooFew {
        machines: usize,
        /// The minimum number of machines required.
        least: usize,
    },
    /// The clock drift exceeds 500 parts per thousand.
    Rate { per_mille: i32 },
}

impl fmt::Display for FaultError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FaultError::UnknownNode { node, machines: 0 } => {
                write!(f, "there is no machine {node}: add machines first")
            }
            FaultError::UnknownNode { node, machines } => {
                write!(f, "there is no {node}: the machines are n1 to n{machines}")
            }
            FaultError::NoNodes => write!(f, "one side has no machines: name at least one"),
            FaultError::Overlap { node } => {
                write!(f, "{node} is on both sides: remove it from one")
            }
            FaultError::Percent { percent } => {
                write!(f, "cannot lose {percent}% of the packets: use 1% to 100%")
            }
            FaultError::Zero { what } => write!(f, "{what} is zero: remove the fault, or use a higher value"),
            FaultError::TooLong { what } => write!(f, "{what} is longer than a year: use a lower value"),
            FaultError::TooFew { machines, least } => {
                write!(
                    f,
                    "{machines} machines are all neighbours, so there is nothing to cut: use at least {least}"
                )
            }
            FaultError::Rate { per_mille } => {
                write!(
                    f,
                    "a clock cannot be {per_mille} per mille fast: use -{MAX_PER_MILLE} to {MAX_PER_MILLE}"
                )
            }
        }
    }
}

impl std::error::Error for FaultError {}

impl Fault {
    /// Validates the fault for a world with the given number of machines.
    ///
    /// # Errors
    ///
    /// Returns the first problem found.
    ///
    /// ```
    /// use devts_sim::{Fault, FaultError, MachineId};
    ///
    /// let cut = Fault::partition(MachineId(0), MachineId(7));
    /// assert_eq!(cut.check(8), Ok(()));
    /// assert_eq!(cut.check(3), Err(FaultError::UnknownNode { node: MachineId(7), machines: 3 }));
    /// ```
    pub fn check(&self, machines: usize) -> Result<(), FaultError> {
        if let Some((from, to, _)) = self.link() {
            check_sides(from, to)?;
        }
        if let Some(node) = self.nodes().iter().find(|node| node.0 >= machines) {
            return Err(FaultError::UnknownNode { node, machines });
        }
        self.check_numbers()
    }

    fn check_numbers(&self) -> Result<(), FaultError> {
        match self {
            Fault::Slow { latency, jitter, rate, .. } => check_slow(*latency, *jitter, *rate),
            Fault::Lose { percent, .. } if !(1..=100).contains(percent) => {
                Err(FaultError::Percent { percent: *percent })
            }
            Fault::Pause { time, .. } => check_time("the pause", *time),
            Fault::Starve { delay, time, .. } => {
                check_time("the delay", *delay)?;
                check_time("the time", *time)
            }
            Fault::ClockRate { per_mille, .. } if per_mille.unsigned_abs() > MAX_PER_MILLE.unsigned_abs() => {
                Err(FaultError::Rate { per_mille: *per_mille })
            }
            Fault::WallJump { by_ms, .. } => {
                check_time("the jump", Duration::from_millis(by_ms.unsigned_abs()))
            }
            Fault::Flap { up, down, time, .. } => {
                check_time("the time up", *up)?;
                check_time("the time down", *down)?;
                check_time("the time", *time)
            }
            _ => Ok(()),
        }
    }
}

fn check_sides(from: &Nodes, to: &Nodes) -> Result<(), FaultError> {
    if from.is_empty() || to.is_empty() {
        return Err(FaultError::NoNodes);
    }
    from.shared(to).map_or(Ok(()), |node| Err(FaultError::Overlap { node }))
}

fn check_slow(latency: Duration, jitter: Duration, rate: Option<u64>) -> Result<(), FaultError> {
    if latency.is_zero() && jitter.is_zero() && rate.is_none() {
        return Err(FaultError::Zero { what: "the latency" });
    }
    if rate == Some(0) {
        return Err(FaultError::Zero { what: "the rate" });
    }
    match latency.max(jitter) > MAX_DURATION {
        true => Err(FaultError::TooLong { what: "the latency" }),
        false => Ok(()),
    }
}

fn check_time(what: &'static str, time: Duration) -> Result<(), FaultError> {
    match time {
        Duration::ZERO => Err(FaultError::Zero { what }),
        time if time > MAX_DURATION => Err(FaultError::TooLong { what }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N1: MachineId = MachineId(0);
    const N2: MachineId = MachineId(1);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn each_invalid_value_is_reported() {
        let none = Nodes::default();
        let slow = |latency, jitter, rate| Fault::Slow {
            from: N1.into(),
            to: N2.into(),
            both: true,
            latency,
            jitter,
            rate,
        };
        let flap = |up, down, time| Fault::Flap { from: N1.into(), to: N2.into(), up, down, time };
        let zero = Duration::ZERO;
        let table = [
            (Fault::kill(MachineId(2)), FaultError::UnknownNode { node: MachineId(2), machines: 2 }),
            (Fault::partition(N1, none), FaultError::NoNodes),
            (Fault::reset(N1, [N2, N1]), FaultError::Overlap { node: N1 }),
            (Fault::lose(0, N1, N2), FaultError::Percent { percent: 0 }),
            (Fault::lose(101, N1, N2), FaultError::Percent { percent: 101 }),
            (slow(zero, zero, None), FaultError::Zero { what: "the latency" }),
            (slow(SECOND, zero, Some(0)), FaultError::Zero { what: "the rate" }),
            (slow(SECOND, MAX_DURATION * 2, None), FaultError::TooLong { what: "the latency" }),
            (Fault::pause(N1, zero), FaultError::Zero { what: "the pause" }),
            (Fault::pause(N1, MAX_DURATION + SECOND), FaultError::TooLong { what: "the pause" }),
            (Fault::Starve { node: N1, delay: zero, time: SECOND }, FaultError::Zero { what: "the delay" }),
            (Fault::Starve { node: N1, delay: SECOND, time: zero }, FaultError::Zero { what: "the time" }),
            (Fault::ClockRate { node: N1, per_mille: -501 }, FaultError::Rate { per_mille: -501 }),
            (Fault::WallJump { node: N1, by_ms: 0 }, FaultError::Zero { what: "the jump" }),
            (Fault::WallJump { node: N1, by_ms: i64::MIN }, FaultError::TooLong { what: "the jump" }),
            (flap(zero, SECOND, SECOND), FaultError::Zero { what: "the time up" }),
            (flap(SECOND, zero, SECOND), FaultError::Zero { what: "the time down" }),
            (flap(SECOND, SECOND, zero), FaultError::Zero { what: "the time" }),
        ];
        for (fault, error) in table {
            assert_eq!(fault.check(2), Err(error.clone()), "{fault}");
            assert!(!error.to_string().is_empty());
        }
    }

    #[test]
    fn valid_values_are_allowed() {
        let clock = |per_mille| Fault::ClockRate { node: N1, per_mille };
        for fault in [Fault::Heal, clock(0), clock(500), Fault::lose(100, N1, N2), Fault::mend(N1, N2)] {
            assert_eq!(fault.check(2), Ok(()), "{fault}");
        }
    }
}
