//! Runs the statements of a client on one connection, with parameters and results in rqlite's JSON.

use crate::functions;
use crate::rules::{self, Running, Shared};
use base64::prelude::{BASE64_STANDARD, Engine};
use devts_store::At;
use rusqlite::types::{Value as SqlValue, ValueRef};
use rusqlite::{Connection, Error, ErrorCode, Result, Statement};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const MAX_RESULT_BYTES: usize = 16 << 20;
/// The memory that a value in a result takes in addition to its text or blob.
const VALUE_OVERHEAD: usize = 32;

#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    /// A JSON array. Each item is `"SQL"`, `["SQL", value, ..]` or `["SQL", {"name": value, ..}]`.
    pub(crate) statements: String,
    pub(crate) is_transaction: bool,
}

pub(crate) enum Failure {
    /// The request fails on every replica, and the enclosing transaction cannot continue.
    Aborted(String),
    /// Only this replica has failed, so the error must not become the result of a write.
    Storage(Error),
}

pub(crate) struct Session {
    pub(crate) connection: Connection,
    running: Shared,
    is_spilling: bool,
}

impl Session {
    pub(crate) fn reader(mut connection: Connection) -> devts::Result<Session> {
        Ok(Session { running: rules::enforce(&mut connection)?, connection, is_spilling: true })
    }

    pub(crate) fn writer(connection: Connection) -> devts::Result<Session> {
        let session = Session::reader(connection)?;
        functions::replace(&session.connection, &session.running)?;
        Ok(session)
    }

    /// Sets whether a statement may write to the disk in order to save memory.
    pub(crate) fn set_spilling(&mut self, is_spilling: bool) -> Result<()> {
        self.is_spilling = is_spilling;
        self.connection.pragma_update(None, "cache_spill", if is_spilling { "ON" } else { "OFF" })?;
        self.connection.pragma_update(None, "temp_store", if is_spilling { "FILE" } else { "MEMORY" })
    }

    /// Runs a request within the open transaction of the connection, and returns a result per statement.
    pub(crate) fn run(&self, request: &Request, at: Option<At>) -> Result<Vec<Value>, Failure> {
        let statements: Vec<Value> = serde_json::from_str(&request.statements)
            .map_err(|error| Failure::Aborted(format!("it is not a JSON array: {error}")))?;
        *self.running.lock() = Running { at, ..Running::default() };
        let control = |sql| self.connection.execute_batch(sql).map_err(Failure::Storage);
        let mut results = Vec::new();
        for atomic in statements.chunks(if request.is_transaction { usize::MAX } else { 1 }) {
            // Replicas have to reload the schema at different times, so that must not count as steps.
            control("SAVEPOINT atomic; SELECT 1 FROM sqlite_schema LIMIT 0")?;
            self.running.lock().is_restricted = true;
            let outcome = atomic
                .iter()
                .try_for_each(|statement| self.run_statement(statement).map(|result| results.push(result)));
            self.running.lock().is_restricted = false;
            if let Some(violation) = self.running.lock().violation.take() {
                return Err(Failure::Aborted(violation.into()));
            }
            if let Err(error) = outcome {
                results.push(self.classify(error)?);
                control("ROLLBACK TO atomic")?;
            }
            control("RELEASE atomic")?;
        }
        Ok(results)
    }

    /// Makes an error the result of its statement, if it is deterministic and the request can continue.
    fn classify(&self, error: Error) -> Result<Value, Failure> {
        use ErrorCode::*;
        match error.sqlite_error_code() {
            None | Some(Unknown | ConstraintViolation | TypeMismatch | TooBig) => {}
            Some(AuthorizationForStatementDenied | ParameterOutOfRange | DatabaseLocked) => {}
            Some(DiskFull) if !self.is_spilling => {
                return Err(Failure::Aborted("it adds over 256 MiB, or exhausts an AUTOINCREMENT".into()));
            }
            // SQL alone can cause this, with a new column that changes the meaning of an indexed expression.
            _ if error.sqlite_extended_error_code() == Some(rusqlite::ffi::SQLITE_CORRUPT_INDEX) => {
                return Err(Failure::Aborted("an index does not match its table: run REINDEX".into()));
            }
            _ => return Err(Failure::Storage(error)),
        }
        // `OR ROLLBACK` and `RAISE(ROLLBACK)` ignore savepoints.
        if self.connection.is_autocommit() {
            return Err(Failure::Aborted(error.to_string()));
        }
        Ok(json!({ "error": error.to_string() }))
    }

    fn run_statement(&self, statement: &Value) -> Result<Value> {
        let parts = statement.as_array().map_or(std::slice::from_ref(statement), Vec::as_slice);
        let [Value::String(sql), parameters @ ..] = parts else {
            return Err(invalid("a statement must be a string, or an array that starts with one"));
        };
        // Not cached, because a cached statement would carry its step count into the next request.
        let mut statement = self.connection.prepare(sql)?;
        if !statement.readonly() && self.running.lock().at.is_none() {
            return Err(invalid("cannot write in a query: use /db/execute"));
        }
        bind(&mut statement, parameters)?;
        let changes_before = self.connection.total_changes();
        let values = self.rows(&mut statement)?;
        if statement.column_count() == 0 {
            let changes = self.connection.changes().min(self.connection.total_changes() - changes_before);
            return Ok(
                json!({ "last_insert_id": self.connection.last_insert_rowid(), "rows_affected": changes }),
            );
        }
        let mut names = Vec::new();
        let mut types = Vec::new();
        for column in statement.columns() {
            names.push(column.name().to_owned());
            types.push(column.decl_type().unwrap_or("").to_lowercase());
        }
        Ok(Value::from_iter([
            ("columns", Value::from(names)),
            ("types", types.into()),
            ("values", values.into()),
        ]))
    }

    fn rows(&self, statement: &mut Statement<'_>) -> Result<Vec<Value>> {
        let columns = statement.column_count();
        let convert = |value: ValueRef<'_>| {
            let mut running = self.running.lock();
            running.result_bytes += VALUE_OVERHEAD + value.as_bytes().map_or(0, <[u8]>::len);
            if running.result_bytes > MAX_RESULT_BYTES {
                return Err(invalid(
                    running.violation.get_or_insert("its results exceed 16 MiB: add a LIMIT"),
                ));
            }
            Ok(to_json(value))
        };
        statement
            .raw_query()
            .mapped(|row| (0..columns).map(|index| convert(row.get_ref(index)?)).collect())
            .collect()
    }
}

fn bind(statement: &mut Statement<'_>, parameters: &[Value]) -> Result<()> {
    let count = statement.parameter_count();
    if parameters.len() != count && !matches!(parameters, [Value::Object(_)]) {
        return Err(Error::InvalidParameterCount(parameters.len(), count));
    }
    for index in 1..=count {
        let value = match parameters {
            [Value::Object(named)] => statement.parameter_name(index).and_then(|name| named.get(&name[1..])),
            _ => parameters.get(index - 1),
        };
        let missing = || invalid(&format!("parameter {index} is missing, or has no SQL type"));
        statement.raw_bind_parameter(index, value.and_then(from_json).ok_or_else(missing)?)?;
    }
    Ok(())
}

fn from_json(value: &Value) -> Option<SqlValue> {
    Some(match value {
        Value::Null => SqlValue::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Number(number) if number.is_f64() => number.as_f64()?.into(),
        Value::Number(number) => number.as_i64()?.into(),
        Value::String(text) => text.clone().into(),
        bytes => SqlValue::Blob(Vec::deserialize(bytes).ok()?),
    })
}

fn to_json(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) if number.is_finite() => number.into(),
        ValueRef::Real(infinity) => infinity.to_string().into(),
        ValueRef::Text(text) => String::from_utf8_lossy(text).into(),
        ValueRef::Blob(bytes) => BASE64_STANDARD.encode(bytes).into(),
    }
}

fn invalid(text: &str) -> Error {
    Error::ToSqlConversionFailure(text.into())
}
