//! A cluster member for the membership tests, which re-executes this test binary as a child process. It emits
//! consecutive numbers, prints the numbers that it receives, and executes commands from stdin.

use crate::process::{Process, Runtime};
use devts::handlers::Gap;
use devts::security::{Keyring, NoSecurity};
use devts::{Bytes, Context, Event, Node, NodeHandle, NodeId, Result, ctrl_c};
use devts_examples::{run, say};
use devts_harness::{TIMEOUT, wait_for, wait_until};
use futures_util::future::select;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::Write;
use std::pin::pin;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

/// The environment variable that makes this binary run as a member. It holds the node id, the listen address
/// and the seed address. `DEVTS_KEYS` and `DEVTS_CLUSTER` may also be set.
const MEMBER: &str = "DEVTS_TEST_MEMBER";

// ---- the child process ----

/// Emitted ten times a second.
#[derive(Serialize, Deserialize, Event)]
#[event("counter.count")]
struct Count {
    by: u64,
    number: u64,
}

/// Emitted to keep links busy.
#[derive(Serialize, Deserialize, Event)]
#[event("counter.bulk")]
struct Bulk(Bytes);

#[derive(Serialize, Deserialize, Event)]
#[event("counter.ask", reply = ())]
struct Ask;

struct Counter {
    id: u64,
    number: u64,
}

#[devts::node("counter")]
impl Node for Counter {
    #[on]
    fn count(&mut self, event: Count) {
        say(format_args!("heard {} {}", event.by, event.number));
    }

    #[on]
    fn bulk(&mut self, _: Bulk) {}

    #[on]
    fn ask(&mut self, _: Ask) {}

    async fn gap(&mut self, gap: Gap, _cx: &mut Context<Self>) {
        say(format_args!("gap: {gap:?}"));
    }
}

impl Counter {
    fn next(&mut self, cx: &mut Context<Self>) {
        let number = self.number + 1;
        if cx.emit(Count { by: self.id, number }).is_ok() {
            self.number = number;
            say(format_args!("heard {} {number}", self.id)); // record our own events too
        }
    }
}

/// The entry point of the child process. Does nothing in a normal test run.
#[test]
fn run_as_member() {
    let Ok(config) = std::env::var(MEMBER) else { return };
    let config: Vec<&str> = config.split(' ').collect();
    let &[id, bind, seed] = config.as_slice() else { panic!("{config:?}") };
    say(""); // finish the line that the test harness has started
    let exit_code = run(async |runtime| {
        let stop = ctrl_c();
        let id: u64 = id.parse().unwrap();
        let mut joining = devts::join(seed, Counter { id, number: 0 })
            .node_id(NodeId::new(id).unwrap())
            .bind(bind)
            .security(NoSecurity::plaintext_i_accept_the_risk())
            .runtime(runtime);
        let keys = Keyring::from_env("DEVTS_KEYS").ok();
        if let Some(keys) = keys.clone() {
            joining = joining.security(keys);
        }
        if let Ok(cluster) = std::env::var("DEVTS_CLUSTER") {
            joining = joining.cluster(cluster);
        }
        let node = joining.await?;
        select(pin!(node.stopped()), select(pin!(stop), pin!(execute_commands(&node, keys)))).await;
        Ok(node.stop().await?)
    });
    assert_eq!(exit_code, ExitCode::SUCCESS);
}

/// Executes commands from stdin until end of file.
async fn execute_commands(node: &NodeHandle<Counter>, keys: Option<Keyring>) -> Result {
    let (sender, lines) = async_channel::bounded(16);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(std::io::Result::ok) {
            let _ = sender.send_blocking(line);
        }
    });
    while let Ok(line) = lines.recv().await {
        if let Some(peer) = line.strip_prefix("why ") {
            say(node.why(NodeId::new(peer.parse().unwrap()).unwrap()).await?);
        } else if line == "block" {
            let block = |_: &mut Counter, _: &mut Context<Counter>| {
                say("blocked");
                std::thread::sleep(TIMEOUT);
            };
            node.with(block).await?;
        } else if let Some(all) = line.strip_prefix("all ") {
            let all = all.parse().unwrap();
            let mut changes = node.membership();
            while node.view().len() < all {
                changes.next().await;
            }
            say(format_args!("sees {all}"));
        } else if let Some(target) = line.strip_prefix("ask ") {
            let start = Instant::now();
            node.request(NodeId::new(target.parse().unwrap()).unwrap(), Ask).await?;
            say(format_args!("answered after {} ms", start.elapsed().as_millis()));
        } else if let Some(new) = line.strip_prefix("keys ") {
            keys.as_ref().unwrap().replace(new)?;
        } else if let Some(mib) = line.strip_prefix("bulk ") {
            let node = node.clone();
            let pieces = 16 * mib.parse::<usize>().unwrap();
            node.clone()
                .with(move |_, cx| {
                    cx.spawn(async move {
                        for _ in 0..pieces {
                            node.emit(Bulk(vec![7; 64 << 10].into())).await.unwrap();
                        }
                    });
                })
                .await?;
        } else {
            node.with(|_, cx| cx.every(Duration::from_millis(100), Counter::next)).await?;
        }
    }
    Ok(())
}

// ---- the parent process ----

/// The test's handle to a member process.
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) process: Process,
}

impl Member {
    /// Starts a member, prefixing its command with `wrapper`. Odd ids run on smol, even ids on tokio.
    pub(crate) fn start(id: u64, wrapper: &[&str], bind: &str, seed: &str) -> Member {
        Member::start_with(id, wrapper, bind, seed, &[])
    }

    /// Like `start`, with additional environment variables.
    pub(crate) fn start_with(
        id: u64,
        wrapper: &[&str],
        bind: &str,
        seed: &str,
        environment: &[(&str, &str)],
    ) -> Member {
        let runtime = if id.is_multiple_of(2) { Runtime::Tokio } else { Runtime::Smol };
        let program = std::env::current_exe().unwrap();
        let mut command = match wrapper {
            [] => Command::new(program),
            [first, rest @ ..] => {
                let mut command = Command::new(first);
                command.args(rest).arg(program);
                command
            }
        };
        command.args(["--exact", "member::run_as_member", "--nocapture", "--test-threads", "1"]);
        command.env(MEMBER, format!("{id} {bind} {seed}")).envs(environment.iter().copied());
        let process = Process::run(runtime, command, &format!("member {id}"));
        let line = process.wait_log("cluster port ");
        let (_, address) = line.rsplit_once(' ').unwrap();
        Member { id, address: address.to_owned(), process }
    }

    /// Waits until this member logs the membership change `what` for `peer`.
    pub(crate) fn wait_seen(&self, what: &str, peer: &Member) {
        self.process.wait_log(&format!("{what}: counter {}", peer.address));
    }

    /// Waits until this member reports `peer` as failed.
    pub(crate) fn wait_failed(&self, peer: &Member) {
        self.process.wait_log(&format!("heard by no member; {}", peer.address));
    }

    /// Waits until this member's view has at least `all` members.
    pub(crate) fn wait_all(&mut self, all: usize) {
        self.process.type_line(&format!("all {all}"));
        self.process.wait_out(&format!("sees {all}"));
    }

    /// Sends a request to `other` and returns its latency.
    pub(crate) fn ask(&mut self, other: &Member) -> Duration {
        let previous_count = self.latencies().len();
        self.process.type_line(&format!("ask {}", other.id));
        let latency = || self.latencies().get(previous_count).copied();
        Duration::from_millis(wait_for(&format!("a reply to member {}", self.id), latency).unwrap())
    }

    fn latencies(&self) -> Vec<u64> {
        let printed = self.process.printed();
        let latencies = printed.iter().filter_map(|line| line.strip_prefix("answered after "));
        latencies.map(|took| took.trim_end_matches(" ms").parse().unwrap()).collect()
    }

    /// Returns the log lines that report a failed member.
    pub(crate) fn failures(&self) -> Vec<String> {
        self.process.logged().into_iter().filter(|line| line.contains(" failed: ")).collect()
    }

    /// Returns the number of rejoins that this member has logged.
    pub(crate) fn rejoined(&self) -> usize {
        self.process.logged().iter().filter(|line| line.contains(" rejoined: ")).count()
    }

    /// Returns the last number received from each member, after asserting exactly-once, in-order delivery.
    pub(crate) fn heard(&self) -> BTreeMap<u64, u64> {
        let mut last = BTreeMap::new();
        for line in self.process.printed() {
            assert!(!line.starts_with("gap"), "{} got a {line}", self.id);
            let Some(heard) = line.strip_prefix("heard ") else { continue };
            let (by, number) = heard.split_once(' ').unwrap();
            let (by, number): (u64, u64) = (by.parse().unwrap(), number.parse().unwrap());
            let before = last.insert(by, number).unwrap_or(0);
            assert_eq!(number, before + 1, "{} got an event of {by} twice, or missed one", self.id);
        }
        last
    }
}

/// Waits until all members see each other, and then makes them start emitting.
pub(crate) fn form(members: &mut [Member]) {
    let all = members.len();
    members.iter_mut().for_each(|member| member.wait_all(all));
    members.iter_mut().for_each(|member| member.process.type_line("count"));
}

/// Waits until `member` has received at least `number` events from each of `members` origins.
pub(crate) fn wait_counted(member: &Member, members: usize, number: u64) {
    let has_counted = || member.heard().values().filter(|heard| **heard >= number).count() >= members;
    wait_until(&format!("{number} events from {members} origins"), has_counted)
        .unwrap_or_else(|error| panic!("{error}: {} heard {:?}", member.id, member.heard()));
}

/// Waits until each of `members` has received every event that any of them has seen so far, including the
/// events of members that are gone.
pub(crate) fn wait_nothing_lost(members: &[&Member]) {
    let mut all = BTreeMap::new();
    for (by, number) in members.iter().flat_map(|member| member.heard()) {
        let highest = all.entry(by).or_insert(0);
        *highest = number.max(*highest);
    }
    for member in members {
        let has_all = || {
            let heard = member.heard();
            all.iter().all(|(by, number)| heard.get(by) >= Some(number))
        };
        wait_until(&format!("the events {all:?}"), has_all)
            .unwrap_or_else(|error| panic!("{error}: {} heard {:?}", member.id, member.heard()));
    }
}

/// Times `wait` and prints the duration, bypassing the harness's output capture. The documented bounds are
/// only asserted in simulated time.
pub(crate) fn timed(what: &str, promised: &str, wait: impl FnOnce()) {
    let start = Instant::now();
    wait();
    let took = start.elapsed();
    let _ = writeln!(std::io::stderr(), "membership: {what}: {took:.2?} (promised: {promised})");
}
