//! Converts parameters and rows between SQL and rqlite's JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::civil::DateTime;
use jiff::tz::Offset;
use rusqlite::types::{Value as SqlValue, ValueRef};
use serde::Deserialize;
use serde_json::Value;

/// A larger Unix time counts milliseconds instead of seconds.
const MAX_SECONDS: u64 = 1_000_000_000_000;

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
    let is_layout = |text: &str, layout: &str| {
        let fits =
            |(actual, expected): (u8, u8)| actual == expected || expected == b'0' && actual.is_ascii_digit();
        text.len() == layout.len() && text.bytes().zip(layout.bytes()).all(fits)
    };
    let offset = match offset {
        "" | "+00:00" | "-00:00" => "Z",
        _ if is_layout(&offset[1..], "00:00") => offset,
        _ => return None,
    };
    // The parser also accepts the compact forms of ISO 8601 and annotations, which rqlite does not.
    if !is_layout(local.get(..10)?, "0000-00-00") || local.contains('[') {
        return None;
    }
    Some(format!("{}{offset}", local.parse::<DateTime>().ok()?))
}
