//! Runs the statements of a request on one connection.
//!
//! A connection keeps the schema and the statistics in memory, and after a change that copy can differ from
//! what a restarted replica loads: `RENAME COLUMN`, for example, loses the samples of `ANALYZE`. The query
//! plan, and so the effect of a write, would differ too. The writer therefore starts every request with a
//! copy that [`Session::load_schema`] has read from the database.
//!
//! SQLite discards its copy when it rolls a change back, and cannot load an index on a time function by
//! itself. So `load_schema` must also follow every such rollback.

use crate::functions::Functions;
use crate::prepared::Prepared;
use crate::request::Request;
use crate::rules::{self, Running, Shared};
use crate::statement::{self, Parameters};
use crate::{schema, sql};
use devts_store::At;
use rusqlite::{Connection, Error, ErrorCode, Result};
use serde_json::{Value, json};

const REFUSED: &str = "most pragmas, temporary objects, virtual tables and internal tables cannot be replicated. \
                       For a transaction, add ?transaction, or put BEGIN and COMMIT into one string";

pub(crate) enum Failure {
    /// The request fails on every replica, and the enclosing transaction cannot continue.
    Aborted(String),
    /// Either the file is damaged, or SQL has made the database inconsistent.
    Corrupt(Error),
    /// Only this replica has failed, so the error must not become the result of a write.
    Storage(Error),
}

/// Why a statement has not completed.
enum Stop {
    /// The error is the statement's result on every replica, and the request can continue.
    Statement(String),
    Request(Failure),
}

pub(crate) struct Session {
    pub(crate) connection: Connection,
    running: Shared,
    /// Only the writer replaces functions.
    functions: Option<Functions>,
    is_spilling: bool,
}

impl Session {
    pub(crate) fn reader(mut connection: Connection) -> devts::Result<Session> {
        Ok(Session {
            running: rules::enforce(&mut connection)?,
            connection,
            functions: None,
            is_spilling: true,
        })
    }

    pub(crate) fn writer(connection: Connection) -> devts::Result<Session> {
        let mut session = Session::reader(connection)?;
        session.functions = Some(Functions::replace(&session.connection, &session.running)?);
        session.load_schema()?;
        Ok(session)
    }

    /// Sets whether a statement may write to the disk in order to save memory.
    pub(crate) fn set_spilling(&mut self, is_spilling: bool) -> Result<()> {
        self.is_spilling = is_spilling;
        self.connection.pragma_update(None, "cache_spill", if is_spilling { "ON" } else { "OFF" })?;
        self.connection.pragma_update(None, "temp_store", if is_spilling { "FILE" } else { "MEMORY" })?;
        self.load_schema()
    }

    /// Replaces the writer's copy of the schema and the statistics with those in the database.
    pub(crate) fn load_schema(&self) -> Result<()> {
        let Some(functions) = &self.functions else { return Ok(()) };
        let load = "PRAGMA writable_schema = RESET; SELECT 1 FROM sqlite_schema LIMIT 0";
        functions.allowing_indexes(&self.connection, || self.connection.execute_batch(load))
    }

    /// Runs a request that only reads, and returns a result per item.
    pub(crate) fn query(&self, request: &Request) -> Result<Vec<Value>, Failure> {
        self.run(request, None, &Prepared::new(&self.connection))
    }

    /// Runs a request within the open transaction of the connection, and returns a result per item.
    pub(crate) fn run(
        &self,
        request: &Request,
        at: Option<At>,
        prepared: &Prepared<'_>,
    ) -> Result<Vec<Value>, Failure> {
        let items: Vec<Value> = serde_json::from_str(&request.statements)
            .map_err(|error| Failure::Aborted(format!("it is not a JSON array: {error}")))?;
        *self.running.lock() = Running { at, revision: request.revision, ..Running::default() };
        let mut results = Vec::new();
        let run = |item, results: &mut Vec<_>| {
            self.run_item(item, request, prepared).map(|result| results.push(result))
        };
        if request.is_transaction {
            let outcome =
                self.in_savepoint(true, || items.iter().try_for_each(|item| run(item, &mut results)));
            results.extend(error_result(outcome)?);
        } else {
            for item in &items {
                let outcome = run(item, &mut results);
                results.extend(error_result(outcome)?);
            }
        }
        self.reload_if_changed()?;
        Ok(results)
    }

    fn reload_if_changed(&self) -> Result<(), Failure> {
        if !self.running.lock().may_have_changed_schema {
            return Ok(());
        }
        self.load_schema().map_err(|error| match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseCorrupt) => Failure::Corrupt(error),
            _ => Failure::Storage(error),
        })
    }

    /// Runs the statements of an item until the first error, and returns the result of the last one.
    ///
    /// [`Request::parse`] has given `BEGIN`, `COMMIT` and `ROLLBACK` these exact spellings.
    fn run_item(&self, item: &Value, request: &Request, prepared: &Prepared<'_>) -> Result<Value, Stop> {
        let (statements, mut parameters) =
            statement::of_item(item, request.revision).map_err(Stop::Statement)?;
        let mut result = None;
        let mut run = |statement| {
            self.run_statement(statement, &mut parameters, prepared).map(|last| result = Some(last))
        };
        let mut remaining = &statements[..];
        while let [statement, rest @ ..] = remaining {
            remaining = rest;
            if *statement == "BEGIN" && !request.revision.is_first() {
                let end = rest.iter().position(|statement| matches!(*statement, "COMMIT" | "ROLLBACK"));
                let end =
                    end.ok_or_else(|| Stop::Statement("BEGIN needs a COMMIT in the same string".into()))?;
                self.in_savepoint(rest[end] == "COMMIT", || {
                    rest[..end].iter().copied().try_for_each(&mut run)
                })?;
                remaining = &rest[end + 1..];
            } else if request.is_transaction {
                run(statement)?;
            } else {
                self.in_savepoint(true, || run(statement))?;
            }
        }
        Ok(result.unwrap_or_else(|| statement::summary(&self.connection, 0)))
    }

    /// Keeps the effects of `work` only if it succeeds and `commits` is set.
    fn in_savepoint(&self, commits: bool, work: impl FnOnce() -> Result<(), Stop>) -> Result<(), Stop> {
        let storage = |error| Stop::Request(Failure::Storage(error));
        let control = |sql| self.connection.prepare_cached(sql).and_then(|mut control| control.execute([]));
        control("SAVEPOINT atomic").map_err(storage)?;
        let outcome = work();
        if let Err(Stop::Request(_)) = outcome {
            return outcome;
        }
        if outcome.is_err() || !commits {
            control("ROLLBACK TO atomic").map_err(storage)?;
            self.reload_if_changed().map_err(Stop::Request)?;
        }
        control("RELEASE atomic").map_err(storage)?;
        outcome
    }

    fn run_statement(
        &self,
        statement: &str,
        parameters: &mut Parameters<'_>,
        prepared: &Prepared<'_>,
    ) -> Result<Value, Stop> {
        self.running.lock().is_restricted = true;
        let mut run = || {
            prepared.with(statement, &self.running, |statement| {
                statement::run(&self.connection, &self.running, statement, parameters)
            })
        };
        let outcome = match &self.functions {
            Some(functions) if self.is_checked_schema_change(statement) => {
                schema::change(&self.connection, functions, statement, run)
            }
            _ => run(),
        };
        self.running.lock().is_restricted = false;
        if let Some(violation) = self.running.lock().violation.take() {
            return Err(Stop::Request(Failure::Aborted(violation.into())));
        }
        outcome.map_err(|error| self.classify(error))
    }

    fn is_checked_schema_change(&self, statement: &str) -> bool {
        !self.running.lock().revision.is_first()
            && (sql::starts_with(statement, "create") || sql::starts_with(statement, "alter"))
    }

    /// Makes an error the result of its statement, if it is deterministic and the request can continue.
    fn classify(&self, error: Error) -> Stop {
        use ErrorCode::*;
        match error.sqlite_error_code() {
            None | Some(Unknown | ConstraintViolation | TypeMismatch | TooBig) => {}
            Some(AuthorizationForStatementDenied | ParameterOutOfRange | DatabaseLocked) => {}
            Some(DiskFull) if !self.is_spilling => {
                return Stop::Request(Failure::Aborted(
                    "it adds over 256 MiB, or exhausts an AUTOINCREMENT".into(),
                ));
            }
            Some(DatabaseCorrupt) => return Stop::Request(Failure::Corrupt(error)),
            _ => return Stop::Request(Failure::Storage(error)),
        }
        let message = match error {
            Error::SqlInputError { msg, .. } => msg, // like rqlite, this does not quote the statement
            _ if error.sqlite_error_code() == Some(AuthorizationForStatementDenied) => {
                format!("{error}: {REFUSED}")
            }
            _ => error.to_string(),
        };
        // `OR ROLLBACK` and `RAISE(ROLLBACK)` ignore savepoints.
        if self.connection.is_autocommit() {
            Stop::Request(Failure::Aborted(message))
        } else {
            Stop::Statement(message)
        }
    }
}

/// Returns the result for a statement that has failed.
fn error_result(outcome: Result<(), Stop>) -> Result<Option<Value>, Failure> {
    match outcome {
        Ok(()) => Ok(None),
        Err(Stop::Statement(error)) => Ok(Some(json!({ "error": error }))),
        Err(Stop::Request(failure)) => Err(failure),
    }
}
