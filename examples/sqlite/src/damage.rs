//! Distinguishes a damaged file, which is local, from the inconsistencies that SQL can cause on all replicas.

use crate::rules::on_large_stack;
use crate::sql;
use rusqlite::{Connection, Error, ErrorCode, Result};

/// The indexes that no SQL can make differ from their table: those that copy stored columns of every row. A
/// column named `true`, `false` or in double quotes may have been a constant when the index was built.
const PLAIN_INDEXES: &str = r#"
    SELECT i.name FROM sqlite_schema AS i, pragma_index_list(i.tbl_name) AS list USING (name)
    WHERE i.type = 'index' AND NOT list.partial
    AND (i.sql IS NULL OR NOT (i.sql LIKE '%"%' OR i.sql LIKE '%true%' OR i.sql LIKE '%false%'))
    AND NOT EXISTS (
        SELECT 1 FROM pragma_index_info(i.name) AS part LEFT JOIN pragma_table_xinfo(i.tbl_name) AS c USING (cid)
        WHERE part.cid = -2 OR c.hidden)"#;

/// Reads the whole database, and returns SQLite's description of the first damage in it.
pub(crate) fn find(connection: &Connection) -> Result<Option<String>> {
    let mut select = connection.prepare(PLAIN_INDEXES)?;
    let plain_indexes = select.query_map([], |row| row.get(0))?.collect::<Result<Vec<String>>>()?;
    find_with("integrity_check", &plain_indexes, connection)
}

/// Returns the first damage in the structure of the pages. Comparing the indexes with their tables takes far
/// longer, and an index that 0.1.2 has left stale on all replicas must not keep them from sending snapshots.
/// Neither must any other error that SQL can cause.
pub(crate) fn find_in_pages(connection: &Connection) -> Option<String> {
    let check = || {
        connection.pragma_update(None, "ignore_check_constraints", true)?;
        find_with("quick_check", &[], connection)
    };
    on_large_stack(check).unwrap_or_else(|error| match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseCorrupt) => Some(error.to_string()),
        Some(ErrorCode::OperationInterrupted) => None,
        _ => {
            log::warn!("cannot check a snapshot for damage: {error}");
            None
        }
    })
}

fn find_with(pragma: &str, plain_indexes: &[String], connection: &Connection) -> Result<Option<String>> {
    let is_damage = |problem: &str| match stale_index(problem) {
        Some(index) => plain_indexes.iter().any(|plain| plain == index),
        None => problem.starts_with("*** in database") || problem.starts_with("row not in PRIMARY KEY order"),
    };
    let check = |argument: &str| {
        let mut pragma = connection.prepare(&format!("PRAGMA {pragma}({argument})"))?;
        let mut problems = pragma.query_map([], |row| row.get::<_, String>(0))?;
        problems.find(|problem| problem.as_ref().map_or(true, |problem| is_damage(problem))).transpose()
    };
    match check(&i32::MAX.to_string()) {
        Err(error) if is_from_expression(&error) => {}
        damage => return damage,
    }
    // The failing expression belongs to one table, so the others can still be checked.
    let mut select = connection.prepare("SELECT name FROM sqlite_schema WHERE type = 'table'")?;
    for table in select.query_map([], |row| row.get::<_, String>(0))? {
        match check(&sql::quote(&table?)) {
            Err(error) if is_from_expression(&error) => {}
            Ok(None) => {}
            damage => return damage,
        }
    }
    Ok(None)
}

/// Returns whether an expression in the schema cannot be compiled or evaluated, which is no damage.
fn is_from_expression(error: &Error) -> bool {
    matches!(error.sqlite_error_code(), None | Some(ErrorCode::Unknown | ErrorCode::TooBig))
}

/// Returns the index in a problem such as `row 1 missing from index i` or `wrong # of entries in index i`.
fn stale_index(problem: &str) -> Option<&str> {
    let (kind, index) = problem.split_once(" index ")?;
    let is_about_index =
        kind.starts_with("row ") && kind.ends_with(" from") || kind == "wrong # of entries in";
    is_about_index.then_some(index)
}
