//! Statements that a batch repeats, and the limits that its requests share.

use super::*;

/// Returns the results of one batch, after checking them against a replica that restarts for each statement.
fn run_together(statements: &[Value]) -> Vec<Value> {
    let commands = || (1..).zip(statements).map(|(index, statement)| command(index, &json!([statement])));
    let together = Replica::new().machine.apply(commands().collect(), b"applied").unwrap();
    let mut replica = Replica::new();
    for (command, expected) in commands().zip(&together) {
        replica = replica.reopen();
        assert_eq!(&replica.machine.apply(vec![command], b"applied").unwrap()[0], expected);
    }
    together.concat()
}

#[test]
fn repeated_statement_gets_its_own_parameters_and_the_current_schema() {
    let insert = |value: Value| json!(["INSERT INTO t (v) VALUES (?) RETURNING *", value]);
    let results = run_together(&[
        insert(json!(1)),
        insert(json!(1)),
        insert(json!("two")),
        json!("ALTER TABLE t ADD w DEFAULT 7"),
        insert(json!(3)),
        json!("DROP TABLE t"),
        insert(json!(4)),
    ]);
    assert!(results[1]["error"].is_string() && results[6]["error"].is_string());
    assert_eq!([&results[2]["values"], &results[4]["values"]], [&json!([["two"]]), &json!([[3, 7]])]);
}

#[test]
fn repeated_statement_gets_the_plan_for_its_own_parameters() {
    let delete =
        |pattern| json!(["DELETE FROM t WHERE v = (SELECT v FROM t WHERE v GLOB ?) RETURNING v", pattern]);
    let results = run_together(&[
        json!("DROP TABLE t; CREATE TABLE t (v TEXT, w); CREATE INDEX i ON t (v DESC)"),
        json!("INSERT INTO t (v) VALUES ('a1'), ('a2'), ('a3'), ('a4'), ('a5')"),
        delete("a*"),
        delete("*"),
        delete("a*"),
    ]);
    assert!(results[2..].iter().all(|result| result["values"][0][0].is_string()), "{results:?}");
}

#[test]
fn statement_that_the_program_has_prepared_is_still_refused() {
    let results = run_together(&[json!(["REPLACE INTO _devts (rowid, position) VALUES (0, ?)", "x"])]);
    assert!(results[0]["error"].as_str().unwrap().contains("internal tables"));
}

#[test]
#[ignore = "slow"]
fn requests_of_a_batch_may_together_exceed_the_page_limit() {
    let fill = json!([format!("{ENDLESS} INSERT INTO u SELECT zeroblob(1e6) FROM r LIMIT 140")]);
    let mut replica = Replica::new();
    replica.run("CREATE TABLE u (v)");
    replica.machine.apply(vec![command(2, &fill), command(3, &fill)], b"applied").unwrap();
    assert_eq!(replica.run("SELECT count(*) FROM u"), json!([[280]]));
}
