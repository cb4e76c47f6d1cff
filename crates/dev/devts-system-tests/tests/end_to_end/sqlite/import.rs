//! A database file from another program becomes the initial state.

use super::cluster::Cluster;
use serde_json::json;

/// The instance with the database starts last, so it has the newest disk.
#[test]
#[ignore = "slow"]
fn sqlite_file_on_one_instance_is_imported() {
    let mut cluster = Cluster::stopped();
    let directory = cluster.data(2).join("sqlite");
    std::fs::create_dir_all(&directory).unwrap();
    let database = rusqlite::Connection::open(directory.join("0.db")).unwrap();
    database.execute_batch("CREATE TABLE t (a); INSERT INTO t VALUES ('tea')").unwrap();
    drop(database);

    (0..2).for_each(|index| cluster.start(index));
    let [first, second, _] = cluster.clients;
    cluster
        .wait_for("the first two instances", || first.get_page("/").is_ok() && second.get_page("/").is_ok());
    cluster.start(2);
    cluster.wait_until_ready();
    first.execute("INSERT INTO t VALUES ('cake')");
    for client in cluster.clients {
        assert_eq!(client.query("SELECT a FROM t"), json!([["tea"], ["cake"]]));
    }
}
