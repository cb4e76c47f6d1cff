//! Databases that plain SQLite has created.

use super::*;

pub(super) const DATED: &str = "CREATE TABLE t (v);
    CREATE TABLE events (at, year AS (strftime('%Y', at)));
    CREATE INDEX by_day ON events (date(at));
    INSERT INTO events VALUES ('2020-02-02 10:00')";

/// The two indexes have the rows in opposite orders, and the statistics decide which one [`PICK`] uses.
pub(super) const ANALYZED: &str = "CREATE TABLE t (v);
    CREATE TABLE other (x);
    CREATE TABLE big (id INTEGER PRIMARY KEY, a, b);
    CREATE INDEX by_b ON big (b);
    CREATE INDEX by_a ON big (a);
    WITH RECURSIVE r(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM r LIMIT 500)
    INSERT INTO big SELECT n, n, 500 - n FROM r;
    ANALYZE";
const PICK: &str =
    "INSERT INTO t SELECT id FROM big WHERE a > 1 AND b BETWEEN 1 AND 499 AND a > 0 LIMIT 1 RETURNING v";

fn refusal(directory: &Directory) -> String {
    Sqlite::open(directory.0.clone()).err().expect("the start is refused").to_string()
}

#[test]
fn an_index_on_a_time_function_survives_schema_changes_and_rollbacks() {
    let mut replica = Replica::imported(DATED);
    replica.run("ALTER TABLE t ADD COLUMN w");
    replica.assert_fails("ALTER TABLE t RENAME COLUMN w TO v", "duplicate");
    replica.submit(&json!(["CREATE TABLE u (v)", "SELEKT"]), true);
    replica.run("INSERT INTO events VALUES (datetime('now'))");
    replica
        .assert_fails("CREATE TABLE u (v NOT NULL); INSERT OR ROLLBACK INTO u VALUES (NULL)", "rolled back");
    replica.run("DELETE FROM events WHERE date(at) = '2020-02-02'");
    replica = replica.reopen();
    assert_eq!(replica.run("SELECT year FROM events"), json!([["1970"]]));
    assert_eq!(replica.run("PRAGMA integrity_check"), json!([["ok"]]));
}

#[test]
fn a_running_replica_plans_with_the_same_statistics_as_a_reopened_one() {
    for change in [
        "ALTER TABLE other RENAME COLUMN x TO y",
        "ALTER TABLE other ADD COLUMN y",
        "DELETE FROM sqlite_stat4",
        "DROP INDEX by_a; CREATE INDEX by_a ON big (a)",
        "UPDATE big SET a = 1 WHERE id < 480; ANALYZE",
    ] {
        let mut running = Replica::imported(ANALYZED);
        let mut reopened = Replica::imported(ANALYZED);
        running.run(change);
        reopened.run(change);
        assert_eq!(running.run(PICK), reopened.reopen().run(PICK), "{change}");
    }
}

#[test]
fn tables_with_statistics_can_be_dropped() {
    let mut replica = Replica::imported(ANALYZED);
    replica.run("DROP TABLE other");
    replica.run("DROP TABLE big");
}

#[test]
fn a_database_with_another_name_is_refused_and_kept() {
    for name in ["app.db", "data", "1.sqlite", "007.db"] {
        let directory = Directory::with_database(name, "CREATE TABLE t (v)");
        let refusal = refusal(&directory);
        assert!(refusal.contains(name) && refusal.contains("0.db"), "{refusal}");
        assert!(directory.0.join(name).exists());
    }
}

#[test]
fn other_databases_next_to_the_current_one_are_kept() {
    let mut replica = Replica::new();
    let snapshot = replica.machine.snapshot().unwrap();
    replica.machine.install(snapshot, b"installed").unwrap();
    let copies = ["app.db", "2.sqlite", "02.db"].map(|name| replica.directory.0.join(name));
    for copy in &copies {
        Connection::open(copy).unwrap().execute_batch("CREATE TABLE mine (v)").unwrap();
    }
    let mut replica = replica.reopen();
    replica.run("SELECT * FROM t");
    assert!(copies.iter().all(|copy| copy.exists()));

    drop(replica.machine);
    for name in ["0.db", "2024.db"] {
        let late = replica.directory.0.join(name);
        fs::copy(&copies[0], &late).unwrap();
        assert!(refusal(&replica.directory).contains("already has a database"));
        fs::remove_file(late).unwrap();
    }
}

#[test]
fn a_database_on_which_replicas_would_stop_or_differ_is_refused() {
    for (sql, reason) in [
        ("CREATE TABLE t (v); INSERT INTO t (rowid) VALUES (9223372036854775807)", "largest rowid"),
        (
            "CREATE TABLE _devts (position); CREATE TABLE t (ROWID); INSERT INTO t (oid) VALUES (9223372036854775807)",
            "largest rowid",
        ),
        (
            "CREATE TABLE t (v); PRAGMA writable_schema = ON;
             UPDATE sqlite_schema SET sql = 'CREATE TABLE t (v caf' || x'e9' || ')'",
            "UTF-8",
        ),
        ("CREATE VIRTUAL TABLE words USING fts5(text)", "virtual table"),
        (
            "CREATE TABLE t (a, b); CREATE INDEX i ON t (a); INSERT INTO t VALUES (1, 2);
             PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = 'CREATE INDEX i ON t (b)' WHERE name = 'i'",
            "damaged",
        ),
    ] {
        let directory = Directory::with_database("0.db", sql);
        for _start in 0..2 {
            assert!(refusal(&directory).contains(reason), "{}", refusal(&directory));
        }
    }
}

#[test]
fn any_database_with_a_table_is_declared_as_an_import() {
    let mut small = Replica::imported("PRAGMA page_size = 512; CREATE TABLE t (v)");
    assert!(small.machine.is_import().unwrap());
    assert!(!Replica::open(Directory::new()).reopen().machine.is_import().unwrap());
    assert_eq!(small.machine.applied().unwrap(), None);
    small.run("INSERT INTO t VALUES (1)");
    assert_eq!(small.reopen().machine.applied().unwrap().unwrap(), b"applied");
}
