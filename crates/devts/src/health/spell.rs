//! `Spell`: a period in which a node is unwell, and the probation after it.

use super::UNWELL_AFTER;
use std::time::Duration;

/// It keeps a node from flapping, because a cause that returns during the probation continues the spell.
#[derive(Debug, Default)]
pub(super) struct Spell(Option<Period>);

#[derive(Clone, Copy, Debug)]
struct Period {
    since: Duration,
    /// When the cause was last seen.
    until: Duration,
    has_cause: bool,
}

impl Spell {
    /// The probation is as long as the spell has been, but at most `longest_probation`. No cause is noticed
    /// within less than [`UNWELL_AFTER`], so that time counts too.
    pub(super) fn review(&mut self, has_cause: bool, longest_probation: Duration, now: Duration) {
        let probation = |period: &Period| longest_probation.min(period.until - period.since + UNWELL_AFTER);
        self.0 = match self.0 {
            period if has_cause => {
                Some(Period { since: period.map_or(now, |period| period.since), until: now, has_cause })
            }
            Some(period) if now < period.until + probation(&period) => Some(Period { has_cause, ..period }),
            _ => None,
        };
    }

    pub(super) fn forgive(&mut self) {
        self.0.take_if(|period| !period.has_cause);
    }

    pub(super) fn is_active(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn has_cause(&self) -> bool {
        self.0.is_some_and(|period| period.has_cause)
    }

    /// Returns the time from the first sight of the cause to the last one.
    pub(super) fn length(&self) -> Duration {
        self.0.map_or(Duration::ZERO, |period| period.until - period.since)
    }
}
