//! Reuses prepared statements within a batch, where clients tend to repeat them with other parameters.
//!
//! Replicas cut their batches differently, so a reused statement must behave exactly like a new one. The
//! cache of `rusqlite` cannot ensure that. It is also shared with the program's own statements, so a client
//! could run one of those without passing the authorizer.

use crate::request::Revision;
use crate::rules::{Shared, invalid};
use crate::sql;
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::{Batch, Connection, Error, Result, Statement, StatementStatus};
use std::cell::RefCell;

const CAPACITY: usize = 32;
/// Other statements, such as pragmas, can take effect while they are prepared.
const REUSABLE: [&str; 4] = ["insert", "replace", "update", "delete"];

struct Kept<'c> {
    sql: String,
    /// The revision whose rules have allowed the statement.
    revision: Revision,
    statement: Statement<'c>,
}

pub(crate) struct Prepared<'c> {
    connection: &'c Connection,
    kept: RefCell<Vec<Kept<'c>>>,
}

impl<'c> Prepared<'c> {
    pub(crate) fn new(connection: &'c Connection) -> Prepared<'c> {
        Prepared { connection, kept: RefCell::default() }
    }

    /// Passes the statement with this text to `run`, which must bind all of its parameters.
    pub(crate) fn with<T>(
        &self,
        sql: &str,
        running: &Shared,
        run: impl FnOnce(&mut Statement<'_>) -> Result<T>,
    ) -> Result<T> {
        let mut kept = self.kept.borrow_mut();
        let revision = running.lock().revision;
        let found = kept.iter().position(|kept| kept.sql == sql && kept.revision == revision);
        let steps_before = running.lock().steps;
        let mut entry = match found {
            Some(index) => kept.swap_remove(index),
            None => Kept { sql: sql.into(), revision, statement: prepare(self.connection, sql)? },
        };
        // Preparing a complex statement counts towards the step limit, so reusing it would save steps.
        let has_prepared_for_free = running.lock().steps == steps_before;
        let result = run(&mut entry.statement);
        // SQLite prepares a statement again if its query plan depends on the values of the parameters.
        let has_fixed_plan = entry.statement.get_status(StatementStatus::RePrepare) == 0;
        let is_reusable = found.is_some() || REUSABLE.iter().any(|keyword| sql::starts_with(sql, keyword));
        if running.lock().may_have_changed_schema {
            kept.clear();
        } else if is_reusable && has_fixed_plan && has_prepared_for_free && kept.len() < CAPACITY {
            // The progress handler runs at multiples of this counter, which must start at zero.
            entry.statement.reset_status(StatementStatus::VmStep);
            kept.push(entry);
        }
        result
    }
}

/// `Connection::prepare` would recurse for each further statement in the text.
fn prepare<'c>(connection: &'c Connection, sql: &str) -> Result<Statement<'c>> {
    let mut batch = Batch::new(connection, sql);
    let statement = batch.next()?.ok_or_else(|| invalid("the statement is empty"))?;
    if batch.next()?.is_some() { Err(Error::MultipleStatement) } else { Ok(statement) }
}
