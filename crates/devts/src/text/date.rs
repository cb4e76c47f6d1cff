//! Formatting of wall-clock times.

use std::time::Duration;

/// Formats a time since the Unix epoch as a date and time in UTC, to the second.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// assert_eq!(devts::__private::format_utc(Duration::from_secs(86_400)), "1970-01-02 00:00:00 UTC");
/// ```
pub fn format_utc(since_epoch: Duration) -> String {
    let days = since_epoch.as_secs() / 86_400;
    let second = since_epoch.as_secs() % 86_400;
    // Count years from March, so that the leap day is the last day of a year.
    let days = days + 719_468;
    let era = days / 146_097;
    let day = days % 146_097;
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let year = era * 400 + year + month / 10;
    let month = (month + 2) % 12 + 1;
    let hour = second / 3600;
    let minute = second / 60 % 60;
    let second = second % 60;
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC")
}

#[cfg(test)]
mod tests {
    use super::format_utc;
    use std::time::Duration;

    /// The expected values come from `date --utc`.
    #[test]
    fn format_utc_handles_leap_years_and_year_boundaries() {
        let table = [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_399, "2000-02-28 23:59:59 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (951_868_800, "2000-03-01 00:00:00 UTC"),
            (1_798_761_599, "2026-12-31 23:59:59 UTC"),
            (1_798_761_600, "2027-01-01 00:00:00 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ];
        for (seconds, expected) in table {
            assert_eq!(format_utc(Duration::from_secs(seconds)), expected);
        }
    }
}
