//! Tests the commands against instances whose nodes share one port.

use crate::cluster::{Member, Running, command, devts, failure, free_address, json, text};
use devts::{Builder, Event, Node, NodeHandle, NodeId, Process};
use devts_fixtures::nodes::Quiet;
use devts_nodes::Kv;
use devts_nodes::store::{At, Machine, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

#[derive(Serialize, Deserialize, Event)]
#[event("whoami", codec = "cbor", reply = String)]
struct WhoAmI {}

/// Responds with its name.
struct Chat(String);

#[devts::node("chat")]
impl Node for Chat {
    #[on]
    fn name(&mut self, _request: WhoAmI) -> String {
        self.0.clone()
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Bank(u64);

impl Machine for Bank {
    const NAME: &'static str = "bank";
    type Command = u64;
    type Reply = ();

    fn apply(&mut self, amount: u64, _at: &mut At) {
        self.0 += amount;
    }
}

fn with_id<N: Node>(builder: Builder<N>, id: u64) -> Builder<N> {
    builder.node_id(NodeId::new(id).unwrap())
}

/// A process whose nodes have the kinds `quiet`, `kv` and `chat`. The `quiet` node accepts the connections.
struct Instance {
    first: Member,
    kv: NodeHandle<Kv>,
}

impl Instance {
    /// Starts instance `number`, with the node ids `10 * number + 1` and up.
    fn start(number: u64, seed: Option<SocketAddr>, address: SocketAddr) -> Instance {
        let process = Process::new(seed);
        let first = Member::bound(with_id(process.join(Quiet), 10 * number + 1).bind(address));
        let kv = first.add(with_id(process.join(Kv::default()), 10 * number + 2));
        first.add(with_id(process.join(Chat(format!("chat {number}"))), 10 * number + 3));
        Instance { first, kv }
    }
}

/// Starts three instances, and waits until each of them sees all nodes as ready.
fn cluster() -> [Instance; 3] {
    let first = Instance::start(1, None, free_address());
    let [second, third] =
        [2, 3].map(|number| Instance::start(number, Some(first.first.address()), free_address()));
    let instances = [first, second, third];
    for instance in &instances {
        instance.first.wait_for(9);
        instance.first.wait_until_ready();
    }
    instances
}

/// Polls `devts members` until it lists three instances, of which `address` has these kinds and this state.
///
/// The nodes at ADDR learn of a change at slightly different times, and any of them may provide the list.
fn wait_for_line(arguments: &[&str], address: SocketAddr, expected: impl Fn(&str) -> bool) {
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    loop {
        let list = text(&[&["members"], arguments].concat());
        let lines: Vec<&str> = list.lines().filter(|line| !line.contains(devts::membership::GUEST)).collect();
        let rest = lines.iter().find_map(|line| line.strip_prefix(&format!("{address} ")));
        if lines.len() == 4 && rest.is_some_and(|rest| expected(rest.trim())) {
            return;
        }
        assert!(std::time::Instant::now() < deadline, "{list}");
    }
}

#[test]
fn members_and_why_follow_an_instance_through_failure_and_restart() {
    let [first, _second, third] = cluster();
    let port = &first.first.port();
    let address = third.first.address();
    wait_for_line(&[port], address, |line| line == "chat, kv, quiet  member");
    let by_node = text(&["members", port, "--nodes"]);
    assert_eq!(by_node.lines().filter(|line| line.contains(" kv ")).count(), 3, "{by_node}");
    let nodes = json(&["members", port]);
    assert_eq!(
        nodes.as_array().unwrap().iter().filter(|node| node["kind"] != devts::membership::GUEST).count(),
        9
    );

    third.first.kill();
    wait_for_line(&[port], address, |line| {
        line.starts_with("chat, kv, quiet  down for ") && line.ends_with(" s")
    });
    let why = text(&["why", port, &address.to_string()]);
    assert!(why.starts_with(&format!("instance {address} (chat, kv, quiet): down for ")), "{why}");
    assert!(
        ["n31", "n32", "n33"].iter().all(|name| why.contains(&format!("\n{name} at {address} "))),
        "{why}"
    );
    assert!(text(&["why", port, "n32"]).starts_with("n32 at "), "an id selects one node");
    first.first.wait_for(6);
    let (code, error) = failure(&["stats", port, &address.to_string()]);
    assert_eq!((code, error.contains(&format!("{address} is down"))), (4, true), "{error}");

    let restarted = Instance::start(4, Some(first.first.address()), address);
    wait_for_line(&[port], address, |line| line == "chat, kv, quiet  member");
    let records = json(&["why", port, &address.to_string()]);
    let mut explained: Vec<_> =
        records.as_array().unwrap().iter().map(|record| record["node"].clone()).collect();
    explained.dedup();
    assert_eq!(explained, [43, 42, 41].map(|id: u64| format!("{id:016x}")));

    restarted.first.block_on(restarted.kv.stop()).unwrap();
    wait_for_line(&[port], address, |line| line == "chat, quiet      member");
    wait_for_line(&[port, "--all"], address, |line| line.contains("gone for") && line.ends_with("(only kv)"));
}

/// How many lines the three failures take depends on timing, so only their content is checked here.
#[test]
fn watch_reports_every_node_of_a_failed_instance() {
    let [first, _second, third] = cluster();
    let address = third.first.address().to_string();
    let mut watch = Running::start(&["members", &first.first.port(), "--watch"]);
    watch.wait_for(&address);
    third.first.kill();
    let mut missing = vec!["quiet", "kv", "chat"];
    while !missing.is_empty() {
        let line = watch.wait_for("failed ");
        assert!(line.contains(&address), "{line}");
        missing.retain(|kind| !line.contains(kind));
    }
}

#[test]
fn address_selects_the_nodes_of_an_instance() {
    let [first, second, _third] = cluster();
    let port = &first.first.port();
    let other = &second.first.port();
    let queues = |arguments: &[&str]| -> Vec<String> {
        let stats = text(&[&["stats"], arguments].concat());
        stats.lines().filter_map(|line| Some(line.strip_prefix("queues of ")?[..3].to_owned())).collect()
    };
    assert_eq!(queues(&[other]), ["n23", "n22", "n21"]);
    assert_eq!(queues(&[port, other]), ["n23", "n22", "n21"]);
    assert_eq!(queues(&[other, "--via", "kv"]), ["n22"]);
    let (code, error) = failure(&["stats", port, "--via", "shop"]);
    assert_eq!((code, error.contains("chat, kv, quiet")), (4, true), "{error}");

    assert_eq!(json(&["request", other, "whoami", "{}"]), "chat 2");
    assert_eq!(json(&["request", other, "whoami", "{}", "--to", port]), "chat 1");
    let (code, error) = failure(&["request", port, "unknown", "{}"]);
    assert_eq!((code, error.contains("handles event `unknown`")), (1, true), "{error}");

    // `Kv` is eventually consistent, so reading one's own write requires the replica at the same address.
    text(&["kv", "put", other, "drink", "tea"]);
    assert_eq!(text(&["kv", "get", other, "drink"]), "tea\n");
    let emitted =
        |kv: &NodeHandle<Kv>| first.first.block_on(kv.stats()).unwrap().counted.engine.events_emitted;
    assert_eq!((emitted(&first.kv), emitted(&second.kv)), (0, 1));

    let top = text(&["top", port, "--count", "1"]);
    assert_eq!(top.lines().filter(|line| line.contains("  chat, kv, quiet  ")).count(), 3, "{top}");
}

#[test]
fn store_commands_find_the_store_behind_a_shared_port() {
    let process = Process::temporary().unwrap();
    let path = |name: &str| process.path(name).unwrap();
    let first = Member::of(process.join(Quiet));
    let port = &first.port();
    let bank = StoreHandle::from(
        first.add(process.join(Store::on(devts::rt::directory(&path("bank")).unwrap()).machine::<Bank>())),
    );
    let (acquired, has_acquired) = std::sync::mpsc::channel();
    bank.lease("interest").spawn(async move |_lease| {
        acquired.send(())?;
        std::future::pending().await
    });
    has_acquired.recv().unwrap();
    // Without regard to the address, the commands would select this store, which has no state machine.
    let _elsewhere = Member::of(
        devts::join(first.address(), Store::on(devts::rt::directory(&path("plain")).unwrap())).expect(1),
    );
    first.wait_for(3);

    text(&["kv", "put", port, "limit", "10"]);
    assert!(first.block_on(bank.get("limit")).unwrap().is_some());
    assert_eq!(json(&["leases", port])[0]["name"], "interest");
    let file = &process.data_dir().unwrap().join("backup").display().to_string();
    text(&["backup", port, file]);
    assert!(std::fs::read(file).unwrap().windows(5).any(|bytes| bytes == b"limit"));

    // With two stores at the address, a guess could read from the wrong one.
    first.add(process.join(Store::on(devts::rt::directory(&path("second")).unwrap())));
    let (code, error) = failure(&["kv", "get", port, "limit"]);
    assert_eq!((code, error.contains("`--via KIND`")), (1, true), "{error}");
    assert_eq!(text(&["kv", "get", port, "limit", "--via", "raft-store/bank"]), "10\n");
    let (code, error) = failure(&["leases", port, "--via", "quiet"]);
    assert_eq!((code, error.contains("not a `Store` node")), (1, true), "{error}");
}

#[test]
fn many_stores_get_one_line_each_and_any_instance_reaches_them() {
    let process = Process::temporary().unwrap();
    let first = Member::of(process.join(Quiet));
    for number in 8..13 {
        let store = Store::on(devts::rt::directory(&process.path(number.to_string()).unwrap()).unwrap())
            .machine::<Bank>();
        let bank = StoreHandle::from(first.add(process.join(store).name(number.to_string())));
        first.block_on(bank.apply(number)).unwrap();
    }
    // A new store applies commands a moment before it reports that it is ready.
    devts_harness::wait_until("all stores are ready", || process.ready().is_ok()).unwrap();
    let without_stores = Member::of(devts::join(first.address(), Quiet));
    without_stores.wait_for(7);
    without_stores.wait_until_ready();
    let port = &without_stores.port();

    let status = text(&["store", "status", port]);
    assert!(status.starts_with("5 stores: 5 healthy. "), "{status}");
    let kinds = Vec::from_iter(status.lines().skip(2).filter_map(|line| line.split(' ').next()));
    assert_eq!(kinds, Vec::from_iter((8..13).map(|number| format!("raft-store/bank#{number}"))));
    assert!(text(&["members", port]).contains("  quiet, raft-store/bank#8 to #12  "));

    let via = |command: &[&str]| text(&[command, &["--via", "raft-store/bank#9"]].concat());
    assert!(via(&["store", "status", port]).starts_with("raft-store/bank#9 is healthy: "));
    let file = &process.data_dir().unwrap().join("backup").display().to_string();
    via(&["backup", port, file]);
    assert_eq!(via(&["restore", port, file, "--replace"]), "restored raft-store/bank#9\n");
    let (code, error) = failure(&["store", "lead", port, "--via", "raft-store/bank#9"]);
    assert_eq!((code, error.contains("no node of the instance")), (4, true), "{error}");
    let (code, error) = failure(&["backup", port, file, "--via", "9"]);
    assert_eq!((code, error.contains("raft-store/bank#9, raft-store/bank#10")), (4, true), "{error}");

    first.kill();
    without_stores.wait_for(1);
    assert_eq!(devts(&["store", "status", port, "--via", "raft-store/bank#9"]).status.code(), Some(8));
    let status = String::from_utf8(devts(&["store", "status", port]).stdout).unwrap();
    let problem = "! raft-store/bank#8 to #12: no running node has a usable replica, so writes fail";
    assert_eq!(Vec::from_iter(status.lines().skip(7)), [problem], "{status}");
}

#[test]
fn command_uses_the_certificate_of_a_running_instance_from_the_environment() {
    let directory = std::env::temp_dir().join(format!("devts-cli-machine-{}", std::process::id()));
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(["a.example".into()]).unwrap();
    params.subject_alt_names.push(rcgen::SanType::URI("urn:devts:node:0000000000000007".try_into().unwrap()));
    let certificate = params.signed_by(&key, &authority).unwrap();
    std::fs::create_dir(&directory).unwrap();
    let files = [
        ("DEVTS_CA_FILE", authority.pem()),
        ("DEVTS_CERT_FILE", certificate.pem()),
        ("DEVTS_CERT_KEY_FILE", key.serialize_pem()),
    ];
    let variables = files.map(|(variable, pem)| {
        let path = directory.join(variable);
        std::fs::write(&path, pem).unwrap();
        (variable, format!("\"{}\"", path.display()))
    });
    let single_instance = [("DEVTS_EXPECT", "1".to_owned())];
    let process = Process::from_vars(variables.iter().cloned().chain(single_instance)).unwrap();
    let first = Member::of(process.join(Quiet));
    first.add(process.join(Kv::default()));
    assert_eq!(first.id().get(), 7);

    let run = |arguments: &[&str]| {
        let output = devts_harness::run(command(arguments).envs(variables.clone())).unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    run(&["kv", "put", &first.port(), "drink", "tea"]);
    let list = run(&["members", &first.port()]);
    assert!(list.contains("kv, quiet"), "{list}");
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn members_reports_a_store_that_survives_no_failure() {
    let processes = [(); 2].map(|()| Process::temporary().unwrap());
    let store = |process: &Process| Store::on(devts::rt::directory(&process.path("store").unwrap()).unwrap());
    let first = Member::of(processes[0].join(store(&processes[0])));
    let warnings = || String::from_utf8(devts(&["members", &first.port()]).stderr).unwrap();
    assert_eq!(warnings(), "", "a single instance is what the operator asked for");

    let _second = Member::of(devts::join(first.address(), store(&processes[1])).expect(1));
    let end = std::time::Instant::now() + std::time::Duration::from_secs(60);
    let expected = "the store `raft-store` is less available than intended: 1 of 1 voters work, so the next \
                    failure will stop it. Run at least 3 instances";
    while !warnings().contains(expected) {
        assert!(std::time::Instant::now() < end, "{}", warnings());
    }
}
