//! Tests the log output of nodes. The logger is global and the tests count lines, so they are a separate
//! binary.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod common;

use common::cut::Cable;
use common::{Note, ledger, life, pki, until};
use devts::rt::{BoxFuture, Listener, Stream, Transport};
use devts::{Cluster, Event, Node, NodeId};
use devts_fixtures::{forward, with_world};
use futures_util::AsyncWriteExt;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, Once};
use std::time::Duration;

/// Everything logged at INFO and above by this process's tests.
static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
static MORE: Condvar = Condvar::new();

struct Lines;

impl log::Log for Lines {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }
    fn log(&self, record: &log::Record<'_>) {
        LINES.lock().unwrap().push(format!("{} {} {}", record.level(), record.target(), record.args()));
        MORE.notify_all();
    }
    fn flush(&self) {}
}

/// Captures the log. All tests of this process share it.
fn capture_log() {
    static LISTENING: Once = Once::new();
    LISTENING.call_once(|| {
        log::set_logger(&Lines).unwrap();
        log::set_max_level(log::LevelFilter::Info);
    });
}

/// Returns how often `line` was logged. Waits for the first occurrence, because nodes log through a
/// background thread.
fn logged(line: &str) -> usize {
    let is_missing = |lines: &mut Vec<String>| !lines.iter().any(|known| known == line);
    let lines = MORE.wait_timeout_while(LINES.lock().unwrap(), Duration::from_secs(60), is_missing);
    lines.unwrap().0.iter().filter(|known| known.as_str() == line).count()
}

/// Waits for a matching line. Nodes log through a background thread, so lines appear with a delay.
async fn until_logged(runtime: &common::ArcRuntime, is_match: impl Fn(&String) -> bool) {
    until(runtime, async || LINES.lock().unwrap().iter().any(&is_match)).await;
}

/// Returns the prefix of a node's log lines at INFO level.
fn info(target: &str, node: &Cluster) -> String {
    format!("INFO {target} node {}:", &node.id().to_string()[..4])
}

/// Asserts that a failure is logged as one line, with the observers' short ids and the failed node's address.
async fn check_failure_line(runtime: &common::ArcRuntime, first: &Cluster) {
    let cable = Cable::new(runtime.transport());
    let id = NodeId::new(7).unwrap();
    let lost = ledger(runtime, first.address()).node_id(id).transport(cable.clone());
    let lost = lost.must_join().await.unwrap();
    until(runtime, async || first.view().len() == 2).await;
    cable.set_cut(true);
    until(runtime, async || first.view().len() == 1).await;
    let observer = &first.id().to_string()[..4];
    assert_eq!(
        logged(&format!(
            "{} member n7 failed: lost by {observer} (1 of 1 observer), heard by no member; {}",
            info("devts::membership", first),
            lost.address()
        )),
        1,
        "{:?}",
        LINES.lock().unwrap()
    );
    lost.stop().await.unwrap();
}

#[test]
fn the_log_has_one_line_for_each_membership_change() {
    capture_log();
    common::tokio(|runtime| {
        Box::pin(async move {
            let first = ledger(&runtime, ()).await.unwrap();
            let second = ledger(&runtime, first.address()).must_join().await.unwrap();
            let b = second.address();
            let port = |node: &Cluster| format!("{} cluster port {}", info("devts", node), node.address());
            assert_eq!((logged(&port(&first)), logged(&port(&second))), (1, 1));
            until(&runtime, async || first.view().member(second.id()).is_some_and(|member| member.ready))
                .await;
            let [at_first, at_second] = [&first, &second].map(|node| info("devts::membership", node));
            let [one, two] = [&first, &second].map(|node| node.id().to_string()[..4].to_owned());
            let alone = "is the first member of a cluster: no other instance is running yet";
            assert_eq!(logged(&format!("{at_first} {alone}")), 1);
            assert_eq!(logged(&format!("{at_second} joined a cluster of 2 nodes through {one}")), 1);
            assert_eq!(
                logged(&format!("{} got the state from {one} (1 B)", info("devts::node", &second))),
                1
            );
            assert_eq!(logged(&format!("{at_first} member {two} joined: ledger {b}")), 1);
            assert_ne!(life(&first), life(&second));
            let slow = || {
                LINES.lock().unwrap().iter().filter(|line| line.contains("slow turn: `with or call`")).count()
            };
            let until_warned = {
                let runtime = runtime.clone();
                async move { until(&runtime, async || slow() > 0).await }
            };
            first.call(move |_, _| Box::pin(until_warned)).await.unwrap();
            assert!(first.counted().slow_turns > 0);
            second.stop().await.unwrap();
            until(&runtime, async || first.view().len() == 1).await;
            assert_eq!(logged(&format!("{at_first} member {two} left: ledger {b}")), 1);
            // The kind comes from the peer, so a line break in it must not start a new log line.
            let with_line_break = devts::join(first.address(), WithLineBreak).runtime(runtime.clone());
            let with_line_break = with_line_break.must_join().await.unwrap();
            until(&runtime, async || first.view().len() == 2).await;
            let third = &with_line_break.id().to_string()[..4];
            let joined = format!("{at_first} member {third} joined: x left y {}", with_line_break.address());
            assert_eq!(logged(&joined), 1);
            with_line_break.stop().await.unwrap();
            let guest = ledger(&runtime, first.address()).guest().await.unwrap();
            until(&runtime, async || first.view().len() == 2).await;
            guest.stop().await.unwrap();
            until(&runtime, async || first.view().len() == 1).await;
            let guests =
                |line: &&String| line.starts_with(&at_first) && line.contains(devts::membership::GUEST);
            assert_eq!(LINES.lock().unwrap().iter().filter(guests).count(), 0);
            let failed = |line: &&String| line.starts_with(&at_first) && line.contains(" failed: ");
            let failures = || LINES.lock().unwrap().iter().filter(failed).count();
            let has_rejoined =
                |line: &String| *line == format!("{at_first} member {two} rejoined: ledger {b}");
            assert_eq!((failures(), LINES.lock().unwrap().iter().any(has_rejoined)), (0, false));
            check_failure_line(&runtime, &first).await;
            first.stop().await.unwrap();
        })
    });
}

#[test]
fn both_ends_log_that_their_keys_differ() {
    capture_log();
    common::tokio(|runtime| {
        Box::pin(async move {
            let keys =
                || devts::security::Keyring::generate().unwrap().parse::<devts::security::Keyring>().unwrap();
            let first = ledger(&runtime, ()).security(keys()).await.unwrap();
            ledger(&runtime, first.address()).security(keys()).await.unwrap_err();
            let dialled = format!("refused a connection to {}: it has another", first.address());
            let is_full =
                |line: &String| line.starts_with("WARN devts::transport node ") && line.contains(&dialled);
            until_logged(&runtime, is_full).await;
            let failed = format!(": seed address {}: it has another cluster key", first.address());
            let in_short =
                |line: &String| line.starts_with("WARN devts::membership node ") && line.ends_with(&failed);
            until_logged(&runtime, in_short).await;
            until_logged(&runtime, |line| line.ends_with("it refuses this node's cluster key")).await;
            assert!(first.counted().untrusted > 0);
            first.stop().await.unwrap();
        })
    });
}

#[test]
fn both_ends_log_an_expired_certificate() {
    capture_log();
    common::tokio(|runtime| {
        Box::pin(async move {
            let authority = pki::Authority::new("test");
            let first = ledger(&runtime, ()).security(authority.certificates(&pki::node(&[]))).await.unwrap();
            let late = ledger(&runtime, first.address()).security(authority.certificates(&pki::expired()));
            late.await.unwrap_err();
            let is_logged = |direction: &str, why: &str| {
                let lines = LINES.lock().unwrap();
                lines.iter().any(|line| {
                    line.contains(&format!("refused a connection {direction} 127.0.0.1:"))
                        && line.contains(why)
                })
            };
            until(&runtime, async || is_logged("to", "refuses this node's certificate as expired")).await;
            until(&runtime, async || is_logged("from", "its certificate expired at 2025-06-01 00:00:00 UTC"))
                .await;
            first.stop().await.unwrap();
        })
    });
}

/// Simulated clocks start in 2026.
#[test]
fn node_warns_about_expired_and_expiring_certificates() {
    capture_log();
    let root = pki::Authority::new("root");
    with_world(1, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        for (name, end) in [("ended", (2025, 6, 1)), ("ending", (2026, 1, 4)), ("lasting", (2027, 1, 1))] {
            let files = pki::Files::new();
            files.write("ca.pem", root.pem());
            files.write_node(root.below_until(name, end).sign_chain(&pki::node(&[])));
            let node = ledger(&runtime, ()).security(files.load().unwrap()).await.unwrap();
            node.stop().await.unwrap();
        }
    });
    let lines = LINES.lock().unwrap().clone();
    let warned = |text: &str| {
        let warning = format!("the certificate of the authority {text}");
        lines.iter().filter(|line| line.starts_with("WARN ") && line.contains(&warning)).count()
    };
    let warnings =
        ["`ended` expired at 2025-06-01 00:00:00 UTC", "`ending` expires at 2026-01-04", "`lasting`"];
    assert_eq!(warnings.map(warned), [1, 1, 0], "{lines:?}");
}

/// An unmounted volume looks like a new directory, so operators need this line to notice it.
#[test]
fn second_node_of_one_kind_in_a_process_gets_a_warning_that_names_the_remedy() {
    capture_log();
    let world = devts_sim::World::new(1);
    let process = devts::Process::new(());
    let outcome = world.block_on(async {
        let first = process.join(common::Ledger::default()).runtime(world.machine("n1")).await.unwrap();
        process.join(common::Ledger::default()).name("other").await.unwrap();
        process.join(common::Ledger::default()).await.unwrap();
        info("devts", &first).replace("INFO", "WARN")
    });
    let line = format!(
        "{} this process is joining a second node of kind `ledger`, and the two will replicate each other's \
         state: to keep them apart, join each with its own `.name(..)`",
        outcome.unwrap()
    );
    assert_eq!(logged(&line), 1, "{:?}", LINES.lock().unwrap());
}

#[test]
fn each_start_logs_whether_persisted_data_was_found() {
    capture_log();
    with_world(1, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        for _ in 0..2 {
            ledger(&runtime, ()).data("volume").await.unwrap().stop().await.unwrap();
        }
    });
    let found = ["none yet", "left by the process that started at 2026-01-01 00:00:00 UTC"];
    let lines = found.map(|found| format!("INFO devts data in volume: {found}"));
    assert_eq!(lines.each_ref().map(|line| logged(line)), [1, 1], "{:?}", LINES.lock().unwrap());
}

/// Returns the lines that contain `text`. A simulation logs without a delay.
fn lines_with(text: &str) -> Vec<String> {
    LINES.lock().unwrap().iter().filter(|line| line.contains(text)).cloned().collect()
}

#[test]
fn full_restart_is_not_logged_as_a_new_cluster() {
    capture_log();
    with_world(73, async |world| {
        let runtimes = ["n1", "n2"].map(|name| Arc::new(world.machine(name)) as common::ArcRuntime);
        for _ in 0..2 {
            let [first, second] = runtimes.each_ref().map(|runtime| {
                let node = ledger(runtime, ["n1:4000", "n2:4000"]).bind(4000).cluster("restarted");
                node.data("ledger").expect(3).into_future()
            });
            let (first, second) = futures_util::future::try_join(first, second).await.unwrap();
            common::stop([first, second]).await;
        }
    });
    let text = "is the first member of cluster `restarted`: the instances that are starting join it now";
    assert_eq!(lines_with(text).len(), 2, "{:?}", lines_with("`restarted`"));
}

#[test]
fn process_that_only_reports_its_health_says_so_once_at_the_start() {
    capture_log();
    with_world(74, async |world| {
        let warnings = |node: &Cluster| warnings_of(node, "health is only reported (`DEVTS_HEALTH=report`");
        for (health, of_later_node, expected) in
            [("report", None, [1, 0]), ("enforce", None, [0, 0]), ("enforce", Some(false), [0, 1])]
        {
            let process = devts::Process::from_vars([("DEVTS_HEALTH", health)]).unwrap();
            let process = process.with_runtime(world.machine("n1"));
            let first = process.join(common::Ledger::default()).await.unwrap();
            let mut later = process.join(common::Ledger::default()).name("later");
            if let Some(is_enforced) = of_later_node {
                later = later.enforce_health(is_enforced);
            }
            let later = later.await.unwrap();
            world.sleep(Duration::from_secs(60)).await;
            assert_eq!([warnings(&first), warnings(&later)], expected, "{health}, {of_later_node:?}");
            process.stop().await.unwrap();
        }
    });
}

#[test]
fn second_node_in_a_directory_says_at_once_that_it_waits_for_the_lock() {
    capture_log();
    with_world(75, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        let first = ledger(&runtime, ()).data("contested").await.unwrap();
        let second = ledger(&runtime, ()).data("contested").into_future();
        let release = async {
            let line = "WARN devts another node uses contested: waiting for it to stop and release the lock";
            for delay in [Duration::from_millis(100), Duration::from_secs(10)] {
                world.sleep(delay).await;
                assert_eq!(lines_with(line).len(), 1, "{:?}", lines_with("contested"));
            }
            first.stop().await.unwrap();
        };
        futures_util::future::join(second, release).await.0.unwrap();
    });
}

/// Copies of one data directory do not count each other, so they never found a cluster.
#[test]
fn founders_with_the_same_id_warn_of_each_other() {
    capture_log();
    with_world(76, async |world| {
        let runtimes = ["n1", "n2"].map(|name| Arc::new(world.machine(name)) as common::ArcRuntime);
        let [first, second] = runtimes.each_ref().map(|runtime| {
            let node = ledger(runtime, ["n1:4076", "n2:4076"]).bind(4076);
            node.node_id(NodeId::new(76).unwrap()).expect(3).into_future()
        });
        let (first, second) = futures_util::future::join(first, second).await;
        assert!(first.is_err() && second.is_err());
    });
    for peer in ["127.0.0.1:4076", "127.0.0.2:4076"] {
        let warnings = lines_with(&format!("has the same node id, at {peer}"));
        assert!(matches!(&warnings[..], [line] if line.starts_with("WARN")), "{:?}", lines_with(":4076"));
    }
}

#[test]
fn node_warns_if_it_listens_on_loopback_but_advertises_another_address() {
    capture_log();
    with_world(77, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        let node = ledger(&runtime, ()).bind(4077).advertise("192.0.2.1:4077").await.unwrap();
        node.stop().await.unwrap();
    });
    let line = "WARN devts advertising 192.0.2.1:4077 but listening on 127.0.0.1:4077, which other machines";
    assert_eq!(lines_with(line).len(), 1, "{:?}", lines_with(":4077"));
}

#[test]
fn a_joiner_logs_what_it_waits_for() {
    capture_log();
    with_world(1, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        let joining = |id, config: devts::Config| {
            ledger(&runtime, "127.0.0.1:9").node_id(NodeId::new(id).unwrap()).cluster("orders").config(config)
        };
        let mut config = devts::Config::lan();
        config.join_timeout = Duration::from_secs(15);
        joining(0x3A17, config.clone()).expect(3).await.unwrap_err();
        joining(0x3A18, config).must_join().await.unwrap_err();
        joining(0x3A19, devts::Config::lan()).await.unwrap().stop().await.unwrap();
    });
    let seeds = "seed addresses: 127.0.0.1:9 (connection refused)";
    for (node, waits, times) in [
        ("n14871", format!("waiting for 2 of 3 expected nodes, 1 so far; {seeds}"), 3),
        ("n14872", format!("waiting for a member; {seeds}"), 3),
        ("n14873", "is the first member of cluster `orders`: no other instance is running yet".into(), 1),
    ] {
        let line = format!("INFO devts::membership node {node}: {waits}");
        assert_eq!(logged(&line), times, "{line}: {:?}", LINES.lock().unwrap());
    }
}

/// The last messages to a leaving member can always arrive too late, so this is not worth a warning.
#[test]
fn messages_to_a_member_that_leaves_cause_no_warning() {
    capture_log();
    let leaver = with_world(1, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        let first = ledger(&runtime, ()).await.unwrap();
        let leaving = ledger(&runtime, first.address()).must_join().await.unwrap();
        let to = leaving.id();
        until(&runtime, async || first.view().len() == 2).await;
        let sending = async {
            while first.send(to, Note(1)).await.is_ok() {
                runtime.sleep(Duration::from_millis(1)).await;
            }
        };
        futures_util::future::join(sending, leaving.stop()).await.1.unwrap();
        first.stop().await.unwrap();
        to
    });
    let late = format!("`test.note` cannot be delivered to node {}", leaver);
    let lines = LINES.lock().unwrap().clone();
    let lines: Vec<_> = lines.iter().filter(|line| line.contains(&late)).collect();
    assert!(!lines.is_empty() && lines.iter().all(|line| line.starts_with("INFO ")), "{lines:?}");
}

/// The peer has removed this node from its view, while this node still has the peer in its own.
#[test]
fn messages_lost_in_a_partition_cause_a_warning() {
    capture_log();
    with_world(1, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        let mut long_timeout = devts::Config::local();
        long_timeout.engine.silent_after = Duration::from_secs(600);
        let first = ledger(&runtime, ()).config(long_timeout).await.unwrap();
        let cable = Cable::new(runtime.transport());
        let to = NodeId::new(0x1057).unwrap();
        let other = ledger(&runtime, first.address()).node_id(to).transport(cable.clone()).must_join();
        let other = other.await.unwrap();
        until(&runtime, async || first.view().len() == 2).await;
        cable.set_cut(true);
        first.send(to, Note(1)).await.unwrap();
        until(&runtime, async || other.view().len() == 1).await;
        assert_eq!(first.view().len(), 2);
        cable.set_cut(false);
        let lost = format!("`test.note` cannot be delivered to node {to}");
        let lines =
            || LINES.lock().unwrap().iter().filter(|line| line.contains(&lost)).cloned().collect::<Vec<_>>();
        until(&runtime, async || !lines().is_empty()).await;
        assert!(lines().iter().all(|line| line.starts_with("WARN ")), "{:?}", lines());
        first.stop().await.unwrap();
        other.stop().await.unwrap();
    });
}

#[test]
fn isolated_node_logs_its_seed_addresses_once_per_hour() {
    capture_log();
    with_world(1, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        let node =
            ledger(&runtime, "127.0.0.1:9,nobody:9").node_id(NodeId::new(0xA10E).unwrap()).await.unwrap();
        runtime.sleep(Duration::from_secs(3700)).await;
        let lines = LINES.lock().unwrap().clone();
        let lines: Vec<_> = lines.iter().filter(|line| line.contains(" alone in its cluster for ")).collect();
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].contains("for 1 min") && lines[1].contains("127.0.0.1:9 (connection refused)"));
        assert!(lines[1].contains("nobody:9 (does not resolve: "), "{lines:?}");
        node.stop().await.unwrap();
    });
}

struct WithLineBreak;

impl Node for WithLineBreak {
    fn kind() -> &'static str {
        "x\nleft y"
    }

    fn events(_: &mut devts::handlers::Events<Self>) {}
}

struct Failing;

#[devts::node("failing")]
impl Node for Failing {
    #[on]
    fn note(&mut self, Note(number): Note) -> devts::Result {
        Err(devts::Error::msg(format!("no account {number}")))
    }
}

/// Covers a handler that fails for every event, and a metrics scraper that connects to the cluster port.
#[test]
fn repeated_problems_are_logged_once_per_hour() {
    capture_log();
    with_world(1, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        let node = devts::join((), Failing)
            .node_id(NodeId::new(0xFA11).unwrap())
            .runtime(runtime.clone())
            .await
            .unwrap();
        for number in 0..700 {
            node.send(node.id(), Note(number)).await.unwrap();
            let mut scraper = runtime.transport().connect(node.address()).await.unwrap();
            scraper.write_all(b"GET /metrics HTTP/1.1\r\n\r\n").await.unwrap();
            runtime.sleep(Duration::from_secs(10)).await;
        }
        node.stop().await.unwrap();
    });
    let lines = LINES.lock().unwrap().clone();
    let with = |text: &str| -> Vec<String> {
        lines.iter().filter(|line| line.contains("node n64017: ") && line.contains(text)).cloned().collect()
    };
    let failures = with("the handler of event `test.note`");
    assert_eq!(failures.len(), 3, "{failures:#?}");
    assert!(failures[0].ends_with("failed: no account 0"), "{failures:#?}");
    assert!(failures[2].contains("failed: no account 699 ("), "{failures:#?}");
    let count = |line: &String| line.rsplit_once('(')?.1.split_once(" more")?.0.parse::<u32>().ok();
    assert_eq!(failures.iter().filter_map(count).sum::<u32>(), 699, "{failures:#?}");
    let violations = with("which broke the protocol");
    assert_eq!(violations.len(), 3, "{violations:#?}");
}

/// Simulated clocks start in 2026, and a node reloads its files once per minute.
#[test]
fn each_error_in_a_key_or_certificate_file_is_logged_once() {
    capture_log();
    let authority = pki::Authority::new("test");
    let files = pki::Files::new();
    files.write("ca.pem", authority.pem());
    files.write_node(authority.sign(&pki::node(&[])));
    files.write("cluster.keys", devts::security::Keyring::generate().unwrap());
    with_world(1, async |world| {
        let runtime: common::ArcRuntime = Arc::new(world.machine("n1"));
        let keys = devts::security::Keyring::from_file(files.path("cluster.keys")).unwrap();
        let keyed = ledger(&runtime, ()).security(keys).await.unwrap();
        let certified = ledger(&runtime, ()).security(files.load().unwrap()).await.unwrap();
        let mut early = pki::node(&[]);
        early.not_before = rcgen::date_time_ymd(2027, 1, 1);
        for (keys, certificate) in
            [("", authority.sign(&early)), ("password", authority.sign(&pki::expired()))]
        {
            files.write("cluster.keys", keys);
            files.write_node(certificate);
            runtime.sleep(Duration::from_secs(300)).await;
        }
        keyed.stop().await.unwrap();
        certified.stop().await.unwrap();
    });
    let lines = LINES.lock().unwrap().clone();
    for mistake in [
        "there is no key in it",
        "it does not begin with `devtskey1_`",
        "is not valid before 2027-01-01 00:00:00 UTC, and this node's clock is earlier; this node keeps using",
        "expired at 2025-06-01 00:00:00 UTC; this node keeps using",
    ] {
        let lines: Vec<_> = lines.iter().filter(|line| line.contains(mistake)).collect();
        assert_eq!(lines.iter().filter(|line| !line.contains(" more, ")).count(), 1, "{mistake}: {lines:#?}");
    }
}

/// A transport whose outgoing connections fail because the process has run out of file descriptors.
#[derive(Debug)]
struct Exhausted(Arc<dyn Transport>);

impl Transport for Exhausted {
    forward!(0: listen, resolve);

    fn connect(&self, _: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        Box::pin(async { Err(io::Error::from_raw_os_error(24)) })
    }
}

#[test]
fn file_descriptor_exhaustion_is_logged_once() {
    capture_log();
    common::tokio(|runtime| {
        Box::pin(async move {
            let seed = common::free_address(&runtime).await;
            let node = ledger(&runtime, seed).transport(Exhausted(runtime.transport())).await.unwrap();
            until(&runtime, async || node.counted().dials_failed > 1).await;
            assert!(node.counted().dials >= node.counted().dials_failed);
            until_logged(&runtime, |line| line.contains("no file descriptor is left")).await;
            let lines = LINES.lock().unwrap().clone();
            let warnings = lines.iter().filter(|line| line.contains("no file descriptor is left"));
            let warnings: Vec<_> = warnings.collect();
            assert_eq!(warnings.len(), 1, "{lines:?}");
            assert!(warnings[0].starts_with("WARN devts::transport") && warnings[0].contains("ulimit -n"));
            node.stop().await.unwrap();
        })
    });
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.block", reply = ())]
struct Block;

struct Blocked;

#[devts::node("blocked")]
impl Node for Blocked {
    #[on]
    fn block(&mut self, _: Block) {
        #[allow(clippy::disallowed_methods, reason = "the handler must block its thread")]
        std::thread::sleep(Duration::from_millis(1100));
    }
}

/// The driver shares the thread with the handler, so it can only notice the slow turn afterwards.
#[test]
fn handler_that_blocks_the_only_thread_is_logged() {
    capture_log();
    common::tokio_current_thread(|runtime| {
        Box::pin(async move {
            let app = devts::join((), Blocked).runtime(runtime.clone()).await.unwrap();
            app.request(app.id(), Block).await.unwrap();
            until_logged(&runtime, |line| line.contains("slow turn: `test.block` blocked its thread")).await;
            assert!(app.counted().slow_turns > 0);
            app.stop().await.unwrap();
        })
    });
}

/// Defines releases of an application whose states differ only in the name of a field.
macro_rules! shops {
    (#[$restore:meta] $($shop:ident $stock:ident $field:ident)*) => {$(
        #[derive(Clone, Default, Serialize, Deserialize)]
        struct $stock { $field: u32 }

        struct $shop($stock);

        #[devts::node("shop")]
        impl Node for $shop {
            #[snapshot]
            fn snapshot(&self) -> $stock {
                self.0.clone()
            }
            #[$restore]
            fn restore(&mut self, stock: $stock) {
                self.0 = stock;
            }
        }
    )*};
}

shops! { #[restore] Old Stock reserved New Renamed sold }
shops! { #[restore(version = 2)] OldV2 StockV2 ordered NewV2 RenamedV2 shipped }

/// The encoding is positional, so a renamed field cannot be distinguished from a different field.
#[test]
fn renamed_state_field_is_logged() {
    capture_log();
    common::tokio(|runtime| {
        Box::pin(async move {
            let old = devts::join((), Old(Stock { reserved: 7 })).runtime(runtime.clone()).await.unwrap();
            let new = devts::join(old.address(), New(Renamed { sold: 0 })).runtime(runtime.clone());
            let new = new.must_join().await.unwrap();
            assert_eq!(new.with(|shop, _| shop.0.sold).await, Ok(7));
            until_logged(&runtime, |line| line.contains("`reserved` in the state is restored as `sold`"))
                .await;
            new.stop().await.unwrap();
            old.stop().await.unwrap();
        })
    });
}

#[test]
fn renamed_field_of_a_state_with_a_version_is_logged() {
    capture_log();
    common::tokio(|runtime| {
        Box::pin(async move {
            let old = devts::join((), OldV2(StockV2 { ordered: 7 })).runtime(runtime.clone()).await.unwrap();
            let new = devts::join(old.address(), NewV2(RenamedV2 { shipped: 0 })).runtime(runtime.clone());
            let new = new.must_join().await.unwrap();
            assert_eq!(new.with(|shop, _| shop.0.shipped).await, Ok(7));
            until_logged(&runtime, |line| line.contains("`ordered` in the state is restored as `shipped`"))
                .await;
            new.stop().await.unwrap();
            old.stop().await.unwrap();
        })
    });
}

#[derive(Serialize, Deserialize, Event)]
#[event("test.unheard")]
struct Unheard;

#[derive(Serialize, Deserialize, Event)]
#[event("stock.empty")]
struct Empty;

#[derive(Serialize, Deserialize, Event)]
#[event("stock.filled")]
struct Filled;

/// Most nodes only handle some of a cluster's events, so an unhandled event is only suspicious if it was sent
/// directly or shares a name prefix with a handled event.
#[test]
fn missing_handler_warning_is_limited_to_direct_sends_and_related_events() {
    capture_log();
    common::tokio(|runtime| {
        Box::pin(async move {
            let first = ledger(&runtime, ()).await.unwrap();
            let shop =
                devts::join(first.address(), Blocked).runtime(runtime.clone()).must_join().await.unwrap();
            let warned = |event: &str| {
                let node = &shop.id().to_string()[..4];
                let start = format!("WARN devts::node node {node}: no handler for event `{event}`");
                LINES.lock().unwrap().iter().filter(|line| line.starts_with(&start)).count()
            };
            first.emit(Empty).await.unwrap();
            first.emit(Unheard).await.unwrap(); // the node handles `test.block`
            until(&runtime, async || warned("test.unheard") == 1).await;
            assert_eq!(warned("stock.empty"), 0);
            first.send(shop.id(), Filled).await.unwrap(); // a direct send
            until(&runtime, async || warned("stock.filled") == 1).await;
            shop.stop().await.unwrap();
            first.stop().await.unwrap();
        })
    });
}

/// Counts the warnings of a node that contain `text`.
fn warnings_of(node: &Cluster, text: &str) -> usize {
    let prefix = info("devts::node", node).replace("INFO", "WARN");
    LINES.lock().unwrap().iter().filter(|line| line.starts_with(&prefix) && line.contains(text)).count()
}

#[test]
fn node_that_waits_for_its_data_logs_the_command_that_ends_the_wait() {
    capture_log();
    with_world(71, async |world| {
        let [n1, n2] = ["n1", "n2"].map(|name| Arc::new(world.machine(name)) as common::ArcRuntime);
        let start = async |runtime: &common::ArcRuntime, directory: &str, may_bootstrap: bool| {
            let node = ledger(runtime, "n1:4000").bind(4000).data(directory).bootstrap(may_bootstrap);
            let node = node.await.unwrap();
            world.sleep(Duration::from_secs(1)).await;
            let prefix = info("devts::cluster", &node).replace("INFO", "WARN");
            let command = format!("run `devts init {}`", node.address());
            let is_wanted = |line: &&String| line.starts_with(&prefix) && line.contains(&command);
            let warnings = LINES.lock().unwrap().iter().filter(is_wanted).count();
            (warnings, node)
        };
        let (warnings, first) = start(&n1, "kept", true).await;
        assert_eq!(warnings, 0, "this may be the first start");
        first.stop().await.unwrap();
        let (warnings, restarted) = start(&n1, "kept", false).await;
        assert_eq!(warnings, 0, "the node has its directory, although there has been no event");
        let (warnings, joiner) = start(&n2, "new", false).await;
        assert_eq!(warnings, 0, "the node has the state of its peer");
        common::stop([joiner, restarted]).await;
        assert_eq!(start(&n1, "lost", false).await.0, 1);
    });
}

#[test]
#[ignore = "slow"]
fn node_warns_if_it_has_too_many_replicas_to_query_them_for_their_latest_events() {
    capture_log();
    with_world(72, async |world| {
        let mut nodes = Vec::new();
        for number in 1..=66 {
            let runtime: common::ArcRuntime = Arc::new(world.machine(&format!("n{number}")));
            nodes.push(ledger(&runtime, "n1:4000").bind(4000).data("ledger").await.unwrap());
            world.sleep(Duration::from_millis(100)).await;
        }
        let warnings = |index: usize| warnings_of(&nodes[index], "starting without the latest events");
        assert_eq!([warnings(64), warnings(65)], [0, 1]);
    });
}
