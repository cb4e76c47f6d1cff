//! The command of the store, and its conversion from the body of an HTTP request.
//!
//! Replicas replay stored commands, and two releases share a cluster during an upgrade, so the effect of a
//! command must never change. A fix therefore belongs in the conversion, which runs once, before the command
//! is submitted. Where that is not enough, it needs a new [`Revision`].
//!
//! A revision takes effect in two ways. The operator submits [`Request::use_revision`] after an upgrade,
//! which stores the revision in the database as the minimum for all later writes. Only that command waits for
//! all replicas, so this is how to fix ordinary writes. A request that cannot run correctly under an earlier
//! revision names its own, and is refused until all replicas know it.

use crate::sql;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Statements of a dump that are not needed here. Foreign keys are already off. Dumps make the schema
/// writable only to create `sqlite_sequence`, which SQLite also creates with the first `AUTOINCREMENT`.
const DUMP_SETUP: [&str; 4] = [
    "pragma foreign_keys = off",
    "pragma foreign_keys = 0",
    "pragma writable_schema =",
    "create table if not exists sqlite_sequence",
];

/// The statements that a store on full volumes still accepts.
const REMOVALS: [&str; 4] = ["delete", "drop", "begin", "commit"];

#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    /// A JSON array. Each item is `"SQL"`, `["SQL", value, ..]` or `["SQL", {"name": value, ..}]`, with one
    /// statement. From the second revision on, a *script*, which is an array of statements, can take the
    /// place of `"SQL"`.
    pub(crate) statements: String,
    pub(crate) is_transaction: bool,
    #[serde(default, skip_serializing_if = "Revision::is_first")]
    pub(crate) revision: Revision,
    /// Raises the revision in the database. This is a field, because stored commands are not an enum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) use_revision: Option<Revision>,
}

/// The rules under which a request runs. The store refuses a revision while any node does not know it, so a
/// request gets the first one that can run it correctly. The store recognizes a new revision by the name
/// of its variant, so a plain number would not do.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Revision {
    #[default]
    First = 1,
    /// Adds scripts, statistics, and the rules for schema changes in `schema.rs`.
    Second = 2,
}

impl Revision {
    pub(crate) fn from_number(number: u8) -> Option<Revision> {
        [Revision::First, Revision::Second].into_iter().find(|revision| *revision as u8 == number)
    }

    pub(crate) fn is_first(&self) -> bool {
        *self == Revision::First
    }
}

impl Request {
    /// Returns the command after which every write runs under this revision or a later one.
    pub(crate) fn use_revision(revision: Revision) -> Request {
        Request {
            statements: "[]".into(),
            is_transaction: false,
            revision: Revision::First,
            use_revision: Some(revision),
        }
    }

    /// Returns whether all statements are `DELETE` or `DROP`, apart from those of a transaction.
    pub(crate) fn only_removes_data(&self) -> bool {
        let removes = |statement: &str| REMOVALS.iter().any(|keyword| sql::starts_with(statement, keyword));
        let item_removes = |item: &Value| match item.get(0).unwrap_or(item) {
            Value::Array(script) => script.iter().filter_map(Value::as_str).all(removes),
            statement => statement.as_str().is_some_and(removes),
        };
        // The first word rules out an ordinary write, which then need not be parsed.
        removes(self.statements.trim_start_matches(['[', '"']))
            && serde_json::from_str(&self.statements)
                .is_ok_and(|items: Vec<Value>| items.iter().all(item_removes))
    }

    /// Fails with a message for the client if the body is not an array of statements in rqlite's JSON.
    pub(crate) fn parse(body: &str, is_transaction: bool) -> Result<Request, String> {
        let items: Vec<Value> =
            serde_json::from_str(body).map_err(|error| format!("the body is not a JSON array: {error}"))?;
        if items.is_empty() {
            return Err("the request has no statements".into());
        }
        let mut converted = Vec::new();
        let mut revision = Revision::First;
        for item in items {
            let mut parts = if let Value::Array(parts) = item { parts } else { vec![item] };
            let [Value::String(text), parameters @ ..] = &mut parts[..] else {
                return Err("a statement must be a string, or an array that starts with one".into());
            };
            if text.is_empty() {
                continue;
            }
            if text.contains('\0') {
                return Err("a statement contains a NUL character, after which SQLite would ignore it".into());
            }
            parameters.iter_mut().for_each(convert_blobs);
            parts[0] = convert_sql(text);
            let is_script = parts[0].is_array();
            if is_script || parts[0].as_str().is_some_and(needs_second_revision) {
                revision = Revision::Second;
            }
            let is_plain = matches!(parts[..], [Value::String(_)]);
            converted.push(if is_plain { parts.remove(0) } else { parts.into() });
        }
        let statements = Value::from(converted).to_string();
        Ok(Request { statements, is_transaction, revision, use_revision: None })
    }
}

fn needs_second_revision(statement: &str) -> bool {
    ["create", "alter", "drop", "analyze"].iter().any(|keyword| sql::starts_with(statement, keyword))
        || sql::mentions(statement, &["sqlite_stat1"])
}

/// Returns a string for a single statement, and a script for any other number.
fn convert_sql(text: &str) -> Value {
    match &sql::split(text)[..] {
        [statement] => hide_position_table(statement).into(),
        statements => statements.iter().filter_map(|statement| convert_in_script(statement)).collect(),
    }
}

/// Leaves out [`DUMP_SETUP`], and gives each kind of transaction control a single spelling.
fn convert_in_script(statement: &str) -> Option<String> {
    let starts_with = |prefix| sql::starts_with(statement, prefix);
    if DUMP_SETUP.into_iter().any(starts_with) {
        return None;
    }
    let options = ["transaction", "deferred", "immediate", "exclusive"];
    let is_option = |token: &str| options.iter().any(|option| option.eq_ignore_ascii_case(token));
    let spellings = [("begin", "BEGIN"), ("commit", "COMMIT"), ("end", "COMMIT"), ("rollback", "ROLLBACK")];
    Some(match spellings.into_iter().find(|(keyword, _)| starts_with(keyword)) {
        Some((_, spelling)) if sql::tokens(statement).skip(1).all(is_option) => spelling.into(),
        _ => hide_position_table(statement),
    })
}

/// Shadows the schema table in a query, because clients dump, migrate or drop every table that it lists.
///
/// A common table expression has no rowid and no schema name, so a query that uses those stays as it is.
fn hide_position_table(statement: &str) -> String {
    const NAMES: [&str; 2] = ["sqlite_master", "sqlite_schema"];
    let is_query = sql::starts_with(statement, "select") || sql::starts_with(statement, "with");
    let needs_real_table =
        |token: &str| !token.starts_with('\'') && sql::mentions(token, &["rowid", "_rowid_", "oid", "main"]);
    if !is_query || !sql::mentions(statement, &NAMES) || sql::tokens(statement).any(needs_real_table) {
        return statement.into();
    }
    let shadow = |name| format!("{name} AS (SELECT * FROM main.{name} WHERE tbl_name != '_devts')");
    let shadows = NAMES.map(shadow).join(", ");
    if sql::starts_with(statement, "select") {
        return format!("WITH {shadows} {statement}");
    }
    let keywords = if sql::starts_with(statement, "with recursive") { 2 } else { 1 };
    let first_table = sql::positioned_tokens(statement).nth(keywords).map_or(statement.len(), |(at, _)| at);
    format!("{} {shadows}, {}", &statement[..first_table], &statement[first_table..])
}

/// Turns the parameters that rqlite takes for blobs, such as `"x'53514C'"`, into arrays of bytes.
fn convert_blobs(parameter: &mut Value) {
    if let Value::Object(named) = parameter {
        named.values_mut().for_each(convert_blobs);
    } else if let Some(bytes) = parameter.as_str().and_then(parse_blob) {
        *parameter = bytes.into();
    }
}

fn parse_blob(text: &str) -> Option<Vec<u8>> {
    let digits = text.trim().strip_prefix(['x', 'X'])?.strip_prefix('\'')?.strip_suffix('\'')?;
    let digit = |character: &u8| char::from(*character).to_digit(16);
    digits
        .as_bytes()
        .chunks(2)
        .map(|pair| Some((digit(&pair[0])? * 16 + digit(pair.get(1)?)?) as u8))
        .collect()
}
