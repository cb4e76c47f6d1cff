//! Runs the `service` example on loopback: its routes, readiness, shutdown and data directory.

use crate::http::Site;
use crate::process::{NOT_CREATED, Process, Runtime, devts, free_address, free_port, program};
use crate::systemd::next_notification;
use devts::security::Keyring;
use devts_harness::http::{Connection, Request};
use devts_harness::{Directory, TIMEOUT, run};
use devts_nodes::{Kv, KvHandle};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::net::UnixDatagram;
use std::process::Command;

/// Builds the command for a single-node cluster at `address`. It has no key and no data directory, and so
/// no store.
pub(crate) fn alone(address: &str, http_port: u16) -> Command {
    let mut command = Command::new(program("service"));
    command.envs([("DEVTS_SEEDS", address), ("DEVTS_BIND", address)]);
    command.envs([("DEVTS_EXPECT", "1"), ("DEVTS_CLUSTER", "store")]);
    command.env("HTTP_PORT", http_port.to_string());
    command
}

#[test]
fn the_service_logs_why_it_cannot_listen() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let command = alone(&taken.local_addr().unwrap().to_string(), free_port());
    Process::run(Runtime::Tokio, command, "on a taken port").wait_log("Address already in use");
}

/// A supervisor restarts a failing service repeatedly. If it joined first, every restart would cost the
/// cluster a full state transfer.
#[test]
fn the_service_does_not_join_without_its_http_port() {
    let taken = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    let command = alone(&free_address(), taken.local_addr().unwrap().port());
    let mut process = Process::run(Runtime::Tokio, command, "without its HTTP port");
    process.wait_log("cannot listen on HTTP port");
    assert!(!process.wait_exit().success());
    assert!(!process.logged().concat().contains("cluster port"), "{:?}", process.logged());
}

#[test]
fn service_with_a_key_exits_without_its_data_directory() {
    let directory = Directory::new("no-data");
    for (data, reason) in [("", "DEVTS_DATA is not set"), ("missing", "mkdir -p")] {
        let mut command = alone(&free_address(), free_port());
        command.env("DEVTS_KEYS", Keyring::generate().unwrap()).env("DEVTS_DATA", data);
        command.current_dir(directory.path());
        let mut process = Process::run(Runtime::Tokio, command, "without its data directory");
        process.wait_log(reason);
        assert!(!process.wait_exit().success());
    }
    assert!(!directory.path().join("missing").exists());
}

/// The settings of three instances on one machine, as in the instructions at the top of `service.rs`.
struct Deployment {
    directory: Directory,
    addresses: [String; 3],
}

impl Deployment {
    fn new(test: &str) -> Deployment {
        let directory = Directory::new(test);
        std::fs::write(directory.path().join("cluster.keys"), Keyring::generate().unwrap()).unwrap();
        for instance in 0..3 {
            std::fs::create_dir(directory.path().join(format!("data-{instance}"))).unwrap();
        }
        Deployment { directory, addresses: [(); 3].map(|()| free_address()) }
    }

    fn start(&self, instance: usize) -> Site {
        self.start_with(instance, &[])
    }

    /// Starts an instance that runs only a `Kv`, as earlier versions of the service do. That is only
    /// possible without a key.
    fn start_without_store(&self, instance: usize) -> Site {
        self.start_with(instance, &[NO_KEY, ("DEVTS_DATA", "")])
    }

    /// Starts `devts init` once these instances wait for it. The command exits when all kinds have started.
    fn init<'a>(&self, sites: impl IntoIterator<Item = &'a Site>) -> Process {
        for site in sites {
            site.process.wait_log(NOT_CREATED);
        }
        let mut command = Command::new(devts());
        command.args(["init", &self.addresses[0], "--timeout", &TIMEOUT.as_secs().to_string()]);
        command.envs([("DEVTS_CLUSTER", "store"), ("DEVTS_KEY_FILE", "cluster.keys")]);
        command.current_dir(self.directory.path());
        Process::run(Runtime::Tokio, command, "`devts init`")
    }

    fn start_with(&self, instance: usize, overrides: &[(&str, &str)]) -> Site {
        let mut command = Command::new(program("service"));
        command.env("DEVTS_SEEDS", self.addresses.join(",")).env("DEVTS_BIND", &self.addresses[instance]);
        command.envs([("DEVTS_EXPECT", "3"), ("DEVTS_CLUSTER", "store"), ("DEVTS_KEY_FILE", "cluster.keys")]);
        command.env("DEVTS_DATA", format!("data-{instance}")).envs(overrides.iter().copied());
        start_in(&self.directory, command)
    }
}

fn start_in(directory: &Directory, mut command: Command) -> Site {
    let port = free_port();
    command.current_dir(directory.path()).env("HTTP_PORT", port.to_string());
    Site { process: Process::run(Runtime::Tokio, command, &format!("the service on port {port}")), port }
}

fn get(site: &Site, path: &str) -> (u16, String) {
    site.request_with("GET", path, &[], b"")
}

fn put(site: &Site, path: &str, body: &str) -> u16 {
    site.request_with("PUT", path, &[], body.as_bytes()).0
}

/// Polls `path` until the response has this status and its body starts with `text`.
fn wait_for(site: &Site, path: &str, status: u16, text: &str) {
    site.wait_until(Site::listens);
    site.wait_until(
        |site| matches!(get(site, path), (code, body) if code == status && body.starts_with(text)),
    );
}

const NO_KEY: (&str, &str) = ("DEVTS_KEY_FILE", "");
const READY: &str = "ready\n";
const NEW_STORE: &str = "node `raft-store` is not ready: the first start of a store waits for 3 nodes";
const NO_QUORUM: &str = "node `raft-store` is not ready: the store has no quorum";

#[test]
fn three_services_run_on_one_machine() {
    let deployment = Deployment::new("services");
    let sites = [0, 1, 2].map(|instance| deployment.start(instance));
    assert!(deployment.init(&sites).wait_exit().success());
    sites.iter().for_each(|site| wait_for(site, "/ready/store", 200, READY));
    assert_eq!(put(&sites[0], "/store/drink", "tea"), 200);
    sites.iter().for_each(|site| wait_for(site, "/store/drink", 200, "tea"));
    assert_eq!(put(&sites[0], &format!("/store/{}", "k".repeat(2000)), "tea"), 400);

    assert_eq!(get(&sites[0], "/unique/ada").0, 404);
    assert_eq!(put(&sites[0], "/unique/ada", "Lovelace"), 200);
    assert_eq!(put(&sites[1], "/unique/ada", "Yonath"), 409);
    assert_eq!(put(&sites[1], "/unique/ada", "Lovelace"), 200, "a claim can be retried");
    assert_eq!(get(&sites[2], "/unique/ada"), (200, "Lovelace".into()));
    assert_eq!(put(&sites[0], &format!("/unique/{}", "k".repeat(2000)), "Lovelace"), 400);
}

#[test]
fn service_stays_in_the_load_balancer_while_its_store_has_no_quorum() {
    let deployment = Deployment::new("quorum");
    let systemd = UnixDatagram::bind(deployment.directory.path().join("notify")).unwrap();
    let first = deployment.start_with(0, &[("NOTIFY_SOCKET", "notify")]);
    let mut second = deployment.start(1);
    let mut init = deployment.init([&first, &second]);

    // Two instances found a cluster and can use the map, but a new store needs the third.
    for site in [&first, &second] {
        wait_for(site, "/ready", 200, READY);
        wait_for(site, "/ready/store", 503, NEW_STORE);
    }
    assert_eq!(next_notification(&systemd), "READY=1");
    assert_eq!(put(&second, "/store/drink", "tea"), 200);
    wait_for(&first, "/store/drink", 200, "tea");

    let mut third = deployment.start(2);
    [&first, &second, &third].into_iter().for_each(|site| wait_for(site, "/ready/store", 200, READY));
    first.process.wait_log("this instance is ready");
    assert!(init.wait_exit().success());

    second.process.kill();
    third.process.kill();
    wait_for(&first, "/ready/store", 503, NO_QUORUM);
    assert_eq!(get(&first, "/ready").0, 200);
    assert_eq!(get(&first, "/store/drink"), (200, "tea".into()), "the map needs no quorum");

    let _second = deployment.start(1);
    wait_for(&first, "/ready/store", 200, READY);
}

/// Like a supervisor, the test replaces an instance only when the previous one is ready.
#[test]
#[ignore = "slow"]
fn rolling_upgrade_that_adds_the_store_keeps_the_service_ready() {
    let deployment = Deployment::new("add-store");
    let mut sites = [0, 1, 2].map(|instance| deployment.start_without_store(instance));
    sites.iter().for_each(|site| wait_for(site, "/ready", 200, READY));
    assert_eq!(put(&sites[0], "/unique/ada", "Lovelace"), 501);
    assert_eq!(put(&sites[0], "/store/drink", "tea"), 200);

    for instance in 0..3 {
        assert!(sites[instance].process.terminate().success());
        for upgraded in &sites[..instance] {
            upgraded.process.wait_log(&format!("left: kv {}", deployment.addresses[instance]));
            assert_eq!(get(upgraded, "/ready").0, 200, "while instance {instance} is down");
        }
        sites[instance] = deployment.start_with(instance, &[NO_KEY]);
        wait_for(&sites[instance], "/ready", 200, READY);
    }
    wait_for(&sites[2], "/ready/store", 200, READY);
    assert_eq!(put(&sites[2], "/unique/ada", "Lovelace"), 200);
    assert_eq!(get(&sites[2], "/store/drink"), (200, "tea".into()));
}

/// Earlier versions of the service pass `DEVTS_DATA` itself to a `Kv`. The test does the same before and
/// after it runs the service, as an upgrade and a rollback would.
#[test]
fn service_shares_its_data_directory_with_a_plain_kv() {
    let directory = Directory::new("plain-kv");
    let data = directory.path().join("devts-data"); // the default of a process that runs alone
    let replace_drink = |drink: &'static str| {
        devts::block_on(async {
            let kv = KvHandle::from(devts::join((), Kv::default()).data(&data).await?);
            let previous = kv.get("drink").await?;
            kv.put("drink", drink).await?;
            kv.node().stop().await?;
            Ok(previous)
        })
    };
    assert_eq!(replace_drink("tea").unwrap(), None);

    let mut site = start_in(&directory, Command::new(program("service")));
    wait_for(&site, "/ready", 200, READY);
    assert_eq!(get(&site, "/store/drink"), (200, "tea".into()));
    assert_eq!([put(&site, "/store/drink", "milk"), put(&site, "/unique/ada", "Lovelace")], [200; 2]);
    assert!(site.process.terminate().success());

    assert_eq!(replace_drink("water").unwrap().unwrap(), "milk");
    let site = start_in(&directory, Command::new(program("service")));
    wait_for(&site, "/ready", 200, READY);
    assert_eq!(get(&site, "/store/drink"), (200, "water".into()));
    assert_eq!(get(&site, "/unique/ada"), (200, "Lovelace".into()));
}

#[test]
fn sigterm_lets_a_request_in_flight_use_the_store_and_exits_with_success() {
    let directory = Directory::new("drain");
    let mut site = start_in(&directory, Command::new(program("service")));
    wait_for(&site, "/ready", 200, READY);
    let mut client = Connection::open(site.port).unwrap();
    let headers = [("host", "store"), ("expect", "100-continue"), ("content-length", "8")];
    // The interim response proves that the server is handling the request.
    assert_eq!(client.send(&Request::new("PUT /unique/ada").headers(&headers)).unwrap().status, 100);

    site.process.signal("TERM");
    site.wait_until(|site| !site.listens());
    client.write_all(b"Lovelace").unwrap();
    let response = client.receive().unwrap();
    assert_eq!(response.status, 200, "{response:?}");
    assert_eq!(client.read(&mut [0]).unwrap(), 0, "the server closes the connection");
    assert_eq!(site.process.wait_exit().code(), Some(0));
}

#[test]
fn unknown_variables_are_logged() {
    let mut command = alone(&free_address(), free_port());
    command.envs([("DEVTS_ADVERTIZE", "a"), ("DEVTS_DATA_DIR", "data"), ("DEVTS_BOOTSTRAP", "no")]);
    let process = Process::run(Runtime::Tokio, command, "with unknown variables");
    process.wait_log("\"DEVTS_ADVERTIZE\": did you mean DEVTS_ADVERTISE?");
    process.wait_log("unknown variable \"DEVTS_DATA_DIR\"");
    process.wait_log("unknown variable \"DEVTS_BOOTSTRAP\"");
}

/// The service sees plain files in place of its cgroup, so that the test controls the usage.
#[test]
#[ignore = "needs namespaces"]
fn service_warns_near_its_memory_limit() {
    let directory = Directory::new("memory-limit");
    let in_container = |program: &std::path::Path| {
        let mut command = Command::new("unshare");
        command.args([
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            r#"mount --bind "$0" /sys/fs/cgroup && exec "$1""#,
        ]);
        command.arg(directory.path()).arg(program);
        command
    };
    if !run(&mut in_container("true".as_ref())).is_ok_and(|output| output.status.success()) {
        return crate::partition::skipped("the memory warning", "cannot create a mount namespace");
    }
    std::fs::create_dir(directory.path().join("memory")).unwrap();
    let write = |files: [&str; 2], mebibytes: u64| {
        for file in files {
            std::fs::write(directory.path().join(file), (mebibytes << 20).to_string()).unwrap();
        }
    };
    let usage = ["memory.current", "memory/memory.usage_in_bytes"];
    write(["memory.max", "memory/memory.limit_in_bytes"], 1000);
    write(usage, 790);
    let site = start_in(&directory, in_container(&program("service")));
    wait_for(&site, "/ready/store", 200, READY);
    write(usage, 810);
    let warning = site.process.wait_log("of the memory limit");
    assert!(warning.contains("81 %"), "{warning}");
}
