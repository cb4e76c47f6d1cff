//! Tests for `devts kv`.

use crate::cluster::{Member, Running, command, devts, failure, json, text};
use crate::stores::store_node;
use devts_fixtures::nodes::Quiet;
use devts_harness::Directory;
use devts_harness::{Child, TIMEOUT, run_with};
use devts_nodes::store::StoreHandle;
use devts_nodes::{Kv, KvHandle, VALUE_MAX};
use std::time::Duration;

#[test]
fn reads_and_writes_the_map() {
    let [first, second] = {
        let first = Member::run(1, None, Kv::default());
        let second = Member::run(2, Some(first.address()), Kv::default());
        first.wait_for(2);
        [first, second]
    };
    let one = &first.port();
    let two = &second.port();
    let mut watch = Running::watch(&["kv", "watch", two, "drinks/"]);
    text(&["kv", "put", one, "drinks/hot", "tea"]);
    assert_eq!(watch.wait_for("drinks"), "drinks/hot\ttea");
    assert_eq!(text(&["kv", "get", two, "drinks/hot"]), "tea\n");
    text(&["kv", "put", one, "food", "rice"]);
    assert_eq!(text(&["kv", "scan", one, "drinks/"]), "drinks/hot\ttea\n");
    let all = json(&["kv", "scan", one]);
    assert_eq!((&all[1]["key"], &all[1]["value"]), (&"food".into(), &"rice".into()));
    text(&["kv", "del", one, "drinks/hot"]);
    assert_eq!(watch.wait_for("drinks"), "drinks/hot\tdeleted");
    for (value, shown) in
        [("deleted", r"\u{64}eleted"), ("bytes 00ff", r"\u{62}ytes 00ff"), ("bytes to go", "bytes to go")]
    {
        text(&["kv", "put", one, "drinks/cold", value]);
        assert_eq!(watch.wait_for("drinks"), format!("drinks/cold\t{shown}"));
    }
    text(&["kv", "put", one, "drinks/iced", "tea", "--ttl", "1s"]);
    assert_eq!(watch.wait_for("drinks"), "drinks/iced\ttea");
    assert_eq!(watch.wait_for("drinks"), "drinks/iced\tdeleted");
    assert_eq!(failure(&["kv", "put", one, "drinks/iced", "tea", "--ttl", "0"]).0, 2);
    assert_eq!(failure(&["kv", "get", one, "drinks/hot"]).0, 4);
    assert_eq!(failure(&["kv", "del", one, "drinks/hot"]).0, 4);
    watch.stop();
}

/// Runs `kv put` with `value` on stdin, and returns the exit code and stderr.
fn put(port: &str, value: &[u8]) -> (i32, String) {
    put_as("--stdin", port, value)
}

fn put_as(option: &str, port: &str, value: &[u8]) -> (i32, String) {
    let mut command = command(&["kv", "put", port, "a", option]);
    let output = run_with(&mut command, value, TIMEOUT).unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn values_can_be_arbitrary_bytes() {
    let member = Member::run(1, None, Kv::default());
    let port = &member.port();
    for value in ["-5", "-"] {
        text(&["kv", "put", port, "a", value, "--timeout", "20"]);
        assert_eq!(text(&["kv", "get", port, "a"]), format!("{value}\n"));
    }
    let longest: Vec<u8> = (0..VALUE_MAX).map(|at| (at % 251) as u8).collect();
    for value in [&longest[..], b"", b"tea\n"] {
        assert_eq!(put(port, value), (0, String::new()));
        assert_eq!(devts(&["kv", "get", port, "a", "--raw"]).stdout, value);
    }
    assert_eq!(put_as("--raw", port, b"raw value"), (0, String::new()));
    assert_eq!(text(&["kv", "get", port, "a"]), "raw value\n");
    let (code, message) = put_as("--sdtin", port, b"");
    assert_eq!((code, message.contains("\"--sdtin\" was stored as the value")), (0, true), "{message}");
    let (code, error) = put(port, &[&longest[..], b"x"].concat());
    assert_eq!((code, error.contains("1048576 bytes")), (1, true), "{error}");
}

#[test]
fn put_succeeds_when_stderr_is_closed() {
    let member = Member::run(1, None, Kv::default());
    let port = &member.port();
    let (reader, notes) = std::io::pipe().unwrap();
    drop(reader);
    let put = command(&["kv", "put", port, "a", "--sdtin"]).stderr(notes).spawn().unwrap();
    let status = Child::adopt("devts kv put", put).wait().unwrap();
    assert_eq!(status.code(), Some(0));
    assert_eq!(text(&["kv", "get", port, "a"]), "--sdtin\n");
}

#[test]
fn reads_and_writes_a_store_through_any_of_its_nodes() {
    let directory = Directory::new("cli-store");
    let first = store_node(directory.path(), 1, None);
    first.block_on(StoreHandle::from(first.node.clone()).get("limit")).unwrap(); // wait for the bootstrap
    let second = store_node(directory.path(), 2, Some(first.address()));
    first.wait_for(2);
    StoreHandle::from(first.node.clone()).lease("job").spawn(async |_lease| std::future::pending().await);
    let port = &second.port();
    let mut watch = Running::watch(&["kv", "watch", port]);
    text(&["kv", "put", port, "limit", "100", "--if-version", "0"]);
    assert_eq!(watch.wait_for(""), "limit\t100", "lease changes must not be shown");
    watch.stop();
    assert_eq!(text(&["kv", "get", port, "limit"]), "100\n");

    let put = ["kv", "put", port, "limit", "200", "--if-version"];
    let (code, error) = failure(&[&put[..], &["0"]].concat());
    assert_eq!(
        (code, error.contains("nothing was written") && error.contains("kv get --json")),
        (6, true),
        "{error}"
    );
    let version = json(&["kv", "get", port, "limit"])["version"].to_string();
    text(&[&put[..], &[&version]].concat());
    assert_eq!(text(&["kv", "scan", port]), "limit\t200\n");
    text(&["kv", "del", port, "limit"]);
    assert_eq!(failure(&["kv", "get", port, "limit"]).0, 4);
    assert_eq!(failure(&["kv", "del", port, "limit"]).0, 4);
    assert_eq!(failure(&["kv", "del", port, "limit", "--if-version", &version]).0, 6);

    first.kill();
    second.wait_for(1);
    let (code, error) = failure(&["kv", "put", port, "limit", "300", "--timeout", "1"]);
    assert_eq!((code, error.contains("nothing has happened")), (1, true), "{error}");
    second.kill();
}

#[test]
fn kv_nodes_reject_store_only_options() {
    let member = Member::run(1, None, Kv::default());
    let port = &member.port();
    let (code, error) = failure(&["kv", "put", port, "a", "1", "--if-version", "0"]);
    assert_eq!((code, error.contains("`--store`")), (1, true), "{error}");
    let (code, error) = failure(&["kv", "get", port, "a", "--store"]);
    assert_eq!((code, error.contains("no `Store` node")), (4, true), "{error}");
}

#[test]
fn kv_reports_cluster_without_map_nodes() {
    let member = Member::start(1, None);
    let (code, error) = failure(&["kv", "get", &member.port(), "a"]);
    assert_eq!((code, error.contains("no `Kv` node")), (4, true), "{error}");
}

/// A node of the kind `kv` that never becomes ready.
struct Starting;

#[devts::node("kv")]
impl devts::Node for Starting {
    async fn joined(&mut self, _: &mut devts::Context<Self>) -> devts::Result {
        std::future::pending().await
    }
}

#[test]
fn kv_reports_map_that_is_not_ready() {
    let member = Member::start(1, None);
    let seed = member.address();
    member.spawn(async move { drop(devts::join(seed, Starting).await) });
    member.wait_for(2);
    let (code, error) = failure(&["kv", "get", &member.port(), "a", "--timeout", "1"]);
    assert_eq!((code, error.contains("`kv` is ready yet")), (1, true), "{error}");
}

#[test]
fn kv_watch_fails_over_to_another_node() {
    let first = Member::run(1, None, Kv::default());
    let second = Member::run(2, Some(first.address()), Kv::default());
    first.wait_for(2);
    let mut watch = Running::watch(&["kv", "watch", &first.port()]);
    second.wait_for(3);
    first.kill();
    put_repeatedly(&second, "a");
    assert_eq!(watch.wait_for("a"), "a\t1\\n2");
    second.kill();
    assert_eq!(watch.wait(), 5);
}

#[test]
#[ignore = "slow"]
fn kv_watch_leaves_a_node_that_hangs() {
    let first = Member::run(1, None, Kv::default());
    let second = Member::run(2, Some(first.address()), Kv::default());
    first.wait_for(2);
    let mut watch = Running::start(&["kv", "watch", &first.port()]);
    put_repeatedly(&second, "before");
    watch.wait_for("before");
    let hang = first.node.call(|_, _| Box::pin(std::future::pending::<()>()));
    first.spawn(async move { _ = hang.await });
    second.block_on(second.sleep(Duration::from_secs(1)));
    let hung_at = second.now();
    put_repeatedly(&second, "after");
    assert_eq!(watch.wait_for("after"), "after\t1\\n2");
    // The node stays ready for 75 s, so the command must not wait for it to step aside.
    assert!(second.now() - hung_at < Duration::from_secs(50));
    watch.stop();
}

#[test]
fn a_watch_waits_while_the_only_node_with_a_map_restarts() {
    let only = Member::run(1, None, Kv::default());
    // `other` learns during its join that the `Kv` node is ready.
    let other = Member::run(2, Some(only.address()), Quiet);
    let mut watch = Running::start(&["kv", "watch", &other.port()]);
    put_repeatedly(&only, "before");
    watch.wait_for("before");
    only.kill();
    other.wait_for(2); // itself and the command
    let again = Member::run(3, Some(other.address()), Kv::default());
    put_repeatedly(&again, "after");
    watch.wait_for("after");
}

/// The `Kv` map and the `Store` map are independent, so falling back would silently use the wrong data.
#[test]
fn kv_does_not_fall_back_to_store_while_kv_node_restarts() {
    let kv = Member::run(1, None, Kv::default());
    let directory = Directory::new("cli-maps");
    let store = store_node(directory.path(), 2, Some(kv.address()));
    kv.wait_for(2);
    let port = &store.port();
    let mut watch = Running::start(&["kv", "watch", port]);
    put_repeatedly(&kv, "before");
    watch.wait_for("before");
    kv.kill();
    store.wait_for(2); // itself and the command
    let (code, error) = failure(&["kv", "put", port, "now/store", "1", "--timeout", "1"]);
    assert_eq!((code, error.contains("`--store`")), (4, true), "{error}");
    text(&["kv", "put", port, "now/store", "1", "--store"]);
    let again = Member::run(3, Some(store.address()), Kv::default());
    put_repeatedly(&again, "now/kv");
    assert!(watch.wait_for("now/").starts_with("now/kv"), "the watch switched to the `Store` map");
    drop(watch);
    store.kill();
}

fn put_repeatedly(member: &Member<Kv>, key: &'static str) {
    let node = member.node.clone();
    let kv = KvHandle::from(member.node.clone());
    member.spawn(async move {
        while kv.put(key, "1\n2").await.is_ok() {
            node.sleep(Duration::from_millis(100)).await;
        }
    });
}
