//! Commands of the first revision, which the Raft logs of 0.1.2 contain. A replica that replays
//! one must reach the same state as the replicas that have already applied it, also if it failed there.

use super::imports::{ANALYZED, DATED};
use super::*;

impl Replica {
    /// Returns the error of the item, if any.
    fn replay(&mut self, item: impl Into<Value>) -> Option<String> {
        let stored = json!({ "statements": json!([item.into()]).to_string(), "is_transaction": false });
        let command = (serde_json::from_value(stored).unwrap(), At::new(1, Duration::ZERO));
        let replies = self.machine.apply(vec![command], b"applied").unwrap();
        replies[0][0]["error"].as_str().map(str::to_owned)
    }
}

#[test]
fn only_schema_changes_and_scripts_need_the_second_revision() {
    let parse = |sql: &str| Request::parse(&json!([[sql, "x'ff'"]]).to_string(), false).unwrap();
    for sql in ["INSERT INTO t VALUES (?); -- create", "DELETE FROM t", "SELECT * FROM sqlite_master"] {
        let fields = serde_json::to_value(parse(sql)).unwrap();
        assert_eq!(
            Vec::from_iter(fields.as_object().unwrap().keys()),
            ["is_transaction", "statements"],
            "{sql}"
        );
    }
    for sql in ["; /* first */ drop table t", "ALTER TABLE t ADD w", "SELECT 1; SELECT 2", "ANALYZE"] {
        assert!(parse(sql).revision == Revision::Second, "{sql}");
    }
}

#[test]
fn stored_commands_keep_their_effect() {
    let mut replica = Replica::imported(ANALYZED);
    assert_eq!(replica.replay(json!(["INSERT INTO t VALUES (?);; -- text", "x'ff'"])), None);
    for failing in [
        json!("DELETE FROM t; DELETE FROM t"),
        json!("DELETE FROM t;".repeat(20_000)),
        json!([["DELETE FROM t"]]),
        json!("BEGIN"),
        json!("ANALYZE"),
        json!("DROP TABLE t"),
        json!("CREATE INDEX i ON t (date(v))"),
    ] {
        assert!(replica.replay(failing).is_some());
    }
    assert_eq!(replica.run("SELECT * FROM t"), json!([["x'ff'"]]));
}

#[test]
fn a_stored_alter_table_next_to_an_index_on_a_time_function_stops_no_node() {
    let mut replica = Replica::imported(DATED);
    assert!(replica.replay("ALTER TABLE t ADD COLUMN w").is_some());
    replica.run("INSERT INTO events VALUES ('2021-01-01')");
    replica.run("ALTER TABLE t ADD COLUMN w");
}

#[test]
fn an_index_that_a_stored_command_has_invalidated_stops_no_node() {
    let mut replica = Replica::imported("CREATE TABLE t (v, x); INSERT INTO t (v) VALUES (1), (2)");
    assert_eq!(replica.replay(r#"CREATE INDEX i ON t (v) WHERE "w" IS NOT NULL"#), None);
    assert_eq!(replica.replay("ALTER TABLE t ADD COLUMN w"), None);
    assert_eq!(replica.replay("DELETE FROM t WHERE rowid = 1"), None);
    let update = "UPDATE t SET x = x + 1 WHERE v > 0 AND w IS NOT NULL";
    assert!(replica.replay(update).unwrap().contains("REINDEX"));
    replica.run("REINDEX");
    replica.run(update);
}

#[test]
fn a_constant_index_that_has_become_a_plain_one_is_not_taken_for_damage() {
    let mut replica = Replica::imported("CREATE TABLE t (v); INSERT INTO t VALUES (1)");
    assert_eq!(replica.replay("CREATE INDEX i ON t (v)"), None);
    assert_eq!(replica.replay(r#"CREATE INDEX "no index i" ON t ("w")"#), None);
    assert_eq!(replica.replay("ALTER TABLE t ADD COLUMN w"), None);
    assert!(replica.replay("DELETE FROM t WHERE v = 1").unwrap().contains("REINDEX"));
}

/// The statistics are hidden in the first revision, and nothing in this statement asks for the second.
const READ_STATISTICS: &str = "INSERT INTO t SELECT count(*) FROM statistics";

fn with_view_of_statistics() -> Replica {
    Replica::imported(&format!("{ANALYZED}; CREATE VIEW statistics AS SELECT * FROM sqlite_stat1"))
}

#[test]
fn requests_keep_their_effect_until_the_revision_is_raised() {
    let batch = vec![
        command(1, &json!([READ_STATISTICS])),
        (Request::use_revision(Revision::Second), At::new(2, Duration::ZERO)),
        command(3, &json!([READ_STATISTICS])),
    ];
    let replies = with_view_of_statistics().machine.apply(batch, b"applied").unwrap();
    assert!(replies[0][0]["error"].as_str().unwrap().contains("prohibited"));
    assert_eq!(replies[2][0]["rows_affected"], 1);
}

#[test]
fn the_revision_never_falls_and_survives_restarts_and_snapshots() {
    let mut replica = with_view_of_statistics();
    replica.use_revision(Revision::Second);
    replica.use_revision(Revision::First);
    replica = replica.reopen();
    assert_eq!(replica.machine.applied().unwrap().unwrap(), b"applied");
    assert_eq!(replica.replay(READ_STATISTICS), None);

    let mut installed = Replica::new();
    installed.machine.install(replica.machine.snapshot().unwrap(), b"installed").unwrap();
    assert_eq!(installed.replay(READ_STATISTICS), None);
}

#[test]
fn a_database_with_an_unknown_revision_is_refused() {
    let mut replica = Replica::new();
    replica.use_revision(Revision::Second);
    replica
        .machine
        .writer
        .connection
        .execute("UPDATE _devts SET position = 3 WHERE position = 2", [])
        .unwrap();
    let error = replica.reopen().machine.applied().unwrap_err();
    assert!(error.to_string().contains("revision 3"), "{error}");
}
