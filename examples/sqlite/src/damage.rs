//! Distinguishes a damaged file, which is local, from the inconsistencies that SQL can cause on all replicas.

use rusqlite::{Connection, ErrorCode, Result};

/// The indexes that only copy stored columns of every row. No SQL can make them differ from their table.
const PLAIN_INDEXES: &str = "
    SELECT list.name FROM sqlite_schema AS t, pragma_index_list(t.name) AS list
    WHERE t.type = 'table' AND NOT list.partial AND NOT EXISTS (
        SELECT 1 FROM pragma_index_info(list.name) AS part LEFT JOIN pragma_table_xinfo(t.name) AS c USING (cid)
        WHERE part.cid = -2 OR c.hidden)";

/// Reads the whole database, and returns SQLite's description of the first damage in it.
pub(crate) fn find(connection: &Connection) -> Result<Option<String>> {
    let mut select = connection.prepare(PLAIN_INDEXES)?;
    let endings = select.query_map([], |row| Ok(format!(" index {}", row.get::<_, String>(0)?)))?;
    let endings = endings.collect::<Result<Vec<_>>>()?;
    let is_damage = |problem: &str| {
        problem.starts_with("*** in database")
            || problem.starts_with("row not in PRIMARY KEY order")
            || endings.iter().any(|ending| problem.ends_with(ending))
    };
    let mut check = connection.prepare("PRAGMA integrity_check(2147483647)")?;
    for problem in check.query_map([], |row| row.get::<_, String>(0))? {
        match problem {
            Ok(problem) if is_damage(&problem) => return Ok(Some(problem)),
            Ok(_) => {}
            // An expression in the schema has failed. The structure of the file is checked before any runs.
            Err(error)
                if matches!(error.sqlite_error_code(), Some(ErrorCode::Unknown | ErrorCode::TooBig)) =>
            {
                break;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
