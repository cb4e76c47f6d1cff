//! The page of limits lists every setting with its default.

use devts::Config;

/// The forms in which the page can write a value: a text, a time, a number of bytes or a count.
fn spellings(value: &str) -> Vec<String> {
    if value.starts_with('"') {
        return vec![value.into()];
    }
    let (digits, unit) =
        value.split_at(value.find(|letter: char| !letter.is_numeric()).unwrap_or(value.len()));
    let number: u64 = digits.parse().unwrap_or_else(|_| panic!("{value} is no number"));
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
    let (engine, own) = (format!("{:?}", config.engine), format!("{config:?}"));
    let own = own.replace(&engine, "0");
    for (text, prefix) in [(engine, "engine."), (own, "")] {
        let (_, fields) = text.split_once("{ ").expect("a struct has fields");
        for field in fields.replace(['(', ')', '}'], "").split(", ") {
            let Some((name, value)) = field.split_once(": ") else { continue };
            let setting = format!("| `{prefix}{name}` |");
            let is_there = |row: &str| {
                row.contains(&setting) && spellings(value.trim()).iter().any(|text| row.contains(text.trim()))
            };
            let exempt = ["engine", "checksum", "encrypted"].contains(&name);
            assert!(exempt || page.lines().any(is_there), "the page has no row of {setting} with {value}");
        }
    }
}
