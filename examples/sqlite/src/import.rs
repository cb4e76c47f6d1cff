//! Prepares a database from another program to become the state of the store.

use crate::{damage, sql};
use devts::{Error, Result};
use rusqlite::Connection;

const TABLES: &str = "SELECT name, type = 'virtual', wr FROM pragma_table_list WHERE type != 'view'";
/// A name for the rowid that no column of the table hides.
const ROWID_NAME: &str = "SELECT column1 FROM (VALUES ('rowid'), ('_rowid_'), ('oid'))
                          WHERE column1 NOT IN (SELECT lower(name) FROM pragma_table_xinfo(?))";
/// The size of a new database, which has a page for the schema and one for the position.
const NEW_DATABASE_BYTES: u32 = 2 * 4096;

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

/// The store starts from the largest database, and one with small pages can be smaller than the new ones of the
/// other instances. Its table for the position then gets a row that only takes space.
pub(crate) fn outgrow_new_databases(connection: &Connection) -> Result {
    if connection.pragma_query_value(None, "page_size", |row| row.get::<_, u32>(0))? < 4096 {
        connection.execute_batch(&format!(
            "CREATE TABLE IF NOT EXISTS _devts AS SELECT NULL AS position, zeroblob({NEW_DATABASE_BYTES}) AS padding"
        ))?;
    }
    Ok(())
}
