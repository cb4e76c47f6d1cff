//! The due times of a cron expression in a time zone.

use super::dialect;
use croner::parser::{CronParser, FixedTimeRule, Year};
use croner::{Cron, CronError};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use std::fmt;
use std::time::Duration;

/// A time at which a scheduled job is due.
///
/// It is displayed in the schedule's time zone, such as `2026-10-25T03:00:00+01:00`. Use `{due:.10}` to
/// format only the date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due(ZonedDateTime);

impl Due {
    /// Returns the time since the Unix epoch, comparable with [`Cluster::wall`](devts::Cluster::wall).
    pub fn wall(&self) -> Duration {
        Duration::from_secs(self.secs())
    }

    pub(crate) fn secs(&self) -> u64 {
        self.0.timestamp().as_second().try_into().unwrap_or(0)
    }
}

impl fmt::Display for Due {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string())
    }
}

/// Why [`LeaseBuilder::schedule`](crate::LeaseBuilder::schedule) failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScheduleError {
    /// The expression is invalid or ambiguous, or it never comes due.
    Expression {
        /// The expression.
        expression: String,
        /// What is wrong with it.
        cause: String,
    },
    /// There is no time zone with this name.
    Zone(String),
    /// The lease already has a schedule with this expression and time zone.
    Duplicate {
        /// The name of the lease.
        lease: String,
        /// The expression and the time zone.
        schedule: String,
    },
}

impl fmt::Display for ScheduleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ScheduleError::Expression { expression, cause } => write!(
                f,
                "invalid cron expression {expression:?}: {cause}. Expected minute, hour, day of the month, \
                 month and weekday, such as \"30 3 * * MON-FRI\""
            ),
            ScheduleError::Zone(zone) => {
                write!(f, "there is no time zone {zone:?}: use a name such as \"Europe/Berlin\", or \"UTC\"")
            }
            ScheduleError::Duplicate { lease, schedule } => write!(
                f,
                "cannot add the schedule {schedule:?} to the lease {lease:?} twice, because instances could \
                 not tell the two jobs apart: give each job a lease of its own, or do both in one run"
            ),
        }
    }
}

impl std::error::Error for ScheduleError {}

/// A parsed schedule. All times are in seconds since the Unix epoch.
#[derive(Clone, Debug)]
pub(crate) struct CronSchedule {
    cron: Cron,
    zone: TimeZone,
    /// The expression and the zone. Nodes compare it to detect that they have different schedules.
    pub(crate) description: String,
}

impl CronSchedule {
    /// Fails unless a due time follows `now`. One that a time zone skips every year may have existed earlier.
    pub(crate) fn new(expression: &str, zone: &str, now: u64) -> Result<CronSchedule, ScheduleError> {
        let refused = |cause: &str| ScheduleError::Expression {
            expression: expression.into(),
            cause: cause.trim_end_matches('.').into(),
        };
        let normalized = dialect::normalize(expression);
        let parser = CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard);
        let parser = parser.build();
        let cron = parser.parse(&normalized).map_err(|error| match &error {
            CronError::InvalidPattern(cause) | CronError::IllegalCharacters(cause) => refused(cause),
            CronError::ComponentError(cause) => refused(&dialect::locate(&parser, &normalized, cause)),
            other => refused(&other.to_string()),
        })?;
        dialect::check(&normalized).map_err(|cause| refused(&cause))?;
        let description = format!("{normalized} {zone}");
        let times = CronSchedule { cron, zone: find_zone(jiff::tz::db(), zone)?, description };
        times.after(now).map(|_| times).ok_or_else(|| refused("no date matches"))
    }

    fn at(&self, secs: u64) -> Option<ZonedDateTime> {
        let at = Timestamp::from_second(secs.try_into().ok()?).ok()?;
        Some(at.to_zoned_datetime(self.zone.clone()))
    }

    /// Returns the first due time after `secs`.
    pub(crate) fn after(&self, secs: u64) -> Option<Due> {
        self.cron.find_next_occurrence(&self.at(secs)?, false).ok().map(Due)
    }

    /// Returns the last due time at or before `secs`.
    pub(crate) fn until(&self, secs: u64) -> Option<Due> {
        self.cron.find_previous_occurrence(&self.at(secs)?, true).ok().map(Due)
    }

    /// Converts `secs` to this time zone, whether or not the expression matches it.
    pub(crate) fn due(&self, secs: u64) -> Option<Due> {
        self.at(secs).map(Due)
    }

    pub(crate) fn contains(&self, secs: u64) -> bool {
        self.until(secs).is_some_and(|due| due.secs() == secs)
    }
}

/// Prefers the system's database, which gets updates without a rebuild. Some distributions ship legacy names
/// such as `US/Eastern` in a separate package, so the bundled database is the fallback for each name.
fn find_zone(system: &TimeZoneDatabase, name: &str) -> Result<TimeZone, ScheduleError> {
    let zone = system.get(name).or_else(|_| TimeZoneDatabase::bundled().get(name));
    zone.map_err(|_| ScheduleError::Zone(name.into()))
}

#[cfg(test)]
mod tests {
    use super::{CronSchedule, ScheduleError, find_zone};
    use jiff::tz::TimeZoneDatabase;

    /// Noon UTC on the days before Berlin changes its clocks: 02:00 becomes 03:00 in spring, and 03:00
    /// becomes 02:00 in autumn.
    const SPRING: u64 = 1_774_699_200;
    const AUTUMN: u64 = 1_792_843_200;

    /// Returns the due times in the 24 hours after `from`.
    fn day(expression: &str, zone: &str, from: u64) -> Vec<String> {
        let times = CronSchedule::new(expression, zone, SPRING).unwrap();
        let mut all = Vec::new();
        let mut at = from;
        while let Some(due) = times.after(at).filter(|due| due.secs() <= from + 24 * 3600) {
            at = due.secs();
            for late in [0, 1, 59] {
                assert_eq!(times.until(at + late).as_ref(), Some(&due), "{late} s after {due}");
            }
            all.push(due.to_string()[5..].to_owned());
        }
        all
    }

    #[test]
    fn fixed_time_runs_once_across_a_dst_change() {
        let night = |expression, from| day(expression, "Europe/Berlin", from);
        assert_eq!(night("30 2 * * *", SPRING), ["03-29T03:00:00+02:00"]);
        assert_eq!(night("0,30 2 * * *", SPRING), ["03-29T03:00:00+02:00"]);
        assert_eq!(night("30 2 * * *", AUTUMN), ["10-25T02:30:00+02:00"]);
        assert_eq!(night("30 1-3 * * *", AUTUMN).len(), 3);
        assert_eq!(night("30 2 * * *", AUTUMN + 24 * 3600), ["10-26T02:30:00+01:00"]);
    }

    /// An interval is an expression with `*` or `/` in the minute or the hour.
    #[test]
    fn intervals_continue_across_a_dst_change() {
        for (zone, from) in [("Europe/Berlin", SPRING), ("Europe/Berlin", AUTUMN), ("UTC", AUTUMN)] {
            assert_eq!(day("*/30 * * * *", zone, from).len(), 48);
            assert_eq!(day("5 * * * *", zone, from).len(), 24);
        }
        assert_eq!(day("*/30 2 * * *", "Europe/Berlin", SPRING).len(), 0);
        assert_eq!(day("*/30 2 * * *", "Europe/Berlin", AUTUMN).len(), 4);
    }

    #[test]
    fn invalid_schedule_is_rejected_with_its_cause() {
        let text = |expression, zone| CronSchedule::new(expression, zone, SPRING).unwrap_err().to_string();
        for (expression, cause) in [
            ("0 25 * * *", "25"),
            ("0 3 * *", "fields"),
            ("", "empty"),
            ("0 0 30 2 *", "no date matches"),
            ("x", ""),
        ] {
            let text = text(expression, "UTC");
            assert!(text.contains(&format!("{expression:?}")) && text.contains(cause), "{text}");
        }
        assert!(text("0 3 * * *", "Europe/Berln").contains("no time zone \"Europe/Berln\""));
        assert_eq!(CronSchedule::new("@daily", "", SPRING).unwrap_err(), ScheduleError::Zone(String::new()));
    }

    #[test]
    fn zone_missing_from_the_system_comes_from_the_bundled_database() {
        assert!(find_zone(&TimeZoneDatabase::none(), "US/Eastern").is_ok());
        assert!(find_zone(&TimeZoneDatabase::none(), "US/Northern").is_err());
    }

    /// Returns the first three due times of 2026, which starts on a Thursday.
    fn first_three(expression: &str) -> Vec<String> {
        let times = CronSchedule::new(expression, "UTC", SPRING).unwrap();
        let all = std::iter::successors(times.after(1_767_225_600), |due| times.after(due.secs()));
        all.take(3).map(|due| due.to_string()[5..16].to_owned()).collect()
    }

    #[test]
    fn unambiguous_expressions_of_other_dialects_get_their_intended_times() {
        let workdays = ["01-01T09:00", "01-02T09:00", "01-05T09:00"];
        for (expression, intended) in [
            ("0 9 */1 * 1-5", workdays),
            ("0 0 9 */1 * MON-FRI", workdays),
            ("0 0 9 ? * MON-FRI", workdays),
            ("0 0 9 * * 1-5", workdays),
            ("0 9 ? * 1-5", workdays),
            ("0 9 1 * */1", ["01-01T09:00", "02-01T09:00", "03-01T09:00"]),
            ("0 9 */2 * *", ["01-01T09:00", "01-03T09:00", "01-05T09:00"]),
            ("0 9 */2 * +MON", ["01-05T09:00", "01-19T09:00", "02-09T09:00"]),
            ("0 0 9 ? * FRI#3", ["01-16T09:00", "02-20T09:00", "03-20T09:00"]),
            ("0 0 9 ? * 0,6", ["01-03T09:00", "01-04T09:00", "01-10T09:00"]),
            ("*/60 * * * *", ["01-01T01:00", "01-01T02:00", "01-01T03:00"]),
            ("0 */24 * * *", ["01-02T00:00", "01-03T00:00", "01-04T00:00"]),
            ("  0\t9  * * 1-5\r\n", workdays),
        ] {
            assert_eq!(first_three(expression), intended, "{expression:?}");
        }
    }

    #[test]
    fn expressions_that_would_run_at_unintended_times_are_rejected() {
        for (expression, cause) in [
            ("0 0 9 ? * 2-6", "Quartz"),
            ("0 0 9 ? * 1", "Quartz"),
            ("0 0 9 ? * 6L", "Quartz"),
            ("0 0 9 ? * 6#3", "Quartz"),
            ("0 0 9 ? * MON,4", "Quartz"),
            ("*/90 * * * * *", "step 90 exceeds the 60 values of the second"),
            ("*/90 * * * *", "step 90 exceeds the 60 values of the minute"),
            ("5,0-59/120 * * * *", "step 120"),
            ("0 */48 * * *", "step 48"),
            ("0 0 */45 * *", "step 45"),
            ("0 0 1 */18 *", "step 18"),
            ("0 0 * * */14", "step 14"),
            (
                "0 22-1 * * *",
                "hour field \"22-1\" is invalid: Range out of bounds. A range must not end before",
            ),
            ("0 0 9 * * SAT-MON", "weekday field \"SAT-MON\""),
            ("0 9 */2 * 1-5", "both"),
            ("0 9 1 * */2", "both"),
        ] {
            let text = CronSchedule::new(expression, "UTC", SPRING).unwrap_err().to_string();
            assert!(text.contains(cause), "{text}");
        }
    }
}
