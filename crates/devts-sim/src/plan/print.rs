//! Formats plans, steps, faults and durations in the text format that `read` parses.

use std::fmt;
use std::time::Duration;

use super::{Plan, Step};
use crate::fault::{Fault, Nodes};

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {} {}", PlanDuration(self.at), self.fault)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Cut { from, to, both } => write!(f, "cut {}", Sides { from, to, both: *both }),
            Fault::Heal => write!(f, "heal"),
            Fault::Mend { from, to, both } => write!(f, "mend {}", Sides { from, to, both: *both }),
            Fault::Slow { from, to, both, latency, jitter, rate } => {
                write!(f, "slow {} latency {}", Sides { from, to, both: *both }, PlanDuration(*latency))?;
                slow_extras(f, *jitter, *rate)
            }
            Fault::Lose { from, to, both, percent } => {
                write!(f, "lose {percent}% {}", Sides { from, to, both: *both })
            }
            Fault::Reset { from, to } => write!(f, "reset {from} from {to}"),
            Fault::Kill { node } => write!(f, "kill {node}"),
            Fault::PowerOff { node } => write!(f, "power off {node}"),
            Fault::Start { node } => write!(f, "start {node}"),
            Fault::Pause { node, time } => write!(f, "pause {node} for {}", PlanDuration(*time)),
            Fault::Starve { node, delay, time } => {
                write!(f, "starve {node} by {} for {}", PlanDuration(*delay), PlanDuration(*time))
            }
            Fault::ClockRate { node, per_mille: 0 } => write!(f, "clock {node} true"),
            Fault::ClockRate { node, per_mille } => {
                let way = if *per_mille > 0 { "fast" } else { "slow" };
                write!(f, "clock {node} {way} {} per mille", per_mille.unsigned_abs())
            }
            Fault::WallJump { node, by_ms } => {
                let sign = if *by_ms < 0 { '-' } else { '+' };
                write!(f, "wall {node} {sign}{}", PlanDuration(Duration::from_millis(by_ms.unsigned_abs())))
            }
            Fault::DiskFull { node, full: true } => write!(f, "disk full {node}"),
            Fault::DiskFull { node, full: false } => write!(f, "disk free {node}"),
            Fault::Flap { from, to, up, down, time } => {
                let up = PlanDuration(*up);
                let down = PlanDuration(*down);
                let time = PlanDuration(*time);
                write!(f, "flap {from} from {to} up {up} down {down} for {time}")
            }
        }
    }
}

fn slow_extras(f: &mut fmt::Formatter<'_>, jitter: Duration, rate: Option<u64>) -> fmt::Result {
    if !jitter.is_zero() {
        write!(f, " jitter {}", PlanDuration(jitter))?;
    }
    rate.map_or(Ok(()), |rate| write!(f, " rate {rate}"))
}

/// Formats the sides of a network fault: `A from B` if it is symmetric, and `A to B` otherwise.
struct Sides<'a> {
    from: &'a Nodes,
    to: &'a Nodes,
    both: bool,
}

impl fmt::Display for Sides<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Sides { from, to, both } = self;
        write!(f, "{from} {} {to}", if *both { "from" } else { "to" })
    }
}

/// Formats a duration as in a plan: `250ms`, `12.5s`, `10m` or `24h`. Durations under ten minutes are not
/// converted to minutes, which makes them easier to compare.
pub(crate) struct PlanDuration(pub(crate) Duration);

impl fmt::Display for PlanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs();
        let nanos = self.0.subsec_nanos();
        match (seconds, nanos) {
            (0, 0) => write!(f, "0s"),
            (0, n) if n % 1_000_000 == 0 => write!(f, "{}ms", n / 1_000_000),
            (0, n) if n % 1_000 == 0 => write!(f, "{}us", n / 1_000),
            (0, n) => write!(f, "{n}ns"),
            (s, 0) if s >= 3_600 && s % 3_600 == 0 => write!(f, "{}h", s / 3_600),
            (s, 0) if s >= 600 && s % 60 == 0 => write!(f, "{}m", s / 60),
            (s, 0) => write!(f, "{s}s"),
            (s, n) => write!(f, "{s}.{}s", format!("{n:09}").trim_end_matches('0')),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::words::time;

    #[test]
    fn durations_round_trip_through_text() {
        let table = [
            (0, "0s"),
            (1, "1ns"),
            (2_000, "2us"),
            (250_000_000, "250ms"),
            (12_500_000_000, "12.5s"),
            (1_000_000_001, "1.000000001s"),
            (90_000_000_000, "90s"),
            (600_000_000_000, "10m"),
            (86_400_000_000_000, "24h"),
        ];
        for (nanos, text) in table {
            let span = Duration::from_nanos(nanos);
            assert_eq!(PlanDuration(span).to_string(), text);
            assert_eq!(time(text), Some(span));
        }
    }
}
