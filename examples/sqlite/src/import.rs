//! Prepares a database from another program to become the state of the store.

use crate::{damage, sql};
use devts::{Error, Result};
use rusqlite::Connection;

const TABLES: &str = "SELECT name, type = 'virtual', wr FROM pragma_table_list WHERE type != 'view'";
/// A name for the rowid that no column of the table hides.
const ROWID_NAME: &str = "SELECT column1 FROM (VALUES ('rowid'), ('_rowid_'), ('oid'))
                          WHERE column1 NOT IN (SELECT lower(name) FROM pragma_table_xinfo(?))";

/// Refuses what would stop every replica, or make them differ.
pub(crate) fn check(connection: &Connection) -> Result {
    let mut definitions = connection.prepare("SELECT sql FROM sqlite_schema WHERE sql NOT NULL")?;
    if definitions
        .query_map([], |row| Ok(row.get_ref(0)?.as_str().is_ok()))?
        .any(|is_text| is_text == Ok(false))
    {
        return Err(Error::msg("its schema is not valid UTF-8"));
    }
    let mut tables = connection.prepare(TABLES)?;
    for table in tables.query_map([], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))? {
        let (name, is_virtual, is_without_rowid): (String, bool, bool) = table?;
        if is_virtual {
            return Err(Error::msg(format!(
                "`{name}` is a virtual table, which cannot be replicated: drop it"
            )));
        }
        if !is_without_rowid && has_largest_rowid(connection, &name)? {
            return Err(Error::msg(format!(
                "`{name}` has the largest rowid, after which SQLite picks random ones: give that row another id"
            )));
        }
    }
    match damage::find(connection)? {
        Some(damage) => Err(Error::msg(format!("it is damaged: {damage}"))),
        None => Ok(()),
    }
}

fn has_largest_rowid(connection: &Connection, table: &str) -> Result<bool> {
    let rowid: String = connection.query_row(ROWID_NAME, [table], |row| row.get(0)).map_err(|_| {
        Error::msg(format!("the columns of `{table}` hide all names of its rowid: rename one"))
    })?;
    let select = format!("SELECT 1 FROM {} WHERE {rowid} = {}", sql::quote(table), i64::MAX);
    Ok(connection.prepare(&select)?.exists([])?)
}

/// Returns whether the database has anything besides the table for the position.
pub(crate) fn has_schema(connection: &Connection) -> Result<bool> {
    Ok(connection.prepare("SELECT 1 FROM sqlite_schema WHERE tbl_name != '_devts'")?.exists([])?)
}
