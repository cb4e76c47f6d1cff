//! What the machine does for a store whose volumes are nearly full.

use super::Replica;
use crate::machine::Sqlite;
use crate::request::Request;
use devts_store::DiskMachine;
use serde_json::json;

#[test]
fn only_deletions_make_room() {
    let makes_room =
        |body: serde_json::Value| Sqlite::makes_room(&Request::parse(&body.to_string(), false).unwrap());
    assert!(makes_room(json!(["-- old rows\n delete\nFROM t", ["DELETE FROM t WHERE v < ?", 5]])));
    assert!(makes_room(json!(["BEGIN; DROP TABLE t; END"])));
    assert!(!makes_room(json!(["INSERT INTO t VALUES ('delete')"])));
    assert!(!makes_room(json!(["DELETE FROM t", ["INSERT INTO t VALUES (?)", 5]])));
    assert!(!makes_room(json!(["DELETE FROM t; INSERT INTO t VALUES (5)"])));
}

#[test]
fn deleted_rows_leave_reusable_space() {
    let mut replica = Replica::new();
    replica.run("INSERT INTO t VALUES (zeroblob(1000000))");
    assert_eq!(replica.machine.reusable_bytes().unwrap(), 0);
    replica.run("DELETE FROM t");
    assert!(replica.machine.reusable_bytes().unwrap() > 1_000_000);
}
