//! Replaces the SQL functions whose results would differ between replicas. Unlike rewriting the SQL, this
//! also covers defaults, triggers, views, and a `'now'` that comes from a parameter or a row.

use crate::rules::{MAX_VALUE_BYTES, Shared};
use devts_store::At;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Error, Result, params_from_iter};
use std::sync::{Arc, Mutex, PoisonError};

const TIME_FUNCTIONS: [&str; 7] =
    ["date", "time", "datetime", "julianday", "unixepoch", "strftime", "timediff"];
/// Each keyword for the current time, with the time function that it calls.
const TIME_KEYWORDS: [(&str, &str); 3] =
    [("current_date", "date"), ("current_time", "time"), ("current_timestamp", "datetime")];
const LOCAL_FUNCTIONS: &str = "total_changes sqlite_version sqlite_source_id sqlite_compileoption_get \
                               sqlite_compileoption_used fts3_tokenizer fts5_source_id fts5_locale";

/// SQLite keeps such a function out of indexes and generated columns.
const VOLATILE: FunctionFlags = FunctionFlags::SQLITE_UTF8;
const DETERMINISTIC: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DETERMINISTIC);

pub(crate) struct Functions {
    running: Shared,
    /// A connection that still has SQLite's own time functions.
    builtins: Arc<Mutex<Connection>>,
}

impl Functions {
    pub(crate) fn replace(connection: &Connection, running: &Shared) -> Result<Functions> {
        let builtins = Arc::new(Mutex::new(Connection::open_in_memory()?));
        let functions = Functions { running: running.clone(), builtins };
        // `abs(random())` would overflow for `i64::MIN`.
        functions.define(connection, "random", 0, VOLATILE, |_, at| {
            Ok((at.random() as i64).max(-i64::MAX).into())
        })?;
        functions.define(connection, "randomblob", 1, VOLATILE, random_blob)?;
        functions.define_time_functions(connection, VOLATILE)?;
        for (keyword, builtin) in TIME_KEYWORDS {
            functions.define(connection, keyword, -1, VOLATILE, functions.time_function(builtin))?;
        }
        for name in LOCAL_FUNCTIONS.split(' ') {
            functions.define(connection, name, -1, VOLATILE, move |_, _| Err(differs(name)))?;
        }
        Ok(functions)
    }

    /// Declares the time functions as deterministic while `work` defines or loads a schema, which SQLite
    /// would otherwise reject for an index on `date(column)`.
    ///
    /// They are not declared so for good, because that changes query plans, and with them the effect of
    /// stored commands.
    pub(crate) fn allowing_indexes<T>(
        &self,
        connection: &Connection,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        self.define_time_functions(connection, DETERMINISTIC)?;
        let result = work();
        self.define_time_functions(connection, VOLATILE)?;
        result
    }

    fn define_time_functions(&self, connection: &Connection, flags: FunctionFlags) -> Result<()> {
        TIME_FUNCTIONS
            .into_iter()
            .try_for_each(|name| self.define(connection, name, -1, flags, self.time_function(name)))
    }

    fn time_function(&self, name: &'static str) -> impl Fn(&Context<'_>, &mut At) -> Result<Value> + use<> {
        let builtins = self.builtins.clone();
        move |call, at| call_at(&builtins.lock().unwrap_or_else(PoisonError::into_inner), name, call, at)
    }

    fn define(
        &self,
        connection: &Connection,
        name: &str,
        arguments: i32,
        flags: FunctionFlags,
        function: impl Fn(&Context<'_>, &mut At) -> Result<Value> + Send + 'static,
    ) -> Result<()> {
        let running = self.running.clone();
        connection.create_scalar_function(name, arguments, flags, move |call| {
            function(call, running.lock().at.as_mut().expect("only requests call functions"))
        })
    }
}

/// Takes a name in lowercase.
pub(crate) fn is_time_function(name: &str) -> bool {
    TIME_FUNCTIONS.contains(&name)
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
