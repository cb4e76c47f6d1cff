//! Non-voters, zones and the leadership, as clients see them.

use super::cluster::{Client, Cluster, JSON};
use devts_harness::http::Response;
use serde_json::{Value, json};

fn get(client: Client, path: &str) -> Value {
    serde_json::from_str(&client.get(path).unwrap()).unwrap()
}

fn lead(client: Client) -> Response {
    client.respond("POST", "/lead", "text/plain", "").unwrap()
}

#[test]
#[ignore = "slow"]
fn sqlite_moves_its_leader_and_redirects_to_it() {
    let mut cluster = Cluster::stopped();
    (0..3).for_each(|index| cluster.start_with(index, &[("DEVTS_ZONE", ["a", "b", "c"][index])]));
    cluster.wait_until_ready();
    let [first, second, _] = cluster.clients;
    for (leader, follower) in [(first, second), (second, first)] {
        assert_eq!(lead(leader).status, 200);
        let location = format!("http://127.0.0.1:{}/db/execute?redirect", leader.0);
        cluster.wait_for("a redirect", || {
            let response = follower.respond("POST", "/db/execute?redirect", JSON, r#"["SELECT 1"]"#);
            response.is_ok_and(|response| {
                response.status != 200 && response.header("location") == Some(&location)
            })
        });
    }
    cluster.wait_for("the status", || {
        let store = &get(second, "/status")["store"];
        store["raft"]["state"] == "Leader" && store["zone"] == "b" && store["survives_zone_loss"] == true
    });

    first.execute("CREATE TABLE t (v)");
    let insert = json!(["INSERT INTO t VALUES (?)", "x".repeat(3 << 20)]);
    first.post("/db/execute?timeout=1m30s", json!([insert, insert])).unwrap();
    assert_eq!(second.query("SELECT sum(length(v)) FROM t"), json!([[6 << 20]]));

    cluster.kill(2);
    cluster.wait_for("an unreachable voter", || {
        let nodes = get(first, "/nodes?ver=2")["nodes"].take();
        let count = |field: &str| nodes.as_array().unwrap().iter().filter(|node| node[field] == true).count();
        ["voter", "reachable", "leader"].map(count) == [3, 2, 1]
    });
}

#[test]
#[ignore = "slow"]
fn sqlite_non_voters_serve_and_never_lead() {
    let mut cluster = Cluster::stopped();
    for (index, vote) in ["never", "auto", "never"].into_iter().enumerate() {
        cluster.start_with(index, &[("DEVTS_EXPECT", "1"), ("DEVTS_VOTE", vote)]);
    }
    cluster.wait_until_ready();
    let [first, voter, third] = cluster.clients;
    first.execute("CREATE TABLE t AS SELECT 7");
    assert_eq!(third.query("SELECT * FROM t"), json!([[7]]));
    assert_eq!(lead(first).status, 409);
    cluster.wait_for("the list of nodes", || {
        let voters = get(first, "/nodes");
        let urls = Vec::from_iter(voters.as_object().unwrap().values().map(|node| node["api_addr"].clone()));
        urls == [format!("http://127.0.0.1:{}", voter.0)]
    });
    assert_eq!(get(first, "/nodes?nonvoters").as_object().unwrap().len(), 3);
}
