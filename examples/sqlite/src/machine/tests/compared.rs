//! The records that the store compares between replicas.

use super::imports::{ANALYZED, DATED};
use super::*;
use std::time::Instant;

const TABLES: &str = r#"
    CREATE TABLE plain (v); INSERT INTO plain VALUES (1), ('tea'), (CAST(x'ff00fe' AS TEXT)), (NULL), (0.5);
    CREATE TABLE empty (v);
    CREATE TABLE keyed (k PRIMARY KEY, v) WITHOUT ROWID; INSERT INTO keyed VALUES ('a', 'bc'), ('d', 'e');
    CREATE INDEX by_value ON keyed (v);
    CREATE TABLE shadowed (RowId TEXT PRIMARY KEY); INSERT INTO shadowed VALUES ('a');
    CREATE TABLE hidden (rowid, _rowid_, oid); INSERT INTO hidden VALUES (1, 1, 1), (1, 1, 1);
    CREATE TABLE "it's ""odd""" ("a""b", [select], ""); INSERT INTO "it's ""odd""" VALUES (1, 2, 3);
    CREATE TABLE pragma_table_xinfo (v); CREATE TABLE tables (v);
    CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO counted VALUES (NULL);
    CREATE TABLE generated (v, doubled AS (2 * v) STORED); INSERT INTO generated VALUES (1);
    ALTER TABLE generated ADD failing AS (json(v || '{'));
    CREATE VIEW duplicates AS SELECT v, v, v, v, v, v, v FROM plain;"#;

impl Replica {
    pub(super) fn compared(&mut self) -> Vec<Vec<u8>> {
        self.pin_to_compare().map(Result::unwrap).collect()
    }

    fn pin_to_compare(&mut self) -> Snapshot {
        self.machine.snapshot_to_compare().unwrap().unwrap().1
    }

    fn change_by_hand(&self, sql: &str) {
        Connection::open(self.machine.files.current()).unwrap().execute_batch(sql).unwrap();
    }

    fn with_tables() -> Replica {
        let mut replica = Replica::new();
        replica.run(TABLES);
        replica
    }

    fn wait_for_scans(&self) {
        let start = Instant::now();
        while self.machine.scans.is_any_running() {
            assert!(start.elapsed() < Duration::from_secs(60), "a scan is still running");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

#[test]
fn records_do_not_depend_on_batches_restarts_installs_or_pages() {
    let requests = [
        json!([TABLES]),
        json!(["INSERT INTO t VALUES (1), (random()), (randomblob(600000)), (datetime())"]),
        json!(["INSERT INTO t VALUES (2)", "INSERT OR ROLLBACK INTO t VALUES (1)"]),
        json!(["DROP TABLE other", "ANALYZE", "INSERT INTO counted VALUES (NULL)"]),
    ];
    let commands = || (1..).zip(&requests).map(|(index, statements)| command(index, statements));
    let mut together = Replica::imported(ANALYZED);
    together.machine.apply(commands().collect(), b"together").unwrap();
    let expected = together.compared();
    assert_eq!(expected.len(), 3);

    let mut restarted = Replica::imported(&format!("PRAGMA page_size = 512; {ANALYZED}"));
    for command in commands() {
        restarted = restarted.reopen();
        restarted.machine.apply(vec![command], b"restarted").unwrap();
    }
    assert!(restarted.compared() == expected);

    let mut installed = Replica::imported(DATED);
    assert!(installed.compared() != expected);
    installed.machine.install(together.machine.snapshot().unwrap(), b"installed").unwrap();
    assert!(installed.compared() == expected);
}

#[test]
fn records_show_any_change_of_a_row_or_the_schema() {
    let mut replica = Replica::with_tables();
    let mut seen = vec![replica.compared()];
    for change in [
        "UPDATE plain SET v = 2 WHERE v = 1",
        "UPDATE plain SET v = 2.0 WHERE v = 2",
        "UPDATE plain SET v = CAST(v AS BLOB) WHERE v = 'tea'",
        "UPDATE plain SET v = CAST(x'ff00fd' AS TEXT) WHERE rowid = 3",
        "UPDATE plain SET v = '' WHERE v IS NULL",
        "UPDATE plain SET rowid = 9 WHERE rowid = 5",
        "INSERT INTO empty (rowid, v) VALUES (1, 1)",
        "DELETE FROM empty; INSERT INTO tables (rowid, v) VALUES (1, 1)",
        "UPDATE keyed SET k = 'ab', v = 'c' WHERE k = 'a'",
        "UPDATE shadowed SET oid = 2",
        "DELETE FROM hidden",
        r#"UPDATE "it's ""odd""" SET "" = 4"#,
        "UPDATE sqlite_sequence SET seq = 7",
        "CREATE INDEX i ON plain (v)",
        "CREATE TRIGGER g AFTER INSERT ON plain BEGIN SELECT 1; END",
        "ALTER TABLE empty RENAME v TO w",
    ] {
        replica.change_by_hand(change);
        let records = replica.compared();
        assert!(!seen.contains(&records), "{change}");
        seen.push(records);
    }
    replica.use_revision(Revision::Second);
    assert!(!seen.contains(&replica.compared()));
}

#[test]
fn records_cover_the_widest_table_and_rows_larger_than_a_record() {
    let columns: Vec<String> = (0..2000).map(|number| format!("c{number}")).collect();
    let mut replica = Replica::imported(&format!(
        "CREATE TABLE t ({}); INSERT INTO t (c0) VALUES (zeroblob(17e6))",
        columns.join(",")
    ));
    let before = replica.compared();
    assert!(before.iter().all(|record| record.len() < 1 << 20));
    replica.change_by_hand("UPDATE t SET c1999 = 1");
    assert!(replica.compared() != before);
}

#[test]
fn records_omit_statistics_and_the_storage_of_virtual_tables() {
    let mut replica = Replica::imported(ANALYZED);
    replica.change_by_hand("CREATE VIRTUAL TABLE words USING fts4(text)");
    replica.change_by_hand("INSERT INTO words VALUES ('tea'); INSERT INTO words VALUES ('cake')");
    let before = replica.compared();
    replica.change_by_hand("INSERT INTO words (words) VALUES ('optimize'); DELETE FROM sqlite_stat4");
    assert!(replica.compared() == before);
}

#[test]
fn a_scan_outlives_writes_and_installs() {
    let mut replica = Replica::new();
    replica.run("INSERT INTO t VALUES (zeroblob(2e6)), (1)");
    let expected = replica.compared();
    let scan = replica.pin_to_compare();
    replica.run("DELETE FROM t");
    replica.machine.sync().unwrap();
    let snapshot = replica.machine.snapshot().unwrap();
    replica.machine.install(snapshot, b"installed").unwrap();
    assert!(scan.map(Result::unwrap).eq(expected));
    replica.wait_for_scans();
    assert_eq!(replica.reopen().run("SELECT count(*) FROM t"), json!([[0]]));
}

#[test]
fn an_abandoned_scan_runs_the_checkpoint_that_it_has_held_back() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE u AS SELECT zeroblob(2e6)");
    let scan = replica.pin_to_compare();
    replica.run("INSERT INTO u VALUES (zeroblob(2e6))");
    replica.machine.sync().unwrap();
    let path = replica.machine.files.current();
    assert!(fs::metadata(&path).unwrap().len() < 3_000_000);
    drop(scan);
    replica.wait_for_scans();
    assert!(fs::metadata(&path).unwrap().len() > 4_000_000);
}

#[test]
fn a_damaged_table_fails_the_scan() {
    let mut replica = Replica::new();
    replica.machine.sync().unwrap();
    let path = replica.machine.files.current();
    let mut bytes = fs::read(&path).unwrap();
    bytes[2 * 4096..].fill(0xff); // everything but the schema and the position
    fs::write(path, bytes).unwrap();
    let error = replica.reopen().pin_to_compare().find_map(Result::err).unwrap();
    assert!(error.to_string().contains("cannot read the table `t`"), "{error}");
}
