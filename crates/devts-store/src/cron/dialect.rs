//! Cron expressions that parse, but that would not run at the times their author intends.
//!
//! Expressions are copied from crontabs, Quartz, Spring and Kubernetes. Where those dialects agree with each
//! other, we follow them. Where they disagree, we reject the expression instead of guessing.

use croner::parser::CronParser;

/// The name and the number of values of each field. The first field is optional.
const FIELDS: [(&str, u32); 6] =
    [("second", 60), ("minute", 60), ("hour", 24), ("day of the month", 31), ("month", 12), ("weekday", 7)];

/// Collapses whitespace, and replaces `*/1` by `*`.
///
/// The parser treats a day field of `*/1` as a restriction, and runs on the days that match *either* day
/// field. `0 9 */1 * 1-5` would then include weekends.
pub(super) fn normalize(expression: &str) -> String {
    let fields = expression.split_whitespace().map(|field| if field == "*/1" { "*" } else { field });
    fields.collect::<Vec<_>>().join(" ")
}

/// Adds the offending field to an error of the parser, by parsing each field on its own.
pub(super) fn locate(parser: &CronParser, expression: &str, cause: &str) -> String {
    let mut fields = expression.split(' ').rev().zip(FIELDS.iter().enumerate().rev());
    let invalid = fields.find(|(field, (index, _))| {
        let mut alone = ["*"; FIELDS.len()];
        alone[*index] = field;
        parser.parse(&alone.join(" ")).is_err()
    });
    let Some((field, (_, (name, _)))) = invalid else { return cause.into() };
    let advice = if field.contains('-') { " A range must not end before it starts" } else { "" };
    format!("the {name} field {field:?} is invalid: {cause}{advice}")
}

/// Checks a normalized expression that the parser has accepted. The error is the cause, for the user.
pub(crate) fn check(expression: &str) -> Result<(), String> {
    let fields: Vec<&str> = expression.split(' ').collect();
    let [.., day, _month, weekday] = fields[..] else { return Ok(()) }; // a nickname such as `@daily`
    for (field, (name, size)) in fields.iter().rev().zip(FIELDS.iter().rev()) {
        check_steps(field, name, *size)?;
    }
    if fields.len() == FIELDS.len() && day == "?" {
        check_quartz_weekday(weekday)?;
    }
    check_day_fields(day, weekday)
}

/// A step restarts whenever its field wraps around, so `*/90` in the minute field means every 60 minutes.
fn check_steps(field: &str, name: &str, size: u32) -> Result<(), String> {
    let mut steps = field.split(',').filter_map(|item| item.split_once('/')?.1.parse::<u32>().ok());
    match steps.find(|step| *step > size) {
        Some(step) => Err(format!(
            "the step {step} exceeds the {size} values of the {name} field, and a step does not carry over into \
             the next field. Use a step in a larger unit, or several schedules on one lease"
        )),
        None => Ok(()),
    }
}

/// Six fields with `?` are written for Quartz, where Sunday is 1, or for Spring, where Monday is 1.
fn check_quartz_weekday(weekday: &str) -> Result<(), String> {
    // The number after `#` or `/` is a count, not a weekday.
    let days = weekday.split(',').filter_map(|item| item.split(['#', '/']).next());
    let digits: Vec<char> = days.flat_map(str::chars).filter(char::is_ascii_digit).collect();
    // Quartz has no weekday 0.
    if digits.is_empty() || digits.contains(&'0') {
        return Ok(());
    }
    Err(format!(
        "the weekday {weekday:?} is ambiguous next to \"?\", because 1 is Sunday in Quartz and Monday in cron. \
         Write weekdays as names, such as MON-FRI or FRI#3"
    ))
}

/// If one day field is `*/n` and the other is restricted, a crontab runs on the days that match both fields,
/// and Kubernetes on the days that match either.
fn check_day_fields(day: &str, weekday: &str) -> Result<(), String> {
    let is_restricted = |field: &str| !matches!(field, "*" | "?");
    let has_step = day.starts_with("*/") || weekday.starts_with("*/");
    if has_step && is_restricted(day) && is_restricted(weekday) && !weekday.starts_with('+') {
        return Err(format!(
            "cron implementations disagree on whether the day of the month {day:?} and the weekday {weekday:?} \
             must both match. Write \"+{weekday}\" to require both, or replace the \"*\" before the step by a \
             range to accept either"
        ));
    }
    Ok(())
}
