//! Checks and repairs the schema changes that SQLite accepts, although they would later fail a write or make
//! replicas differ. These rules are part of the second [`Revision`](crate::request::Revision).

use crate::functions::{Functions, is_time_function};
use crate::rules::invalid;
use crate::sql;
use rusqlite::{Connection, Result};
use std::collections::BTreeSet;

/// SQLite renames duplicate columns to `name:1` up to this number, and then uses random numbers.
const MAX_DUPLICATE_NUMBER: u32 = 4;
/// How `PRAGMA table_xinfo` marks a generated column whose values are stored.
const STORED: u8 = 3;
const DEFINITIONS: &str = "SELECT sql FROM sqlite_schema
                           WHERE tbl_name = ? COLLATE NOCASE AND type IN ('table', 'index') AND sql NOT NULL";

/// Runs a `CREATE` or `ALTER` statement through `run`. After an error, the caller must roll it back.
pub(crate) fn change<T>(
    connection: &Connection,
    functions: &Functions,
    statement: &str,
    run: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let checked = || {
        let Some(table) = defined_table(statement) else { return run() };
        let before = Names::read(connection, &table)?;
        let result = run()?;
        let after = Names::read(connection, &table)?;
        let is_new_table = before.columns.is_empty();
        if is_new_table && after.has_random_column(statement) {
            return Err(invalid("more than five columns have the same name: rename them with AS"));
        }
        // An `UPDATE` would compute such a column anew without changing its indexes.
        if after.has_stored_column && before.changes_meaning(&after, |names| &names.in_generated_columns) {
            return Err(invalid("this would change what a generated column computes: use another name"));
        }
        if before.changes_meaning(&after, |names| &names.mentioned) {
            connection.execute_batch(&format!("REINDEX main.{}", sql::quote(&table)))?;
        }
        Ok(result)
    };
    // Outside of `allowing_indexes`, SQLite refuses any time function in an index or a generated column.
    if computes_from_clock(statement) { checked() } else { functions.allowing_indexes(connection, checked) }
}

/// Returns the table that a `CREATE TABLE` or `ALTER TABLE` statement names.
fn defined_table(statement: &str) -> Option<String> {
    let prefixes = ["create table if not exists", "create table", "alter table"];
    let prefix = prefixes.into_iter().find(|prefix| sql::starts_with(statement, prefix))?;
    match sql::tokens(statement).skip(prefix.split(' ').count()).take(3).collect::<Vec<_>>()[..] {
        [_, ".", table] | [table, ..] => Some(sql::name(table)),
        [] => None,
    }
}

/// The names in the definitions of a table and its indexes. There are none if the table does not exist.
#[derive(Default)]
struct Names {
    columns: BTreeSet<String>,
    mentioned: BTreeSet<String>,
    in_generated_columns: BTreeSet<String>,
    /// Whether a generated column is `STORED`.
    has_stored_column: bool,
}

impl Names {
    fn read(connection: &Connection, table: &str) -> Result<Names> {
        let mut names = Names::default();
        let mut select = connection.prepare(DEFINITIONS)?;
        for definition in select.query_map([table], |row| row.get::<_, String>(0))? {
            let definition = definition?;
            names.mentioned.extend(sql::tokens(&definition).map(sql::name));
            names.in_generated_columns.extend(operands_of_generated_columns(&definition));
        }
        if !names.mentioned.is_empty() {
            connection.pragma(None, "table_xinfo", table, |column| {
                names.columns.insert(column.get::<_, String>("name")?.to_ascii_lowercase());
                names.has_stored_column |= column.get::<_, u8>("hidden")? == STORED;
                Ok(())
            })?;
        }
        Ok(names)
    }

    /// Returns whether an `ALTER TABLE` may have changed the meaning of one of the selected names.
    ///
    /// `"w"` and `true` each mean a column if the table has one of that name, and otherwise a constant. So an
    /// expression changes its meaning when a name that it keeps mentioning starts or stops being a column.
    /// SQLite would keep the old entries of an index, and later report a corrupt database.
    fn changes_meaning(&self, after: &Names, select: fn(&Names) -> &BTreeSet<String>) -> bool {
        let mut changed = self.columns.symmetric_difference(&after.columns);
        changed.any(|name| select(self).contains(name) && select(after).contains(name))
    }

    /// Returns whether a column has a number in its name that SQLite has drawn at random.
    fn has_random_column(&self, statement: &str) -> bool {
        let is_random = |column: &str| {
            column.rsplit_once(':').is_some_and(|(name, number)| {
                number.parse().is_ok_and(|number: u32| number > MAX_DUPLICATE_NUMBER)
                    && self.columns.contains(&format!("{name}:{MAX_DUPLICATE_NUMBER}"))
            })
        };
        self.columns.iter().any(|column| is_random(column) && !sql::mentions(statement, &[column]))
    }
}

/// Returns the names within each `AS (..)`, apart from strings and functions.
fn operands_of_generated_columns(definition: &str) -> Vec<String> {
    let tokens: Vec<&str> = sql::tokens(definition).collect();
    let mut operands = Vec::new();
    let mut depth = 0;
    for window in tokens.windows(3) {
        let &[previous, token, next] = window else { continue };
        match token {
            "(" if depth > 0 || previous.eq_ignore_ascii_case("as") => depth += 1,
            ")" if depth > 0 => depth -= 1,
            _ if depth > 0 && next != "(" && !token.starts_with('\'') => operands.push(sql::name(token)),
            _ => {}
        }
    }
    operands
}

/// What encloses a token.
#[derive(Clone, Default)]
struct Scope {
    is_index_or_generated: bool,
    is_time_argument: bool,
    /// How many more arguments the enclosing call needs until it has a time. Without one, it uses the current
    /// time.
    missing_arguments: u8,
}

/// Returns whether the statement defines an index or a generated column that uses the current time, as
/// `date('now')`, `date()` and `strftime('%Y')` do.
fn computes_from_clock(statement: &str) -> bool {
    let is_index =
        sql::starts_with(statement, "create index") || sql::starts_with(statement, "create unique");
    let mut scope = Scope { is_index_or_generated: is_index, ..Scope::default() };
    let mut outer_scopes = Vec::new();
    let mut previous = String::new();
    for token in sql::tokens(statement) {
        if token != ")" && (previous == "(" || previous == ",") {
            scope.missing_arguments = scope.missing_arguments.saturating_sub(1);
        }
        let is_now = scope.is_time_argument && matches!(&*token.to_ascii_lowercase(), "'now'" | "\"now\"");
        if scope.is_index_or_generated && (is_now || token == ")" && scope.missing_arguments > 0) {
            return true;
        }
        if token == "(" {
            outer_scopes.push(scope.clone());
            scope.is_index_or_generated |= previous == "as";
            let function = sql::name(&previous);
            scope.is_time_argument |= is_time_function(&function);
            scope.missing_arguments = match function.as_str() {
                "strftime" => 2, // the format comes first
                _ if is_time_function(&function) => 1,
                _ => 0,
            };
        } else if token == ")" {
            scope = outer_scopes.pop().unwrap_or_default();
        }
        previous = token.to_ascii_lowercase();
    }
    false
}
