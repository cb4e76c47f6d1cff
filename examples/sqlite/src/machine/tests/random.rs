//! Compares a running replica with one that restarts before every request, under generated statements.

use super::generator::Generator;
use super::imports::{ANALYZED, DATED};
use super::*;

const STATEMENTS_PER_SEED: usize = 500;
const TABLES: &str = "SELECT t.name, json_group_array(c.name) FROM sqlite_schema t, pragma_table_xinfo(t.name) c
                      WHERE t.type = 'table' AND t.name NOT LIKE 'sqlite%' AND t.name != '_devts' GROUP BY t.name";

#[test]
#[ignore = "slow"]
fn generated_statements_stop_no_replica_and_leave_all_equal() {
    let setting = |name| std::env::var(name).ok().map(|number| number.parse::<u64>().unwrap());
    let seeds = setting("SQLITE_STATEMENTS").unwrap_or(3000).div_ceil(STATEMENTS_PER_SEED as u64);
    let mut succeeded = 0;
    let mut failed = 0;
    for seed in setting("SQLITE_SEED").map_or(0..seeds, |seed| seed..seed + 1) {
        eprintln!("SQLITE_SEED={seed}");
        for result in compare_replicas(seed) {
            *(if result["error"].is_null() { &mut succeeded } else { &mut failed }) += 1;
        }
    }
    eprintln!("{succeeded} results without an error, and {failed} with one");
    assert!(succeeded > (succeeded + failed) / 4, "the generated statements should often succeed");
}

/// Returns the results, which were equal on both replicas.
fn compare_replicas(seed: u64) -> Vec<Value> {
    let initial = ["CREATE TABLE t (v)", DATED, ANALYZED][seed as usize % 3];
    let mut running = Replica::imported(initial);
    let mut reopened = Replica::imported(initial);
    let mut generator = Generator { rng: fastrand::Rng::with_seed(seed), tables: Vec::new() };
    let mut results = Vec::new();
    let mut batch = Vec::new();
    let mut expected = Vec::new();
    let mut remaining = STATEMENTS_PER_SEED;
    while remaining > 0 {
        let count = generator.rng.usize(1..=4).min(remaining);
        remaining -= count;
        generator.tables = tables(&reopened);
        let (body, is_transaction) = request(&mut generator, count);
        if std::env::var_os("SQLITE_SEED").is_some() {
            eprintln!("transaction: {is_transaction}, {body}");
        }
        let at = At::new(remaining as u64, Duration::from_secs(50_000_000 - 90_000 * remaining as u64));
        let command = || (Request::parse(&body, is_transaction).unwrap(), at.clone());

        reopened = reopened.reopen();
        let reply = reopened.machine.apply(vec![command()], b"applied").expect(&body).remove(0);
        expected.push((body.clone(), reply));
        batch.push(command());
        if remaining == 0 || generator.rng.u8(..3) == 0 {
            let replies = running.machine.apply(std::mem::take(&mut batch), b"applied").expect(&body);
            for (reply, (body, expected)) in replies.into_iter().zip(expected.drain(..)) {
                assert_eq!(reply, expected, "{body}");
                assert!(!Value::from(expected).to_string().contains("REINDEX"), "an index is stale: {body}");
                results.extend(reply);
            }
        }
    }
    assert_eq!(contents(&running), contents(&reopened));
    assert!(running.compared() == reopened.compared());
    assert_eq!(crate::damage::find(&running.machine.writer.connection).unwrap(), None);
    results
}

/// Returns a body with so many statements, and whether they form a transaction.
fn request(generator: &mut Generator, count: usize) -> (String, bool) {
    let statements: Vec<String> = (0..count).map(|_| generator.statement()).collect();
    let script = statements.join("; ");
    let body = match generator.rng.u8(..10) {
        0 => json!([script]),
        1 => {
            json!([format!("BEGIN; {script}; {}", if generator.rng.bool() { "COMMIT" } else { "ROLLBACK" })])
        }
        _ => json!(statements),
    };
    (body.to_string(), generator.rng.u8(..5) == 0)
}

/// Uses a connection of its own, so that it does not change what the replica has cached.
fn tables(replica: &Replica) -> Vec<(String, Vec<String>)> {
    let reader = replica.machine.files.pin().unwrap();
    let mut select = reader.prepare(TABLES).unwrap();
    let table =
        |row: &rusqlite::Row<'_>| Ok((row.get(0)?, serde_json::from_str(&row.get::<_, String>(1)?).unwrap()));
    select.query_map([], table).unwrap().map(rusqlite::Result::unwrap).collect()
}

/// Reads every table with plain SQLite, which fails for one whose generated columns form a loop.
fn contents(replica: &Replica) -> Vec<rusqlite::Result<Vec<String>>> {
    let reader = replica.machine.files.pin().unwrap();
    let read = |table: String| {
        let mut select = reader.prepare(&format!("SELECT * FROM {table} NOT INDEXED"))?;
        let columns = select.column_count();
        let describe = |row: &rusqlite::Row<'_>| {
            Ok(format!("{:?}", Vec::from_iter((0..columns).map(|index| row.get_ref_unwrap(index)))))
        };
        select.query_map([], describe)?.collect()
    };
    let mut names = reader.prepare("SELECT name FROM sqlite_schema WHERE type = 'table'").unwrap();
    let names = names.query_map([], |row| row.get(0)).unwrap().map(rusqlite::Result::unwrap);
    names.chain(["sqlite_schema".into()]).map(read).collect()
}
