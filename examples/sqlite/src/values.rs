//! Converts parameters and rows between SQL and rqlite's JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use rusqlite::types::{Value as SqlValue, ValueRef};
use serde::Deserialize;
use serde_json::Value;

/// A larger Unix time counts milliseconds instead of seconds.
const MAX_SECONDS: u64 = 1_000_000_000_000;
/// The forms of a time that rqlite recognizes. The parser of `jiff` accepts further ones.
const LAYOUTS: [&str; 3] = ["9999-19-39", "9999-19-39 29:59", "9999-19-39 29:59:59"];

pub(crate) fn from_json(value: &Value) -> Option<SqlValue> {
    Some(match value {
        Value::Null => SqlValue::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Number(number) if number.is_f64() => number.as_f64()?.into(),
        Value::Number(number) => number.as_i64()?.into(),
        Value::String(text) => text.clone().into(),
        bytes => SqlValue::Blob(Vec::deserialize(bytes).ok()?),
    })
}

/// Converts a value from a column with this declared type, in lowercase.
pub(crate) fn to_json(value: ValueRef<'_>, declared_type: &str) -> Value {
    if matches!(declared_type, "date" | "datetime" | "timestamp")
        && let Some(time) = rfc_3339(value)
    {
        return time.into();
    }
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) if declared_type == "boolean" => (number > 0).into(),
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) if number.is_finite() => number.into(),
        ValueRef::Real(infinity) => infinity.to_string().into(),
        ValueRef::Text(text) => String::from_utf8_lossy(text).into(),
        ValueRef::Blob(bytes) => BASE64_STANDARD.encode(bytes).into(),
    }
}

/// Returns the type that a column without a declared one has, if this is the value in its first row.
pub(crate) fn type_name(value: ValueRef<'_>) -> &'static str {
    match value {
        ValueRef::Null => "",
        ValueRef::Integer(_) => "integer",
        ValueRef::Real(_) => "real",
        ValueRef::Text(_) => "text",
        ValueRef::Blob(_) => "blob",
    }
}

fn rfc_3339(value: ValueRef<'_>) -> Option<String> {
    let time = match value {
        ValueRef::Integer(time) if time.unsigned_abs() > MAX_SECONDS => {
            jiff::Timestamp::from_millisecond(time)
        }
        ValueRef::Integer(time) => jiff::Timestamp::from_second(time),
        ValueRef::Text(text) => return text_to_rfc_3339(str::from_utf8(text).ok()?),
        _ => return None,
    };
    Some(format!("{}Z", Offset::UTC.to_datetime(time.ok()?)))
}

/// Accepts a date with an optional time and offset, as in `2004-02-14 07:15:00.5-03:30`.
fn text_to_rfc_3339(text: &str) -> Option<String> {
    let text = text.strip_suffix('Z').unwrap_or(text);
    let offset_start = text.rfind(['+', '-']).filter(|start| *start > "2004-02-14".len());
    let (local, offset) = text.split_at(offset_start.unwrap_or(text.len()));
    let (whole_seconds, fraction) = local.split_once('.').unwrap_or((local, "0"));
    let is_time = LAYOUTS.iter().any(|layout| fits(whole_seconds, layout)) && fraction.parse::<u64>().is_ok();
    let offset = match offset {
        "" | "+00:00" | "-00:00" => "Z",
        _ if fits(&offset[1..], "29:59") => offset,
        _ => return None,
    };
    Some(format!("{}{offset}", local.parse::<DateTime>().ok().filter(|_| is_time)?))
}

/// Each digit of a layout is the highest one for its place, and its space also stands for a `T`.
fn fits(text: &str, layout: &str) -> bool {
    let is_allowed = |(actual, expected): (u8, u8)| match expected {
        b'0'..=b'9' => (b'0'..=expected).contains(&actual),
        b' ' => matches!(actual, b' ' | b'T'),
        _ => actual == expected,
    };
    text.len() == layout.len() && text.bytes().zip(layout.bytes()).all(is_allowed)
}
