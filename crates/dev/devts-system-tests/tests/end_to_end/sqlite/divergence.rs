//! The store finds a replica whose rows differ.

use super::cluster::Cluster;
use serde_json::json;
use std::time::{Duration, Instant};
use std::{fs, thread};

/// Replicas are compared about once a minute.
const TIMEOUT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "slow"]
fn sqlite_replica_with_a_changed_row_stops_until_its_files_are_removed() {
    let mut cluster = Cluster::running();
    let [healthy, _, changed] = cluster.clients;
    healthy.execute("CREATE TABLE t AS SELECT 'tea' AS v; CREATE TABLE probes (v)");
    assert_eq!(changed.query("SELECT v FROM t"), json!([["tea"]]));
    let files = cluster.data(2).join("sqlite");
    let mut paths = fs::read_dir(&files).unwrap().map(|entry| entry.unwrap().path());
    let database = paths.find(|path| path.extension().is_some_and(|extension| extension == "db")).unwrap();
    rusqlite::Connection::open(database).unwrap().execute("UPDATE t SET v = 'coffee'", []).unwrap();

    let wait_for_exit = |cluster: &mut Cluster| {
        let start = Instant::now();
        while !cluster.has_failed(2) {
            assert!(start.elapsed() < TIMEOUT, "the changed replica is still running");
            // A write may fail if the changed replica is the leader when it stops.
            _ = healthy.post("/db/execute", json!(["INSERT INTO probes VALUES (1)"]));
            thread::sleep(Duration::from_millis(500));
        }
        start.elapsed()
    };
    wait_for_exit(&mut cluster);
    let log = fs::read_to_string(cluster.data(2).with_extension("log")).unwrap();
    assert!(log.contains("A majority serves another state"), "{log}");

    cluster.start(2);
    assert!(wait_for_exit(&mut cluster) < Duration::from_secs(30), "the restart was not refused");

    fs::remove_dir_all(files).unwrap();
    cluster.start(2);
    cluster.wait_until_ready();
    for client in cluster.clients {
        assert_eq!(client.query("SELECT v FROM t"), json!([["tea"]]));
    }
}
