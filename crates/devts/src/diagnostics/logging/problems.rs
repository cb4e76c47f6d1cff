//! Rate limiting for problems that may repeat, such as a handler that fails for every event. The first
//! occurrence of each kind is logged immediately, and repetitions are summarized once an hour.

use crate::sync::lock;
use devts_proto::sorted::SortedMap;
use log::Level;
use std::sync::Mutex;
use std::time::Duration;

/// The minimum interval between two log lines for the same kind of problem.
pub(crate) const INTERVAL: Duration = Duration::from_secs(3600);
/// The maximum number of distinct kinds. Peers can cause arbitrarily many, so further ones are grouped
/// together.
const MAX_KINDS: usize = 256;

/// Identifies a kind of problem by log level, log target and key.
type Kind = (Level, &'static str, String);

/// The problems of the last hour.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<SortedMap<Kind, Repeated>>);

/// The occurrences of one kind of problem since it was last logged.
#[derive(Debug)]
struct Repeated {
    /// The time at which the problem was last logged, on the runtime's clock.
    logged: Duration,
    /// The number of occurrences since then.
    count: u64,
    /// The time and text of the last occurrence.
    last: (Duration, String),
}

impl Problems {
    /// Counts a problem. Returns whether it is the first of its kind.
    pub(crate) fn add(&self, now: Duration, mut kind: Kind, text: &str) -> bool {
        let mut kinds = lock(&self.0);
        if kinds.len() >= MAX_KINDS && !kinds.contains_key(&kind) {
            kind.2.clear();
        }
        let Some(known) = kinds.get_mut(&kind) else {
            kinds.insert(kind, Repeated { logged: now, count: 0, last: (now, text.into()) });
            return true;
        };
        known.count += 1;
        known.last = (now, text.into());
        false
    }

    /// Returns a summary line for each kind that was last logged at least `interval` ago. Kinds that have not
    /// recurred are removed.
    pub(crate) fn take_due(&self, now: Duration, interval: Duration) -> Vec<(Level, &'static str, String)> {
        let mut due = Vec::new();
        lock(&self.0).retain(|(level, target, _), repeated| {
            if now.saturating_sub(repeated.logged) < interval {
                return true;
            }
            let Repeated { count, last: (at, text), .. } = repeated;
            if *count == 0 {
                return false;
            }
            let minutes = now.saturating_sub(*at).as_secs() / 60;
            due.push((*level, *target, format!("{text} ({count} more, the last one {minutes} min ago)")));
            (repeated.logged, repeated.count) = (now, 0);
            true
        });
        due
    }

    /// Returns the time and text of the last occurrence of each kind.
    pub(crate) fn last(&self) -> Vec<(Duration, String)> {
        lock(&self.0).values().map(|repeated| repeated.last.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{INTERVAL, MAX_KINDS, Problems};
    use log::Level;
    use std::time::Duration;

    fn kind(kind: impl ToString) -> super::Kind {
        (Level::Warn, "devts::node", kind.to_string())
    }

    #[test]
    fn repeated_problems_are_logged_once_per_hour() {
        let problems = Problems::default();
        let mut lines = Vec::new();
        for second in 0..=3 * 3600 {
            let now = Duration::from_secs(second);
            if second % 10 == 0 && second < 4000 && problems.add(now, kind("a"), &format!("at {second}")) {
                lines.push((second, "first".into()));
            }
            lines.extend(problems.take_due(now, INTERVAL).into_iter().map(|(.., text)| (second, text)));
        }
        let expected = [
            (0, "first"),
            (3600, "at 3600 (360 more, the last one 0 min ago)"),
            (7200, "at 3990 (39 more, the last one 53 min ago)"),
        ];
        assert_eq!(lines, expected.map(|(second, line)| (second, line.to_owned())));
        assert!(problems.add(Duration::from_hours(3), kind("a"), ""), "the kind should have expired");
    }

    #[test]
    fn number_of_problem_kinds_is_bounded() {
        let problems = Problems::default();
        let first = (0..10_000).filter(|number| problems.add(Duration::ZERO, kind(number), "")).count();
        assert_eq!(first, MAX_KINDS + 1);
    }
}
