//! Strings with several statements, such as dumps.

use super::*;

#[test]
#[ignore = "slow"]
fn a_string_of_20_000_statements_runs() {
    let mut replica = Replica::new();
    let script: String = (1..=20_000).map(|value| format!("INSERT INTO t VALUES ({value});\n")).collect();
    assert_eq!(replica.try_run(script), json!({ "last_insert_id": 20_000, "rows_affected": 1 }));
    assert_eq!(replica.run("SELECT count(*) FROM t"), json!([[20_000]]));
}

#[test]
fn a_dump_loads() {
    let mut replica = Replica::new();
    replica.run(
        "PRAGMA foreign_keys=OFF;
         BEGIN TRANSACTION;
         CREATE TABLE IF NOT EXISTS \"a;b\" (id INTEGER PRIMARY KEY AUTOINCREMENT, [c;] TEXT, `end`);
         INSERT INTO \"a;b\" VALUES(1,'it''s; -- no comment',NULL); -- a comment; with a semicolon
         ANALYZE sqlite_schema;
         INSERT INTO sqlite_stat1 VALUES('a;b',NULL,'1');
         PRAGMA writable_schema=ON;
         CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);
         DELETE FROM sqlite_sequence;
         INSERT INTO sqlite_sequence VALUES('a;b',7);
         CREATE TRIGGER copy AFTER INSERT ON \"a;b\" BEGIN
           INSERT INTO t SELECT CASE WHEN new.id > 7 THEN 'late' END; /* ; END; */
           INSERT INTO t VALUES (new.id);
         END;
         PRAGMA writable_schema=OFF;
         COMMIT;
         ",
    );
    replica.run("INSERT INTO \"a;b\" DEFAULT VALUES");
    assert_eq!(replica.run("SELECT id, [c;] FROM \"a;b\""), json!([[1, "it's; -- no comment"], [8, null]]));
    assert_eq!(replica.run("SELECT v FROM t ORDER BY rowid"), json!([["late"], [8]]));
}

#[test]
fn a_string_stops_at_its_first_error_and_keeps_what_it_has_committed() {
    let failing = "INSERT INTO t VALUES (1); INSERT INTO t VALUES (1); INSERT INTO t VALUES (2)";
    for (script, is_transaction, expected) in [
        (failing.to_owned(), false, json!([[1], [9]])),
        (failing.to_owned(), true, json!([])),
        (format!("INSERT INTO t VALUES (0); BEGIN; {failing}; COMMIT"), false, json!([[0], [9]])),
        ("BEGIN; INSERT INTO t VALUES (1); END; SELEKT".to_owned(), false, json!([[1], [9]])),
        ("BEGIN; INSERT INTO t VALUES (1)".to_owned(), false, json!([[9]])),
        ("BEGIN; INSERT INTO t VALUES (1); BEGIN; COMMIT".to_owned(), false, json!([[9]])),
        ("INSERT INTO t VALUES (1); COMMIT".to_owned(), false, json!([[1], [9]])),
    ] {
        let mut replica = Replica::new();
        let results = replica.submit(&json!([script, "INSERT INTO t VALUES (9)"]), is_transaction);
        assert!(results[0]["error"].is_string(), "{script}");
        assert_eq!(results.len(), if is_transaction { 1 } else { 2 }, "{script}");
        assert_eq!(replica.run("SELECT v FROM t ORDER BY v"), expected, "{script}");
    }
}

#[test]
fn rollback_undoes_the_statements_since_begin() {
    let mut replica = Replica::new();
    replica
        .run("INSERT INTO t VALUES (1); begin immediate; DROP TABLE t; rollback; INSERT INTO t VALUES (2)");
    assert_eq!(replica.run("SELECT v FROM t"), json!([[1], [2]]));
}

#[test]
fn the_statements_of_a_string_share_its_parameters() {
    let mut replica = Replica::new();
    replica.run(json!(["INSERT INTO t VALUES (?), (?); INSERT INTO t VALUES (?)", 1, 2, 3]));
    replica.run(json!(["INSERT INTO t VALUES (:a); INSERT INTO t VALUES (:a + :b)", { "a": 4, "b": 1 }]));
    assert_eq!(replica.run("SELECT 0; SELECT group_concat(v) FROM t"), json!([["1,2,3,4,5"]]));
    assert!(replica.try_run(json!(["SELECT ?; SELECT ?", 1]))["error"].is_string());
}

#[test]
fn empty_strings_have_no_result_and_comments_no_effect() {
    let results = Replica::new().submit(&json!(["", "-- nothing", ";;SELECT 1;; /* unfinished"]), true);
    assert_eq!(results.len(), 2);
    assert_eq!(results[0]["rows_affected"], 0);
    assert_eq!(results[1]["values"], json!([[1]]));
}
