//! Parses the durations of options.

use std::time::Duration;

/// Parses a number of seconds, or a number with a unit.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let units =
        [("ms", 0.001), ("s", 1.0), ("m", 60.0), ("min", 60.0), ("h", 3600.0), ("d", 86_400.0), ("", 1.0)];
    let convert = |(unit, seconds): (&str, f64)| {
        let number: f64 = text.trim().strip_suffix(unit)?.trim().parse().ok()?;
        Duration::try_from_secs_f64(number * seconds).ok()
    };
    units.into_iter().find_map(convert).ok_or_else(|| "expected a time such as 90s, 15m, 2h or 7d".into())
}

/// Like [`parse`], and refuses zero.
pub(crate) fn parse_positive(text: &str) -> Result<Duration, String> {
    Some(parse(text)?).filter(|duration| !duration.is_zero()).ok_or_else(|| "expected a positive time".into())
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn times_have_a_unit_or_are_seconds() {
        let millis =
            ["90", "250ms", "1.5s", "2m", "2 min", "1h", "1d"].map(|text| parse(text).unwrap().as_millis());
        assert_eq!(millis, [90_000, 250, 1500, 120_000, 120_000, 3_600_000, 86_400_000]);
        assert!(["", "-1s", "soon", "inf", "nan", "1w"].iter().all(|text| parse(text).is_err()));
    }
}
