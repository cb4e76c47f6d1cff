//! Schema changes that SQLite accepts, although they break an index or differ between connections.

use super::*;

#[test]
fn indexes_are_rebuilt_when_a_name_in_them_changes_its_meaning() {
    for (index, change) in [
        (r#"(v) WHERE "w" IS NOT NULL"#, "ADD COLUMN w"),
        (r#"("W")"#, "ADD COLUMN w"),
        ("(v) WHERE true", "ADD COLUMN [true]"),
        ("(v) WHERE true", "RENAME COLUMN x TO `true`"),
        ("(v) WHERE false", "DROP COLUMN 'false'"),
        ("(g)", "ADD COLUMN hidden"),
    ] {
        let mut replica = Replica::new();
        replica.run(r#"CREATE TABLE u (v, x, 'false' DEFAULT 1, g AS ("hidden"))"#);
        replica.run("INSERT INTO u (v) VALUES (1), (2)");
        replica.run(format!("CREATE INDEX i ON u {index}"));
        replica.run(format!("ALTER \u{b}TABLE u {change}"));
        assert_eq!(replica.run("PRAGMA integrity_check"), json!([["ok"]]), "{index}, {change}");
        replica.run("DELETE FROM u WHERE rowid = 1");
        replica.run("UPDATE u SET v = 3 WHERE v = 2");
        assert_eq!(replica.run("SELECT v FROM u"), json!([[3]]));
    }
}

#[test]
fn a_change_that_would_violate_a_unique_index_is_refused() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE u AS VALUES (1), (1)");
    replica.run(r#"CREATE UNIQUE INDEX i ON u (column1) WHERE "w" IS NULL"#);
    replica.assert_fails("ALTER TABLE u ADD COLUMN w", "UNIQUE");
    assert_eq!(replica.run("SELECT * FROM u"), json!([[1], [1]]));
}

#[test]
fn a_change_in_the_meaning_of_a_stored_column_is_refused() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE u (at, [true], flag AS (true) STORED, day AS (date(at, 'utc')))");
    replica.assert_fails("ALTER TABLE u DROP COLUMN [true]", "generated column");
    replica.run("ALTER TABLE u ADD date; ALTER TABLE u ADD utc; ALTER TABLE u RENAME at TO time");
}

#[test]
fn time_functions_can_be_indexed_unless_they_read_the_clock() {
    let mut replica = Replica::new();
    replica.run("CREATE INDEX by_day ON t (date(v)) WHERE strftime('%Y', v) > '2000'");
    replica.run("CREATE TABLE u (at DEFAULT (datetime('now')), day AS (date(at)), note DEFAULT 'now')");
    replica.run("CREATE TABLE copy AS SELECT date('now')");
    replica.run("CREATE INDEX urgent ON u (date(at)) WHERE note = 'now'");
    for sql in [
        "CREATE INDEX i ON t (v) WHERE v > date('NOW', '-1 day')",
        "CREATE UNIQUE INDEX i ON t (v - unixepoch())",
        "CREATE INDEX i ON t (v || strftime('%Y'))",
        r#"CREATE INDEX i ON t (v || "date"("now"))"#,
        "CREATE INDEX i ON t (v || current_date)",
        "CREATE INDEX i ON t (v || random())",
        "CREATE TABLE w (born, age AS (timediff('now', born)))",
        "ALTER TABLE t ADD COLUMN age GENERATED ALWAYS AS (julianday(('now')) - julianday(v))",
    ] {
        replica.assert_fails(sql, "non-deterministic");
    }
}

/// From the sixth column with the same name on, SQLite appends a random number.
#[test]
fn a_table_with_random_column_names_is_refused() {
    let mut replica = Replica::new();
    replica.run("CREATE TABLE five AS SELECT v, v, v, v, v FROM t");
    replica.run("CREATE TABLE times ([12:30]); CREATE TABLE copy AS SELECT * FROM times");
    replica.assert_fails("CREATE TABLE six AS SELECT v, v, v, v, v, v FROM t", "same name");
    replica.assert_fails("CREATE TABLE six AS SELECT * FROM (SELECT * FROM five, t)", "same name");
}
