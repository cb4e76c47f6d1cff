//! Runs a single statement with its parameters, and builds its result.

use crate::request::Revision;
use crate::rules::{Shared, invalid};
use crate::values;
use rusqlite::{Connection, Error, Result, Statement};
use serde_json::{Value, json};

const MAX_RESULT_BYTES: usize = 16 << 20;
/// The memory that a value in a result takes in addition to its text or blob.
const VALUE_OVERHEAD: usize = 32;

/// The parameters of an item. The statements of a script share the named ones, and take the positional ones
/// in turn.
pub(crate) struct Parameters<'a> {
    remaining: &'a [Value],
    is_for_script: bool,
}

/// Returns the statements and the parameters in an item of a request.
pub(crate) fn of_item(item: &Value, revision: Revision) -> Result<(Vec<&str>, Parameters<'_>), String> {
    match item.as_array().map_or(std::slice::from_ref(item), Vec::as_slice) {
        [Value::String(sql), remaining @ ..] => {
            Ok((vec![sql], Parameters { remaining, is_for_script: false }))
        }
        [Value::Array(script), remaining @ ..] if !revision.is_first() => Ok((
            script.iter().filter_map(Value::as_str).collect(),
            Parameters { remaining, is_for_script: true },
        )),
        _ => Err("a statement must be a string, or an array that starts with one".into()),
    }
}

pub(crate) fn run(
    connection: &Connection,
    running: &Shared,
    statement: &mut Statement<'_>,
    parameters: &mut Parameters<'_>,
) -> Result<Value> {
    if !statement.readonly() && running.lock().at.is_none() {
        return Err(invalid("cannot write in a query: use /db/execute"));
    }
    parameters.bind(statement)?;
    let changes_before = connection.total_changes();
    let rows = rows(statement, running)?;
    if statement.column_count() > 0 {
        return Ok(rows);
    }
    Ok(summary(connection, connection.changes().min(connection.total_changes() - changes_before)))
}

/// Returns the result of a statement that has no columns.
pub(crate) fn summary(connection: &Connection, rows_affected: u64) -> Value {
    json!({ "last_insert_id": connection.last_insert_rowid(), "rows_affected": rows_affected })
}

impl Parameters<'_> {
    fn bind(&mut self, statement: &mut Statement<'_>) -> Result<()> {
        let count = statement.parameter_count();
        let supplied = self.remaining;
        if !matches!(supplied, [Value::Object(_)]) {
            if supplied.len() < count || supplied.len() > count && !self.is_for_script {
                return Err(Error::InvalidParameterCount(supplied.len(), count));
            }
            self.remaining = &supplied[count..];
        }
        for index in 1..=count {
            let value = match supplied {
                [Value::Object(named)] => {
                    statement.parameter_name(index).and_then(|name| named.get(&name[1..]))
                }
                _ => supplied.get(index - 1),
            };
            let missing = || invalid(&format!("parameter {index} is missing, or has no SQL type"));
            statement.raw_bind_parameter(index, value.and_then(values::from_json).ok_or_else(missing)?)?;
        }
        Ok(())
    }
}

/// Runs the statement to its end.
fn rows(statement: &mut Statement<'_>, running: &Shared) -> Result<Value> {
    let mut names = Vec::new();
    let mut declared = Vec::new();
    for column in statement.columns() {
        names.push(column.name().to_owned());
        declared.push(column.decl_type().unwrap_or("").to_lowercase());
    }
    let mut types = declared.clone();
    let mut converted_rows = Vec::new();
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        let mut converted = Vec::new();
        for (index, declared) in declared.iter().enumerate() {
            let value = row.get_ref(index)?;
            count_result_bytes(running, VALUE_OVERHEAD + value.as_bytes().map_or(0, <[u8]>::len))?;
            if declared.is_empty() && converted_rows.is_empty() {
                types[index] = values::type_name(value).into();
            }
            converted.push(values::to_json(value, declared));
        }
        converted_rows.push(converted);
    }
    Ok(Value::from_iter([
        ("columns", Value::from(names)),
        ("types", types.into()),
        ("values", converted_rows.into()),
    ]))
}

fn count_result_bytes(running: &Shared, bytes: usize) -> Result<()> {
    let mut running = running.lock();
    running.result_bytes += bytes;
    if running.result_bytes > MAX_RESULT_BYTES {
        return Err(invalid(running.violation.get_or_insert("its results exceed 16 MiB: add a LIMIT")));
    }
    Ok(())
}
