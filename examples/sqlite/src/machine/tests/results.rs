//! Parameters and results in the form that rqlite gives them.

use super::*;

#[test]
fn columns_without_a_declared_type_have_that_of_the_first_row() {
    let result = Replica::new().try_run("VALUES (1, 1.5, 'a', x'ff', NULL), (NULL, 1, 1, 1, 1)");
    assert_eq!(result["types"], json!(["integer", "real", "text", "blob", ""]));
}

#[test]
fn timestamps_are_in_rfc_3339_and_booleans_are_booleans() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE u (at TIMESTAMP, day DATE, flag BOOLEAN)");
    for (stored, expected) in [
        (json!("2004-02-14 07:15:00"), json!("2004-02-14T07:15:00Z")),
        (json!("2004-02-14T07:15:00.500000Z"), json!("2004-02-14T07:15:00.5Z")),
        (json!("2004-02-14 07:15:00-03:30"), json!("2004-02-14T07:15:00-03:30")),
        (json!("2004-02-14 07:15:00+00:00"), json!("2004-02-14T07:15:00Z")),
        (json!("2004-02-14 07:15"), json!("2004-02-14T07:15:00Z")),
        (json!("2004-02-14"), json!("2004-02-14T00:00:00Z")),
        (json!("9999-12-31 23:59:59"), json!("9999-12-31T23:59:59Z")),
        (json!(86_400), json!("1970-01-02T00:00:00Z")),
        (json!(1_000_000_000_250_i64), json!("2001-09-09T01:46:40.25Z")),
        (json!(i64::MAX), json!(i64::MAX)),
        (json!(1.5), json!(1.5)),
        (json!("2004-02-30"), json!("2004-02-30")),
        (json!("2004-02-14 at noon"), json!("2004-02-14 at noon")),
        (json!("2004-02-14 0715"), json!("2004-02-14 0715")),
        (json!("2004-02-14 23:59:60"), json!("2004-02-14 23:59:60")),
        (json!("2004-02-14 07:15+99:99"), json!("2004-02-14 07:15+99:99")),
        (json!(null), json!(null)),
    ] {
        replica.run(json!(["REPLACE INTO u (rowid, at, day, flag) VALUES (1, ?1, ?1, 1)", stored]));
        assert_eq!(replica.run("SELECT * FROM u"), json!([[expected, expected, true]]));
        assert_eq!(replica.run("SELECT +at FROM u"), json!([[stored]]));
    }
}

#[test]
fn a_hexadecimal_literal_as_a_parameter_is_a_blob() {
    let mut replica = Replica::new();
    for (parameter, expected) in [
        ("x'53514C'", "X'53514C'"),
        (" X'ff' ", "X'FF'"),
        ("x''", "X''"),
        ("x'5'", "'x''5'''"),
        ("x'+5'", "'x''+5'''"),
        ("x'éé'", "'x''éé'''"),
    ] {
        assert_eq!(replica.run(json!(["SELECT quote(?)", parameter])), json!([[expected]]));
        assert_eq!(replica.run(json!(["SELECT quote(:v)", { "v": parameter }])), json!([[expected]]));
    }
}

#[test]
fn the_table_of_the_position_is_not_listed() {
    let mut replica = Replica::new();
    for sql in [
        "SELECT name FROM sqlite_master WHERE type = 'table' AND name != 'main'",
        "/* tables */ select s.name from \"SQLITE_SCHEMA\" s where type = 'table';",
        "WITH tables AS (SELECT * FROM sqlite_schema WHERE type = 'table') SELECT name FROM tables",
        "WITH RECURSIVE r AS (SELECT name FROM sqlite_master WHERE sql NOT NULL) SELECT * FROM r",
        "SELECT 1; SELECT DISTINCT tbl_name FROM sqlite_master",
    ] {
        assert_eq!(replica.run(sql), json!([["t"]]), "{sql}");
    }
    for sql in
        ["SELECT name FROM sqlite_master ORDER BY rowid", "SELECT main.sqlite_master.name FROM sqlite_master"]
    {
        assert!(replica.run(sql).as_array().unwrap().contains(&json!(["t"])), "{sql}");
    }
}

#[test]
fn a_query_can_use_the_pragmas_with_which_clients_inspect_a_schema() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE child (v REFERENCES t (v)); INSERT INTO child VALUES (1)");
    let query = |sql| {
        let reader = Session::reader(replica.machine.files.pin().unwrap()).unwrap();
        reader.query(&command(1, &json!([sql])).0).ok().unwrap().remove(0)
    };
    assert_eq!(query("PRAGMA read_uncommitted")["values"], json!([[0]]));
    assert_eq!(query("PRAGMA main.foreign_key_list(child)")["values"][0][2], "t");
    assert_eq!(query("PRAGMA foreign_key_check")["values"], json!([["child", 1, "t", 0]]));
    assert!(query("PRAGMA read_uncommitted = 1")["error"].is_string());
    replica.assert_fails("PRAGMA user_version = 1", "not authorized");
}
