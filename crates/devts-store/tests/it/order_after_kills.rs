//! Tests the order of commands with real processes, whose leader is killed under a pipeline of calls.

use devts::toolkit::unblock_disk;
use devts::{Process, Result};
use devts_harness::{Child, free_ports};
use devts_store::{At, Machine, Store, StoreError, StoreHandle, status};
use futures_util::stream::{self, StreamExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::Write;
use std::process::Command;
use std::time::Duration;

const TEST: &str = "order_after_kills::pipelines_stay_in_order_while_leaders_are_killed";
/// Makes the test binary act as an instance.
const INSTANCE: &str = "STORE_TEST_INSTANCE";
/// Distinguishes the reports of an instance from the output of the test harness.
const REPORT: &str = "report: ";
const KILLS: usize = 3;
const IN_FLIGHT: usize = 200;
/// How many commands every instance must complete between two kills.
const PROGRESS: u64 = 1000;

#[derive(Default, Serialize, Deserialize)]
struct Trail {
    /// The last number that each process has sent.
    last: BTreeMap<u32, u64>,
    out_of_order: u64,
}

impl Machine for Trail {
    const NAME: &'static str = "trail";
    type Command = (u32, u64);
    type Reply = ();

    fn apply(&mut self, (process, number): (u32, u64), _: &mut At) {
        self.out_of_order += u64::from(self.last.insert(process, number) >= Some(number));
    }
}

/// Pipelines commands, and responds to each line on stdin with whether it leads, its last number and the
/// count of commands that were out of order. It exits when stdin closes.
async fn serve() -> Result {
    let process = Process::from_env()?;
    let store = StoreHandle::from(process.join(Store::on(process.disk("store")?).machine::<Trail>()).await?);
    let pid = std::process::id();
    let writer = store.clone();
    store.node().spawn(async move {
        let mut calls = stream::iter(1..).map(|number| writer.apply((pid, number))).buffered(IN_FLIGHT);
        while calls.next().await != Some(Err(StoreError::Stopped)) {}
    });
    while unblock_disk(store.node(), || std::io::stdin().read_line(&mut String::new())).await? > 0 {
        let statuses = status(store.node()).await;
        let leads = statuses
            .iter()
            .any(|(id, status)| *id == store.node().id() && status.as_ref().is_ok_and(|status| status.leads));
        let read = store.read(move |trail| (trail.last.get(&pid).copied().unwrap_or(0), trail.out_of_order));
        let (last, out_of_order) = read.await.unwrap_or_default();
        writeln!(std::io::stdout(), "{REPORT}{leads} {last} {out_of_order}")?;
    }
    Ok(())
}

/// Returns whether the instance leads, and the number of its last command.
fn report(instance: &Child) -> Result<(bool, u64)> {
    instance.send("");
    let line = instance.stdout().skip_to(REPORT)?;
    let (_, report) = line.split_once(REPORT).unwrap();
    let [leads, last, out_of_order] = report.split(' ').collect::<Vec<_>>()[..] else { panic!("{report}") };
    assert_eq!(out_of_order, "0", "commands were applied out of order");
    Ok((leads.parse()?, last.parse()?))
}

/// Returns the leader, once every instance has completed further commands.
#[expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "the processes run in real time")]
fn leader_after_progress(instances: &[Child]) -> Result<usize> {
    let reports = || instances.iter().map(report).collect::<Result<Vec<_>>>();
    let before = reports()?;
    let deadline = std::time::Instant::now() + Duration::from_secs(300);
    loop {
        let now = reports()?;
        let has_progress = now.iter().zip(&before).all(|((_, last), (_, before))| *last >= before + PROGRESS);
        if has_progress && let Some(leader) = now.iter().position(|(leads, _)| *leads) {
            return Ok(leader);
        }
        assert!(std::time::Instant::now() < deadline, "the pipelines are stuck: {before:?}, then {now:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
#[ignore = "slow"]
fn pipelines_stay_in_order_while_leaders_are_killed() -> Result {
    if std::env::var_os(INSTANCE).is_some() {
        return devts::block_on(serve());
    }
    let owner = Process::temporary()?;
    let first_port = free_ports(3)?;
    let addresses = [0, 1, 2].map(|offset| format!("127.0.0.1:{}", first_port + offset));
    let start = |index: usize| -> Result<Child> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--exact", TEST, "--ignored", "--nocapture"]).env(INSTANCE, "1");
        command.env("DEVTS_BIND", &addresses[index]).env("DEVTS_SEEDS", addresses.join(","));
        command.env("DEVTS_EXPECT", "3").env("DEVTS_DATA", owner.data_dir()?.join(index.to_string()));
        Ok(Child::start(format!("instance {index}"), &mut command)?)
    };
    let mut instances = (0..addresses.len()).map(start).collect::<Result<Vec<_>>>()?;
    for _ in 0..KILLS {
        let leader = leader_after_progress(&instances)?;
        drop(instances.remove(leader));
        leader_after_progress(&instances)?;
        instances.insert(leader, start(leader)?);
    }
    leader_after_progress(&instances).map(drop)
}
