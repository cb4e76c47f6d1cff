//! What clients see over HTTP.

use super::cluster::{Cluster, JSON, command, report};
use devts_harness::{Child, run};
use serde_json::json;
use std::process::Command;

/// Stops the launcher with SIGTERM, because SIGKILL would leave its children running.
struct Launcher(Child);

impl Drop for Launcher {
    fn drop(&mut self) {
        let exit = self.0.terminate();
        if !std::thread::panicking() {
            exit.unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn one_command_starts_three_equal_sqlite_replicas_with_a_live_page() {
    let mut cluster = Cluster::stopped();
    let clients = cluster.clients;
    let mut command = command();
    command.arg(clients[0].0.to_string()).env("DEVTS_DATA", cluster.directory.path());
    let launcher = Launcher(Child::start("the launcher", &mut command).unwrap());
    cluster.wait_until_ready();

    clients[0].execute("CREATE TABLE t (a DEFAULT (random()), b DEFAULT (unixepoch('subsec')))");
    clients[1].execute("INSERT INTO t DEFAULT VALUES");
    assert_eq!(clients[2].query("SELECT abs(b - unixepoch()) < 600 FROM t"), json!([[1]]));
    for client in clients {
        assert_eq!(client.query("SELECT * FROM t"), clients[0].query("SELECT * FROM t"));
    }

    assert!(clients[0].get_page("/").unwrap().contains("raft-store/sqlite"));
    cluster.wait_for("the store on the live page", || {
        clients[0].get_page("/page/live").unwrap().contains("event: store")
    });

    drop(launcher);
    assert!(clients.iter().all(|client| client.get("/readyz").is_err()));
}

#[test]
#[ignore = "slow"]
fn sqlite_reports_bad_requests_and_keeps_serving() {
    let cluster = Cluster::running();
    let client = cluster.clients[0];
    client.execute("CREATE TABLE t (v BLOB)");
    let results = client
        .post("/db/execute", json!(["SELEKT", ["INSERT INTO t VALUES (:v)", { "v": [1, 2] }]]))
        .unwrap();
    assert!(results[0]["error"].is_string());
    assert_eq!(results[1], json!({ "last_insert_id": 1, "rows_affected": 1 }));
    for (path, body) in [
        ("/db/execute", "INSERT INTO t VALUES (1)"),
        ("/db/execute", r#"["INSERT INTO t VALUES (1)", 2]"#),
        ("/db/execute", "[]"),
        ("/db/execute", r#"["DELETE FROM t\u0000 WHERE false"]"#),
        ("/db/query", r#""SELECT 1""#),
        ("/db/query?qualify_columns", r#"["SELECT 1"]"#),
        ("/db/execute?timeout=soon", r#"["SELECT 1"]"#),
        ("/revision/1", ""),
        ("/revision/200", ""),
    ] {
        let refusal = client.respond("POST", path, JSON, body).unwrap();
        assert_eq!(refusal.status, 400, "{refusal:?}");
    }
    client.send("POST", "/revision/2", "text/plain", "").unwrap();
    let too_large = json!([["SELECT ?", "x".repeat((8 << 20) - 20)]]).to_string();
    assert_eq!(client.respond("POST", "/db/execute", JSON, &too_large).unwrap().status, 400);

    let other = cluster.directory.path().join("other").display().to_string();
    for statement in
        [json!("DELETE FROM t"), json!(["ATTACH ? AS other", other]), json!(["VACUUM INTO ?", other])]
    {
        assert!(client.post("/db/query", json!([statement])).unwrap()[0]["error"].is_string());
    }
    for client in cluster.clients {
        let expected = r#"{"results":[{"columns":["v"],"types":["blob"],"values":[["AQI="]]}]}"#;
        assert_eq!(client.get("/db/query?q=SELECT+*+FROM+t").unwrap(), expected);
    }
}

#[test]
#[ignore = "slow"]
fn sqlite_loads_a_dump_from_a_plain_text_body() {
    let cluster = Cluster::running();
    let rows: String = (0..1000).map(|value| format!("INSERT INTO t VALUES({value});\r\n")).collect();
    let dump =
        format!("\u{feff}PRAGMA foreign_keys=OFF;\r\nBEGIN;\r\nCREATE TABLE t (v);\r\n{rows}COMMIT;\r\n");
    let response = cluster.clients[0].send("POST", "/db/execute", "text/plain", &dump).unwrap();
    assert_eq!(response, r#"{"results":[{"last_insert_id":1000,"rows_affected":1}]}"#);
    for client in cluster.clients {
        assert_eq!(client.query("SELECT count(*) FROM t"), json!([[1000]]));
        assert_eq!(client.query("SELECT name FROM sqlite_master"), json!([["t"]]));
    }
}

/// SQLite's own limits allow more recursion than the stack of an ordinary thread does.
#[test]
#[ignore = "slow"]
fn deeply_nested_sql_stops_no_sqlite_instance() {
    let cluster = Cluster::running();
    cluster.clients[0].execute("CREATE TABLE t (v)");
    let chain: String = (1..3000).map(|n| format!(",c{n} AS (SELECT v FROM c{} LIMIT 9)", n - 1)).collect();
    for sql in [
        format!("WITH c0 AS (SELECT v FROM t){chain} SELECT * FROM c2999"),
        format!("SELECT {}1{}", "(SELECT ".repeat(400), ")".repeat(400)),
        format!("SELECT 1{} FROM t", " + v".repeat(990)),
        format!("SELECT '{}' LIKE '{}'", "a".repeat(25_000), "%a".repeat(25_000)),
        format!("SELECT json('{}')", "[".repeat(100_000)),
    ] {
        for path in ["/db/execute", "/db/query"] {
            cluster.clients[0].post(path, json!([sql])).unwrap();
        }
    }
    for client in cluster.clients {
        assert_eq!(client.query("SELECT count(*) FROM t"), json!([[0]]));
    }
}

#[test]
#[ignore = "slow"]
fn a_client_for_rqlite_works_with_sqlite() {
    let python = |script| {
        let mut command = Command::new("python3");
        command.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target/python"));
        command.env("no_proxy", "127.0.0.1").args(["-c", script]);
        command
    };
    if !run(&mut python("import rqdb")).is_ok_and(|output| output.status.success()) {
        return report("SKIPPED: a client for rqlite: there is no rqdb, which .ci/support/install installs");
    }
    let cluster = Cluster::running();
    let addresses = cluster.clients.map(|client| format!("127.0.0.1:{}", client.0));
    let mut client = Child::start("client.py", python(include_str!("client.py")).args(addresses)).unwrap();
    client.wait_for_success().unwrap();
}
