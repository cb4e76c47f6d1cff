//! Checks a database from another program before it becomes the state of the store, where a fault in it would
//! reach every replica.

use crate::{damage, sql};
use devts::{Error, Result};
use rusqlite::Connection;

const TABLES: &str = "SELECT name, type = 'virtual', wr FROM pragma_table_list WHERE type != 'view'";

pub(crate) fn check(connection: &Connection) -> Result {
    let mut select = connection.prepare(TABLES)?;
    for table in select.query_map([], |row| Ok((row.get::<_, String>(0)?, row.get(1)?, row.get(2)?)))? {
        let (name, is_virtual, is_without_rowid): (_, bool, bool) = table?;
        if is_virtual {
            return Err(Error::msg(format!(
                "`{name}` is a virtual table, which cannot be replicated: drop it"
            )));
        }
        let largest = format!("SELECT 1 FROM {} WHERE _rowid_ = {}", sql::quote(&name), i64::MAX);
        if !is_without_rowid && connection.prepare(&largest)?.exists([])? {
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
