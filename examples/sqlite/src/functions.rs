//! Replaces the SQL functions whose results would differ between replicas. Unlike rewriting the SQL, this
//! also covers defaults, triggers, views, and a `'now'` that comes from a parameter or a row.

use crate::rules::{MAX_VALUE_BYTES, Shared};
use devts_store::At;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Error, Result, params_from_iter};

const TIME_FUNCTIONS: &str =
    "date time datetime julianday unixepoch strftime timediff current_date current_time current_timestamp";
const LOCAL_FUNCTIONS: &str = "total_changes sqlite_version sqlite_source_id sqlite_compileoption_get \
                               sqlite_compileoption_used fts3_tokenizer fts5_source_id fts5_locale";

pub(crate) fn replace(connection: &Connection, running: &Shared) -> Result<()> {
    type Function = Box<dyn Fn(&Context<'_>, &mut At) -> Result<Value> + Send>;
    let define = |name: &str, arguments, function: Function| {
        let running = running.clone();
        // Without the flag for deterministic functions, SQLite keeps them out of indexes.
        connection.create_scalar_function(name, arguments, FunctionFlags::SQLITE_UTF8, move |call| {
            function(call, running.lock().at.as_mut().expect("only requests call functions"))
        })
    };
    // `abs(random())` would overflow for `i64::MIN`.
    define("random", 0, Box::new(|_, at| Ok((at.random() as i64).max(-i64::MAX).into())))?;
    define("randomblob", 1, Box::new(random_blob))?;
    for name in TIME_FUNCTIONS.split(' ') {
        let builtins = Connection::open_in_memory()?;
        let builtin = name.replace("current_", "").replace("timestamp", "datetime");
        define(name, -1, Box::new(move |call, at| call_at(&builtins, &builtin, call, at)))?;
    }
    for name in LOCAL_FUNCTIONS.split(' ') {
        define(name, -1, Box::new(move |_, _| Err(differs(name))))?;
    }
    Ok(())
}

fn random_blob(call: &Context<'_>, at: &mut At) -> Result<Value> {
    // One byte beyond the limit is enough for SQLite to report it.
    let length = call.get::<f64>(0)?.clamp(1.0, f64::from(MAX_VALUE_BYTES + 1)) as usize;
    Ok(Value::Blob(std::iter::repeat_with(|| at.random().to_le_bytes()).flatten().take(length).collect()))
}

/// Calls one of SQLite's own time functions, with the time of the command in place of the current time.
fn call_at(builtins: &Connection, name: &str, call: &Context<'_>, at: &At) -> Result<Value> {
    let now = || {
        let mut select = builtins.prepare_cached("SELECT datetime(?, 'unixepoch', 'subsec')")?;
        select.query_row([at.time().as_secs_f64()], |row| row.get::<_, Value>(0))
    };
    let time_index = usize::from(name == "strftime");
    let mut arguments = Vec::new();
    for index in 0..call.len() {
        let is_time = index == time_index || name == "timediff";
        match &keyword(call.get_raw(index))[..] {
            b"subsec" | b"subsecond" if is_time && name != "timediff" => {
                arguments.extend([now()?, call.get(index)?])
            }
            b"now" | b"subsec" | b"subsecond" if is_time => arguments.push(now()?),
            b"localtime" | b"utc" if index > time_index => return Err(differs("the time zone")),
            _ => arguments.push(call.get(index)?),
        }
    }
    if arguments.len() == time_index {
        arguments.push(now()?);
    }
    let sql = format!("SELECT {name}({})", vec!["?"; arguments.len()].join(","));
    builtins.prepare_cached(&sql)?.query_row(params_from_iter(arguments), |row| row.get(0))
}

/// Reads a value as SQLite does when it looks for a keyword: also from a blob, and up to the first NUL.
fn keyword(value: ValueRef<'_>) -> Vec<u8> {
    let bytes = value.as_bytes().unwrap_or_default();
    bytes.iter().take_while(|byte| **byte != 0).map(u8::to_ascii_lowercase).collect()
}

fn differs(what: &str) -> Error {
    Error::UserFunctionError(format!("cannot use {what} in a write: it can differ between replicas").into())
}
