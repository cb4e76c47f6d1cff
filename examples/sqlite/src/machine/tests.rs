//! The state machine on real files, without a store.

mod compared;
mod generator;
mod imports;
mod random;
mod removals;
mod repeated;
mod results;
mod schemas;
mod scripts;
mod stored;

use super::*;
use crate::request::Revision;
use std::fs;

const ENDLESS: &str = "WITH RECURSIVE r(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM r)";

struct Replica {
    machine: Sqlite,
    directory: Directory,
}

/// Removed on drop.
struct Directory(PathBuf);

impl Replica {
    fn new() -> Replica {
        let mut replica = Replica::open(Directory::new());
        replica.run("CREATE TABLE t (v UNIQUE)");
        replica
    }

    fn imported(sql: &str) -> Replica {
        Replica::open(Directory::with_database("0.db", sql))
    }

    fn open(directory: Directory) -> Replica {
        Replica { machine: Sqlite::open(directory.0.clone()).unwrap(), directory }
    }

    fn reopen(self) -> Replica {
        drop(self.machine);
        Replica::open(self.directory)
    }

    fn submit(&mut self, statements: &Value, is_transaction: bool) -> Vec<Value> {
        let (mut request, at) = command(1, statements);
        request.is_transaction = is_transaction;
        self.machine.apply(vec![(request, at)], b"applied").unwrap().remove(0)
    }

    fn use_revision(&mut self, revision: Revision) {
        let command = (Request::use_revision(revision), At::new(1, Duration::ZERO));
        self.machine.apply(vec![command], b"applied").unwrap();
    }

    fn try_run(&mut self, statement: impl Into<Value>) -> Value {
        self.submit(&json!([statement.into()]), true).remove(0)
    }

    fn run(&mut self, statement: impl Into<Value>) -> Value {
        let mut result = self.try_run(statement);
        assert_eq!(result["error"], Value::Null);
        result["values"].take()
    }

    fn assert_fails(&mut self, sql: &str, reason: &str) {
        let result = self.try_run(sql);
        assert!(result["error"].as_str().is_some_and(|error| error.contains(reason)), "{sql}: {result}");
    }
}

impl Directory {
    fn new() -> Directory {
        Directory(std::env::temp_dir().join(format!("devts-sqlite-{}", fastrand::u64(..))))
    }

    /// Creates the database with plain SQLite.
    fn with_database(name: &str, sql: &str) -> Directory {
        let directory = Directory::new();
        fs::create_dir(&directory.0).unwrap();
        Connection::open(directory.0.join(name)).unwrap().execute_batch(sql).unwrap();
        directory
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn command(index: u64, statements: &Value) -> (Request, At) {
    let request = Request::parse(&statements.to_string(), true).unwrap();
    (request, At::new(index, Duration::from_millis(86_400_250)))
}

#[test]
fn pages_reach_the_database_before_a_sync() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE large (v)");
    // The second round shows that checkpoints continue after the log has restarted.
    for megabytes in [6, 12] {
        replica.run("INSERT INTO large VALUES (zeroblob(3000000)), (zeroblob(3000000))");
        replica.run("INSERT INTO large VALUES (1)");
        replica.machine.checkpoints.finish().unwrap();
        let len = fs::metadata(replica.machine.files.current()).unwrap().len();
        assert!(len > megabytes * 1_000_000, "the database has only {len} bytes");
        replica.machine.sync().unwrap();
    }
}

/// Only macOS acts on this setting, but SQLite reports it everywhere.
#[test]
fn connections_that_run_checkpoints_flush_the_cache_of_the_drive() {
    let mut replica = Replica::new();
    let mut scan = replica.machine.files.pin_for_checkpoint().unwrap();
    let flushes = |connection: &mut Connection, pragma| {
        connection.authorizer(None::<fn(rusqlite::hooks::AuthContext<'_>) -> _>).unwrap();
        connection.pragma_query_value(None, pragma, |row| row.get::<_, bool>(0)).unwrap()
    };
    for pragma in ["checkpoint_fullfsync", "fullfsync"] {
        assert!(flushes(&mut replica.machine.writer.connection, pragma), "{pragma} of the writer");
        assert!(flushes(&mut scan, pragma), "{pragma} of a scan");
    }
}

#[test]
fn results_do_not_depend_on_batches_or_restarts() {
    let requests = [
        json!(["INSERT INTO t VALUES (1), (random()), (randomblob(9))"]),
        json!(["INSERT INTO t VALUES (last_insert_rowid() || '/' || changes())"]),
        json!(["INSERT INTO t VALUES (2)", "INSERT OR ROLLBACK INTO t VALUES (1)"]),
        json!(["INSERT INTO t VALUES (3)", "INSERT INTO t VALUES (1)"]),
        json!([
            "CREATE TABLE c (v REFERENCES t (v) DEFERRABLE INITIALLY DEFERRED)",
            "INSERT INTO c VALUES (9)"
        ]),
        json!(["CREATE TRIGGER no BEFORE DELETE ON t BEGIN SELECT RAISE(ROLLBACK, 'no'); END"]),
        json!(["DELETE FROM t"]),
        json!(["SELECT * FROM t"]),
    ];
    let commands = || (1..).zip(&requests).map(|(index, statements)| command(index, statements));
    let together = Replica::new().machine.apply(commands().collect(), b"applied").unwrap();
    assert_eq!(together[7][0]["values"].as_array().unwrap().len(), 4);

    let mut replica = Replica::new();
    for (command, expected) in commands().zip(together) {
        replica = replica.reopen();
        assert_eq!(replica.machine.apply(vec![command], b"applied").unwrap(), [expected]);
    }
}

#[test]
fn the_current_time_is_that_of_the_command() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE d (a DEFAULT CURRENT_TIMESTAMP, b DEFAULT (unixepoch()), c)");
    replica.run("CREATE TRIGGER stamp AFTER INSERT ON d BEGIN INSERT INTO t VALUES (date('now')); END");
    replica.run(json!(["INSERT INTO d (c) VALUES (date(?, '+1 day'))", "NOW"]));
    assert_eq!(
        replica.run("SELECT * FROM d, t"),
        json!([["1970-01-02 00:00:00", 86_400, "1970-01-03", "1970-01-02"]])
    );
    assert_eq!(
        replica.run(
            "SELECT unixepoch('subsec'), strftime('%Y'), date(x'6e6f770078'), timediff('now', '1970-01-02')"
        ),
        json!([[86_400.25, "1970", "1970-01-02", "+0000-00-00 00:00:00.250"]])
    );
    replica.assert_fails("SELECT time('now', 'localtime')", "can differ");
    replica.assert_fails("SELECT total_changes()", "can differ");
}

#[test]
fn other_files_the_position_and_connection_state_are_out_of_reach() {
    let mut replica = Replica::new();
    let other = replica.directory.0.join("other");
    replica.assert_fails(&format!("ATTACH '{}' AS other", other.display()), "not authorized");
    replica.assert_fails(&format!("VACUUM INTO '{}'", other.display()), "cannot VACUUM");
    replica.assert_fails(&format!("SELECT load_extension('{}')", other.display()), "not authorized");
    assert!(!other.exists());
    replica.assert_fails("SELECT * FROM _devts", "prohibited");
    replica.assert_fails("DELETE FROM sqlite_schema", "may not be modified");
    for sql in [
        "BEGIN",
        "COMMIT",
        "RELEASE atomic",
        "PRAGMA writable_schema = ON",
        "SELECT * FROM pragma_database_list",
        "CREATE TEMP TABLE u (v)",
        "CREATE TABLE temp.u (v)",
        "CREATE TRIGGER temp.u AFTER INSERT ON t BEGIN SELECT 1; END",
        "CREATE VIRTUAL TABLE u USING sqlite_dbpage",
        "UPDATE sqlite_dbpage SET data = zeroblob(4096)",
        "DELETE FROM _DEVTS",
        "DROP TABLE _devts",
        "ALTER TABLE _devts RENAME TO u",
        "CREATE TRIGGER u AFTER INSERT ON _devts BEGIN SELECT 1; END",
    ] {
        replica.assert_fails(sql, "not authorized");
    }
}

#[test]
fn schemas_can_change() {
    let mut replica = Replica::new();
    replica.run("INSERT INTO t SELECT value FROM json_each('[1, 2]')");
    replica.run("ALTER TABLE t ADD COLUMN w NOT NULL DEFAULT 1 CHECK (w > 0)");
    replica.run("ALTER TABLE t RENAME COLUMN w TO x");
    replica.run("CREATE INDEX i ON t (x)");
    replica.run("DROP INDEX i");
    replica.run("ALTER TABLE t DROP COLUMN x");
    replica.run("CREATE VIEW everything AS SELECT * FROM t");
    replica.run("ALTER TABLE t RENAME TO u");
    assert_eq!(replica.run("SELECT * FROM everything"), json!([[1], [2]]));
    replica.run("DROP VIEW everything");
    replica.run("DROP TABLE u");
}

#[test]
fn bad_statements_are_errors_for_their_caller() {
    let mut replica = Replica::new();
    for sql in ["SELEKT", "SELECT ?", "SELECT * FROM pragma_table_info(x'ff')"] {
        replica.assert_fails(sql, "");
    }
    for statement in [json!(["SELECT :a", { "b": 1 }]), json!(["SELECT ?", [256]])] {
        assert!(replica.try_run(statement)["error"].is_string());
    }
    replica.assert_fails("SELECT json_extract('1', x'ff')", "path");
    replica.assert_fails("SELECT date(CAST(x'ff' AS TEXT))", "");
    replica.assert_fails("SELECT zeroblob(1e9)", "too big");
    replica.assert_fails("INSERT INTO t (rowid) VALUES (9223372036854775807), (NULL)", "largest rowid");
    replica.run("CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT)");
    replica.run("INSERT INTO sqlite_sequence VALUES ('a', 9223372036854775807)");
    replica.assert_fails("INSERT INTO a VALUES (NULL)", "AUTOINCREMENT");
    assert_eq!(replica.run("SELECT count(*) FROM t"), json!([[0]]));
}

#[test]
fn an_index_that_sql_has_invalidated_does_not_stop_the_node() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE u (at, x); CREATE INDEX i ON u (at) WHERE date(at) > '1970-01-01'");
    replica.run("INSERT INTO u (at) VALUES ('now')");
    // The search for damage must get past a table that cannot be read.
    replica.run(r#"CREATE TABLE unreadable (v, a AS ("b") NOT NULL); ALTER TABLE unreadable ADD b AS (a)"#);
    replica.assert_fails("PRAGMA integrity_check", "loop");
    // A day earlier, the row does not belong into the index, so its entry stays.
    let (request, _) = command(
        2,
        &json!([
            "DELETE FROM u WHERE rowid = 1",
            "SELECT x FROM u WHERE at > '' AND date(at) > '1970-01-01'"
        ]),
    );
    let replies = replica.machine.apply(vec![(request, At::new(2, Duration::ZERO))], b"applied").unwrap();
    assert!(replies[0][0]["error"].as_str().unwrap().contains("REINDEX"), "{replies:?}");
}

#[test]
fn an_index_that_the_disk_has_damaged_stops_the_node() {
    let mut replica = Replica::new();
    replica.run("INSERT INTO t VALUES ('needle')");
    replica.machine.sync().unwrap();
    let path = replica.machine.files.current();
    let mut bytes = fs::read(&path).unwrap();
    let in_index = bytes.windows(6).rposition(|text| text == b"needle").unwrap();
    bytes[in_index] ^= 1;
    fs::write(path, bytes).unwrap();
    let delete = command(2, &json!(["DELETE FROM t WHERE rowid = 1"]));
    let error = replica.reopen().machine.apply(vec![delete], b"later").unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error}");
}

#[test]
fn a_failed_statement_outside_a_transaction_has_no_effect() {
    let statements =
        json!(["INSERT OR IGNORE INTO t (rowid) VALUES (1), ('text')", "SELECT count(*) FROM t"]);
    let results = Replica::new().submit(&statements, false);
    assert_eq!(results[0]["error"], "datatype mismatch");
    assert_eq!(results[1]["values"], json!([[0]]));
}

#[test]
#[ignore = "slow"]
fn endless_statements_are_rolled_back() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE u (v)");
    replica.assert_fails(&format!("{ENDLESS} INSERT INTO u SELECT n FROM r WHERE n < 9"), "steps");
    replica.assert_fails(&format!("{ENDLESS} INSERT INTO u SELECT zeroblob(1e6) FROM r"), "256 MiB");
    replica.assert_fails(
        &format!("{ENDLESS} INSERT INTO u SELECT n FROM r LIMIT 20 RETURNING zeroblob(1e6)"),
        "16 MiB",
    );
    assert_eq!(replica.run("SELECT count(*) FROM u"), json!([[0]]));
}

#[test]
fn a_damaged_file_is_an_error_of_the_node() {
    let mut replica = Replica::new();
    replica.machine.sync().unwrap();
    let path = replica.machine.files.current();
    let mut bytes = fs::read(&path).unwrap();
    bytes[2 * 4096..].fill(0xff); // everything but the schema and the position
    fs::write(path, bytes).unwrap();
    replica = replica.reopen();
    assert!(replica.machine.apply(vec![command(1, &json!(["INSERT INTO t VALUES (1)"]))], b"later").is_err());
    assert_eq!(replica.machine.applied().unwrap().unwrap(), b"applied");
}

#[test]
fn a_damaged_index_does_not_spread_through_a_snapshot() {
    let mut replica = Replica::new();
    replica.run("INSERT INTO t VALUES ('needle')");
    replica.machine.sync().unwrap();
    let path = replica.machine.files.current();
    let mut bytes = fs::read(&path).unwrap();
    let in_index = bytes.windows(6).rposition(|text| text == b"needle").unwrap();
    bytes[in_index / 4096 * 4096..][..4096].fill(0);
    fs::write(path, &bytes).unwrap();
    let unchecked = devts_store::Snapshot::new([Ok(bytes)].into_iter());
    let error = Replica::new().machine.install(unchecked, b"installed").unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error}");
    let error = replica.reopen().machine.snapshot().unwrap().find_map(Result::err).unwrap();
    assert!(error.to_string().contains("damaged"), "{error}");
}

#[test]
fn overlapping_snapshots_outlive_writes_checkpoints_and_installs() {
    let mut replica = Replica::new();
    let mut snapshots = Vec::new();
    for _ in 0..3 {
        snapshots.push(replica.machine.snapshot().unwrap());
        replica.run("INSERT INTO t VALUES (randomblob(200000 + (SELECT count(*) FROM t)))");
        replica.machine.sync().unwrap();
    }
    for (rows, snapshot) in snapshots.into_iter().enumerate() {
        replica.machine.install(snapshot, b"installed").unwrap();
        replica.machine.sync().unwrap();
        replica = replica.reopen();
        assert_eq!(replica.machine.applied().unwrap().unwrap(), b"installed");
        assert_eq!(replica.run("SELECT count(*) FROM t"), json!([[rows]]));
        assert_eq!(replica.run("PRAGMA integrity_check"), json!([["ok"]]));
    }
    assert_eq!(
        fs::read_dir(&replica.directory.0).unwrap().count(),
        4,
        "the lock, the database, its log and the log's index"
    );
}

#[test]
fn an_interrupted_install_changes_nothing() {
    let mut replica = Replica::new();
    let cut = replica.machine.snapshot().unwrap().chain([Err(Error::msg("cut"))]);
    replica.run("INSERT INTO t VALUES (1)");
    assert!(replica.machine.install(Snapshot::new(cut), b"installed").is_err());
    replica = replica.reopen();
    assert_eq!(replica.machine.applied().unwrap().unwrap(), b"applied");
    assert_eq!(replica.run("SELECT * FROM t"), json!([[1]]));
}
