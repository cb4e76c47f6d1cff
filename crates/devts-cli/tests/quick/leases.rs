//! Tests for `devts leases`, and for restoring the output of `devts backup`.

use crate::cluster::{Member, failure, json, text};
use crate::stores::store_node;
use devts_fixtures::nodes::Quiet;
use devts_harness::Directory;
use devts_nodes::store::{Leases, Store, StoreHandle, leases};
use std::time::{Duration, Instant};

#[test]
fn leases_can_be_listed_renumbered_and_forgotten() {
    let directory = Directory::new("cli-leases");
    let member =
        Member::of(devts::join((), Store::on(devts::rt::directory(directory.path()).unwrap())).expect(1));
    let port = &member.port();
    let store = StoreHandle::from(member.node.clone());
    let work = store.lease("report").spawn(async |_lease| std::future::pending().await);
    let end = Instant::now() + Duration::from_secs(30);
    let lease = loop {
        match json(&["leases", port]).get(0) {
            Some(lease) => break lease.clone(),
            None => assert!(Instant::now() < end, "the lease was never acquired"),
        }
    };
    assert_eq!((&lease["name"], &lease["node"]), (&"report".into(), &member.id().to_string().into()));
    assert!(lease["until"].as_u64() > lease["since"].as_u64());
    let address = member.address().to_string();
    assert_eq!((&lease["address"], &lease["member"]), (&(&*address).into(), &true.into()));
    let shown = text(&["leases", port]);
    assert!(shown.contains("report") && shown.contains(&address), "{shown}");
    let (code, error) = failure(&["leases", port, "--forget", "report"]);
    assert_eq!((code, error.contains("it is held by a node")), (1, true), "{error}");
    work.cancel();
    while member.block_on(leases(&member.node)).unwrap() != Some(Leases::Current(Vec::new())) {
        assert!(Instant::now() < end, "the lease was not released");
    }
    assert_eq!(failure(&["leases", port, "--forget", "report"]).0, 4);

    let clock = member.node.clone();
    let (done, is_done) = std::sync::mpsc::channel();
    StoreHandle::from(member.node.clone()).lease("report").spawn(async move |lease| {
        for number in [500, 1] {
            while !lease.once(number).await? {
                clock.sleep(Duration::from_millis(10)).await;
            }
            done.send(number)?;
        }
        Ok(())
    });
    assert_eq!(is_done.recv().unwrap(), 500);
    text(&["leases", port, "--renumber", "report"]);
    assert_eq!(is_done.recv().unwrap(), 1);
    text(&["leases", port, "--forget", "report"]);
    assert_eq!(json(&["leases", port]).as_array().map(Vec::len), Some(0));
    member.block_on(member.node.stop()).unwrap();
}

#[test]
fn shows_failed_runs_with_their_cause() {
    let directory = Directory::new("cli-runs");
    let member =
        Member::of(devts::join((), Store::on(devts::rt::directory(directory.path()).unwrap())).expect(1));
    let port = &member.port();
    let schedule = StoreHandle::from(member.node.clone()).lease("report").schedule("* * * * * *", "UTC");
    schedule.unwrap().spawn(async |_lease, _due| Err(devts::Error::msg("the database is down")));
    let end = Instant::now() + Duration::from_secs(30);
    let runs = loop {
        let runs = json(&["leases", port])[0]["runs"].clone();
        if runs["failed"].as_u64() > Some(0) {
            break runs;
        }
        assert!(Instant::now() < end, "no run has failed: {runs}");
    };
    let failed =
        runs["recent"].as_array().unwrap().iter().find(|record| record["outcome"] == "failed").unwrap();
    assert_eq!(failed["cause"], "the database is down");
    assert_eq!(failed["node"], member.id().to_string());
    let shown = text(&["leases", port]);
    assert!(
        shown.lines().any(|row| row.contains("failed") && row.contains("the database is down")),
        "{shown}"
    );
    member.block_on(member.node.stop()).unwrap();
}

#[test]
fn new_store_restores_from_backup_file() {
    let scratch = Directory::new("cli-backup");
    let path = |name: &str| scratch.path().join(name);
    let old = path("old");
    let new = path("new");
    let directory = new.join("2");
    std::fs::create_dir_all(&directory).unwrap();
    let file = directory.join("backup").display().to_string();
    let member = store_node(&old, 1, None);
    let port = &member.port();
    text(&["kv", "put", port, "limit", "10"]);
    text(&["backup", port, &file]);
    text(&["kv", "put", port, "limit", "100"]);
    text(&["backup", port, &file]);
    #[cfg(unix)]
    assert_eq!(crate::cluster::devts(&["backup", port, "/dev/stdout"]).stdout, std::fs::read(&file).unwrap());
    let (code, error) = failure(&["backup", port, directory.to_str().unwrap()]);
    assert_eq!((code, error.contains("cannot write the backup")), (1, true), "{error}");
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 1, "a temporary file was left behind");
    member.kill();
    let member = store_node(&new, 2, None);
    assert_eq!(text(&["kv", "get", &member.port(), "limit"]).trim(), "100");
    member.kill();
}

#[test]
fn listing_leases_fails_without_quorum() {
    let directory = Directory::new("cli-majority");
    let voter = store_node(directory.path(), 1, None);
    let store = StoreHandle::from(voter.node.clone());
    let (works, working) = std::sync::mpsc::channel();
    store.lease("report").spawn(async move |_lease| {
        works.send(()).unwrap();
        std::future::pending().await
    });
    working.recv().unwrap();
    let other = store_node(directory.path(), 2, Some(voter.address()));
    other.block_on(StoreHandle::from(other.node.clone()).get("limit")).unwrap(); // wait for replication
    assert!(text(&["leases", &other.port()]).contains("n1"));
    voter.kill();
    other.wait_for(1);
    for form in [&[][..], &["--json"]] {
        let (code, error) = failure(&[&["leases", &other.port(), "--timeout", "1"], form].concat());
        assert_eq!((code, error.contains("cannot determine the lease holders")), (1, true), "{error}");
    }
    other.kill();
}

#[test]
fn leases_and_backup_report_missing_store() {
    let member = Member::start(1, None);
    for arguments in [&["leases", &member.port()][..], &["backup", &member.port(), "backup"]] {
        let (code, error) = failure(arguments);
        assert_eq!((code, error.contains("no `Store` node")), (4, true), "{error}");
    }
}

/// The store records the interruption only at the takeover, which waits for the lease to expire.
#[test]
fn run_of_a_dead_node_is_not_shown_as_running() {
    let directory = Directory::new("cli-takeover");
    let voter = store_node(directory.path(), 1, None);
    voter.block_on(StoreHandle::from(voter.node.clone()).get("limit")).unwrap(); // wait for the bootstrap
    let worker = store_node(directory.path(), 2, Some(voter.address()));
    let (started, has_started) = std::sync::mpsc::channel();
    let schedule = StoreHandle::from(worker.node.clone()).lease("report").schedule("* * * * * *", "UTC");
    schedule.unwrap().spawn(async move |_lease, _due| {
        started.send(())?;
        std::future::pending().await
    });
    has_started.recv().unwrap();
    let port = &voter.port();
    let assert_shown = |expected: &str, awaits_takeover: bool| {
        let shown = text(&["leases", port]);
        assert!(shown.contains(expected), "{shown}");
        assert_eq!(json(&["leases", port])[0]["runs"]["current"]["awaits_takeover"], awaits_takeover);
    };
    assert_shown("attempt 1 is running on n2", false);

    worker.kill();
    voter.wait_for(1);
    assert_shown("awaits a takeover; attempt 1 started on n2, which is down for ", true);

    let restarted = Member::run(2, Some(voter.address()), Quiet);
    voter.wait_for(2);
    assert_shown("awaits a takeover; attempt 1 started on n2, which has restarted", true);
    restarted.kill();
    voter.kill();
}
