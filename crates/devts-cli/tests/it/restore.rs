//! Tests `devts backup`, `devts restore` and `devts store` against instances with `Services`.

use crate::cluster::{Member, Running, devts, failure, free_address, json, text};
use devts::Process;
use devts_nodes::Services;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// An instance on a runtime of its own. Dropping it is a crash.
struct Instance {
    services: Services,
    runtime: Runtime,
}

impl Instance {
    /// Starts one instance in each directory. With a running seed, they can all use ports that the OS picks.
    fn start_all<const N: usize>(directories: [PathBuf; N], seed: &Member) -> [Instance; N] {
        Instance::start_with(directories.map(|directory| (directory, ("DEVTS_ZONE", ""))), seed)
    }

    /// Like [`Instance::start_all`], with a further variable for each instance.
    fn start_with<const N: usize>(instances: [(PathBuf, (&str, &str)); N], seed: &Member) -> [Instance; N] {
        let starting = instances.map(|(directory, (name, value))| {
            let variables = [
                ("DEVTS_SEEDS", seed.address().to_string()),
                ("DEVTS_EXPECT", "3".into()),
                ("DEVTS_BIND", free_address().to_string()),
                ("DEVTS_DATA", directory.display().to_string()),
                (name, value.into()),
            ];
            let process = Process::from_vars(variables).unwrap();
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
            (runtime.spawn(async move { Services::start(&process).await.unwrap() }), runtime)
        });
        starting.map(|(started, runtime)| Instance { services: runtime.block_on(started).unwrap(), runtime })
    }

    fn address(&self) -> SocketAddr {
        self.services.kv().node().address()
    }

    /// Waits until this instance sees exactly this many nodes of the store.
    fn wait_for(&self, nodes: usize) {
        let end = Instant::now() + Duration::from_secs(60);
        let view = || self.services.store().node().view();
        while view().iter().filter(|member| member.kind == "raft-store/queues").count() != nodes {
            assert!(Instant::now() < end, "{:?}", view());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn fill(&self) {
        self.runtime.block_on(async {
            let ttl = Duration::from_secs(3600);
            self.services.kv().put("token/ada", "Ada").ttl(ttl).everywhere().await.unwrap();
            self.services.queue::<String>("mail").push("ada".into()).await.unwrap();
        });
    }

    fn assert_filled(&self) {
        self.runtime.block_on(async {
            assert_eq!(self.services.kv().get("token/ada").await.unwrap().unwrap(), "Ada");
            assert_eq!(self.services.queue::<String>("mail").stats().await.unwrap().ready, 1);
        });
    }
}

fn temporary(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("devts-cli-{name}-{}", std::process::id()))
}

fn under<const N: usize>(root: &Path, names: [&str; N]) -> [PathBuf; N] {
    names.map(|name| root.join(name))
}

/// Runs a command that succeeds, and returns its stderr.
fn notes(arguments: &[&str]) -> String {
    let output = devts(arguments);
    let notes = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{arguments:?}: {notes}");
    notes
}

#[test]
fn services_are_restored_on_three_new_instances() {
    let root = temporary("restore");
    let file = &root.join("shop.backup").display().to_string();
    let seed = Member::start(1, None);
    let old = Instance::start_all(under(&root, ["1", "2", "3"]), &seed);
    old[0].fill();
    let contents = notes(&["backup", &old[1].address().to_string(), file, "--timeout", "30"]);
    assert!(contents.contains("contains kv: 1 keys") && contents.contains("raft-store/queues"), "{contents}");
    assert!(contents.contains("omits quiet"), "{contents}");
    drop((old, seed));

    let seed = Member::start(2, None);
    let new = Instance::start_all(under(&root, ["4", "5", "6"]), &seed);
    new.iter().for_each(|instance| instance.wait_for(3));
    let restore = ["restore", &new[0].address().to_string(), file, "--timeout", "30"];
    assert_eq!(json(&restore)["keys"], 1);
    new.iter().for_each(Instance::assert_filled);
    let (code, error) = failure(&restore);
    assert_eq!((code, error.contains("`--replace`")), (1, true), "{error}");
    assert!(text(&[&restore[..], &["--replace"]].concat()).contains("restored raft-store/queues"));
    new.iter().for_each(Instance::assert_filled);

    std::fs::write(file, "something else").unwrap();
    assert!(failure(&restore).1.contains("not a complete backup"));
    drop(new);
    std::fs::remove_dir_all(root).unwrap();
}

#[test]
fn store_is_recovered_after_two_of_three_disks_are_lost() {
    let root = temporary("recover");
    let seed = Member::start(1, None);
    let [survivor, lost @ ..] = Instance::start_all(under(&root, ["1", "2", "3"]), &seed);
    survivor.fill();
    let address = &survivor.address().to_string();
    let recover = ["store", "recover", address, "--timeout", "30"];
    assert!(failure(&recover).1.contains("nothing to recover"));
    drop(lost);
    survivor.wait_for(1);

    let file = &root.join("shop.backup").display().to_string();
    assert!(failure(&["backup", address, file, "--timeout", "2"]).1.contains("`--stale`"));
    assert!(notes(&["backup", address, file, "--stale", "--timeout", "30"]).contains("up to index"));

    let new = Instance::start_all(under(&root, ["4", "5"]), &seed);
    let (code, plan) = failure(&recover);
    assert_eq!(
        (code, plan.contains("2 of 3 voters are missing") && plan.contains("--yes")),
        (1, true),
        "{plan}"
    );
    assert_eq!(text(&[&recover[..], &["--yes"]].concat()), "recovered raft-store/queues\n");
    new.iter().chain([&survivor]).for_each(Instance::assert_filled);
    drop((new, survivor));
    std::fs::remove_dir_all(root).unwrap();
}

/// Repeats `devts store status` until it exits with this code, and returns its stdout.
fn status_with_code(address: &str, code: i32) -> String {
    let end = Instant::now() + Duration::from_secs(60);
    loop {
        let output = devts(&["store", "status", address]);
        if output.status.code() == Some(code) {
            return String::from_utf8(output.stdout).unwrap();
        }
        assert!(Instant::now() < end, "{output:?}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn status_and_its_exit_code_follow_the_failures_of_a_store() {
    let root = temporary("status");
    let seed = Member::start(1, None);
    let address = &seed.address().to_string();
    assert_eq!(failure(&["store", "status", address]).0, 4);
    let [first, second, third] = Instance::start_all(under(&root, ["1", "2", "3"]), &seed);
    first.fill();
    assert!(status_with_code(address, 0).contains("raft-store/queues is healthy"));
    assert!(failure(&["store", "reinstate", address]).1.contains("no store is superseded"));
    let down = r#""state":"down""#;
    let mut watch = Running::start_and_read_until(&["store", "status", address, "--watch", "--json"], down);
    watch.wait_for(r#""health":"healthy""#);
    drop(third);
    watch.wait_for(down);
    assert_eq!(watch.wait(), 0);
    status_with_code(address, 7);
    drop(second);
    assert!(status_with_code(address, 8).contains("so writes fail"));
    drop(first);
    status_with_code(address, 8);
    std::fs::remove_dir_all(root).unwrap();
}

#[test]
fn lead_moves_the_leadership_to_a_voter_and_status_shows_zones_and_non_voters() {
    let root = temporary("lead");
    let seed = Member::start(1, None);
    let variables = [("DEVTS_ZONE", "a"), ("DEVTS_ZONE", "b"), ("DEVTS_ZONE", "c"), ("DEVTS_VOTE", "never")];
    let instances = Instance::start_with(variables.map(|variable| (root.join(variable.1), variable)), &seed);
    instances[0].fill();
    let [first, second, _, non_voter] = &instances.each_ref().map(|instance| instance.address().to_string());
    for address in [first, second, second] {
        let printed = text(&["store", "lead", address, "--timeout", "60"]);
        assert_eq!(printed.trim(), format!("{address} leads raft-store/queues"));
    }
    let status = status_with_code(first, 0);
    for expected in ["or the loss of any one zone", &format!("{second} (b)"), "non-voter"] {
        assert!(status.contains(expected), "{status}");
    }
    let (code, error) = failure(&["store", "lead", non_voter, "--timeout", "60"]);
    assert!(code == 1 && error.contains("is a non-voter"), "{error}");
    assert_eq!(failure(&["store", "lead", &format!("{first},{second}")]).0, 2);
    assert_eq!(failure(&["store", "lead", &seed.address().to_string()]).0, 4);
    drop(instances);
    std::fs::remove_dir_all(root).unwrap();
}
