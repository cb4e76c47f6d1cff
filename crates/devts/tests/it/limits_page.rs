//! Checks that the limits page of the manual lists every setting with its default.

use devts::Config;

/// Returns the ways in which the page may write a value: as a string, a duration, a byte size or a count.
fn spellings(value: &str) -> Vec<String> {
    if value.starts_with('"') {
        return vec![value.into()];
    }
    let (digits, unit) =
        value.split_at(value.find(|letter: char| !letter.is_numeric()).unwrap_or(value.len()));
    let number: u64 = digits.parse().unwrap_or_else(|_| panic!("{value} is not a number"));
    match unit {
        "s" if number >= 3600 => vec![format!("{} h", number / 3600)],
        "" if number >= 1 << 20 => vec![format!("{} MiB", number >> 20)],
        "" if number >= 1 << 10 => {
            vec![format!("{} KiB", number >> 10), format!("{} {:03}", number / 1000, number % 1000)]
        }
        _ => vec![format!("{number} {unit}")],
    }
}

#[test]
fn the_limits_page_lists_each_setting_with_its_default() {
    let page = include_str!("../../../../docs/reference/limits.md");
    let config = Config::lan();
    let engine = format!("{:?}", config.engine);
    let top_level = format!("{config:?}");
    let top_level = top_level.replace(&engine, "0");
    for (text, prefix) in [(engine, "engine."), (top_level, "")] {
        let (_, fields) = text.split_once("{ ").expect("a struct has fields");
        for field in fields.replace(['(', ')', '}'], "").split(", ") {
            let Some((name, value)) = field.split_once(": ") else { continue };
            let setting = format!("| `{prefix}{name}` |");
            let is_there = |row: &str| {
                row.contains(&setting) && spellings(value.trim()).iter().any(|text| row.contains(text.trim()))
            };
            let exempt = ["engine", "checksum", "encrypted"].contains(&name);
            assert!(exempt || page.lines().any(is_there), "the page has no row for {setting} with {value}");
        }
    }
}
