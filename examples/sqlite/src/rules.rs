//! What the SQL of a client may do. Every limit counts work instead of time, so all replicas agree on it.

use crate::request::Revision;
use devts_store::At;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Connection, Error, limits::Limit};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(crate) const MAX_VALUE_BYTES: i32 = 4 << 20;
/// Only the part that is in use takes memory.
const STACK_BYTES: usize = 256 << 20;
const MAX_STEPS: i32 = 100_000_000;
const STEPS_PER_CHECK: i32 = 1000;
const HIDDEN_TABLES: [&str; 3] = ["_devts", "sqlite_dbpage", "dbstat"];
const PRAGMAS: [&str; 6] =
    ["table_info", "table_xinfo", "index_list", "index_info", "quick_check", "integrity_check"];
/// Further pragmas that a query may use, and the settings that it may read.
const QUERY_PRAGMAS: [&str; 3] = ["foreign_key_list", "foreign_key_check", "index_xinfo"];
const QUERY_SETTINGS: [&str; 2] = ["read_uncommitted", "user_version"];

/// The request that a connection is running.
#[derive(Default)]
pub(crate) struct Running {
    /// False while the program runs its own statements.
    pub(crate) is_restricted: bool,
    /// `None` in a query.
    pub(crate) at: Option<At>,
    pub(crate) revision: Revision,
    /// Whether a statement was prepared that can change the schema or the statistics.
    pub(crate) may_have_changed_schema: bool,
    pub(crate) steps: i32,
    pub(crate) result_bytes: usize,
    /// The first limit that the request has exceeded.
    pub(crate) violation: Option<&'static str>,
}

/// Shares the running request with the callbacks of its connection.
#[derive(Clone, Default)]
pub(crate) struct Shared(Arc<Mutex<Running>>);

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Running> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs `work` on a stack for SQLite. Its limits on nested queries, triggers and patterns allow more
/// recursion than the stack of an ordinary thread does, and an overflow would abort every replica.
pub(crate) fn on_large_stack<T>(work: impl FnOnce() -> T) -> T {
    stacker::grow(STACK_BYTES, work)
}

pub(crate) fn enforce(connection: &mut Connection) -> rusqlite::Result<Shared> {
    let shared = Shared::default();
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE_BYTES)?;

    let running = shared.clone();
    connection.authorizer(Some(move |context: AuthContext<'_>| {
        let mut running = running.lock();
        if !running.is_restricted {
            return Authorization::Allow;
        }
        running.may_have_changed_schema |= changes_schema(context);
        match context.action {
            // Skips the table, which the statistics would otherwise list.
            AuthAction::Analyze { table_name: "_devts" } if !running.revision.is_first() => {
                Authorization::Ignore
            }
            _ if is_allowed(context, &running) => Authorization::Allow,
            _ => Authorization::Deny,
        }
    }))?;

    let running = shared.clone();
    let should_interrupt = move || {
        let mut running = running.lock();
        running.steps += if running.is_restricted { STEPS_PER_CHECK } else { 0 };
        if running.is_restricted && running.steps > MAX_STEPS {
            running.violation.get_or_insert("it takes more than 100 million steps: split it");
        }
        running.violation.is_some()
    };
    connection.progress_handler(STEPS_PER_CHECK, Some(should_interrupt))?;

    let running = shared.clone();
    connection.update_hook(Some(move |_, _: &str, _: &str, rowid| {
        if rowid == i64::MAX {
            running.lock().violation.get_or_insert("after the largest rowid, SQLite would pick random ones");
        }
    }))?;
    Ok(shared)
}

/// Refuses other files, transaction control, and state that lives in a connection instead of the database:
/// temporary objects, settings and the buffers of virtual tables.
fn is_allowed(context: AuthContext<'_>, running: &Running) -> bool {
    use AuthAction::*;
    let is_among = |names: &[&str], name: &str| names.iter().any(|listed| listed.eq_ignore_ascii_case(name));
    match context.action {
        Insert { .. } if context.database_name == Some("temp") => false,
        Read { table_name, .. }
        | Insert { table_name }
        | Update { table_name, .. }
        | Delete { table_name }
        | CreateTable { table_name }
        | AlterTable { table_name, .. }
        | DropTable { table_name }
        | CreateIndex { table_name, .. }
        | CreateTrigger { table_name, .. } => {
            let is_hidden_statistics = running.revision.is_first() && is_among(&["sqlite_stat1"], table_name);
            !is_among(&HIDDEN_TABLES, table_name) && !is_hidden_statistics
        }
        Analyze { .. } => !running.revision.is_first(),
        Pragma { pragma_name, .. } if is_among(&PRAGMAS, pragma_name) => true,
        Pragma { pragma_name, pragma_value } if running.at.is_none() => {
            is_among(&QUERY_PRAGMAS, pragma_name)
                || pragma_value.is_none() && is_among(&QUERY_SETTINGS, pragma_name)
        }
        Select | Recursive | Function { .. } | Reindex { .. } => true,
        CreateView { .. } | DropView { .. } | DropIndex { .. } | DropTrigger { .. } => true,
        _ => false,
    }
}

/// Every change of the schema or the statistics writes to a table of SQLite.
fn changes_schema(context: AuthContext<'_>) -> bool {
    use AuthAction::*;
    match context.action {
        Insert { table_name } | Update { table_name, .. } | Delete { table_name } => {
            table_name.starts_with("sqlite_") && table_name != "sqlite_sequence"
        }
        AlterTable { .. } | Analyze { .. } => true,
        _ => false,
    }
}

/// Returns an error that becomes the result of its statement.
pub(crate) fn invalid(text: &str) -> Error {
    Error::ToSqlConversionFailure(text.into())
}
