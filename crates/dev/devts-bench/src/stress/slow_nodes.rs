//! Slows down one replica of a store, and measures what its callers and its load balancer notice.

use super::cluster::{Cluster, Member, Route};
use super::protocol::{Caller, Order, Part, Probe, Workload};
use super::{SECOND, random_below, seconds_or_never, side_by_side};
use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::others::Others;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

pub(crate) const SUBCOMMAND: Subcommand = Subcommand { name: "slow-nodes", arguments: "", help: HELP, run };

const HELP: &str = "\
slows down one of the three voters of a store

--only NAME,NAME  the scenarios to run [default: leader,follower,noise]
                    leader: its fsync goes from 2 ms to each time in --fsyncs
                    follower: each part in --parts manages only 80 % of the load
                    noise: all nodes are healthy, but the CPU is saturated and the leader's disk is noisy
--fsyncs MS,MS    the leader's slow fsyncs, in milliseconds [default: 30,200,3000]
--parts NAME,NAME the follower's slow parts [default: engine,disk,link]
--rate N          commands per second [default: 10]
--seconds S       how long to measure, after the store has had its time to react [default: 60]
--spinners N      number of threads that saturate the CPU in `noise` [default: two per core]";

/// The indices of the members that are slowed down.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;

const NORMAL_FSYNC: Duration = Duration::from_millis(2);
const SMALL_COMMAND: usize = 128;
/// Large enough that the commands make up most of the bytes on a disk or a link.
const LARGE_COMMAND: usize = 5000;

fn run(flags: &Flags) -> Result {
    let fsyncs: Vec<u64> = flags.list("--fsyncs", "30,200,3000")?;
    let parts: Vec<String> = flags.list("--parts", "engine,disk,link")?;
    let rate = f64::from(flags.get("--rate")?.map_or(10, NonZeroU32::get));
    let time = flags.get("--seconds")?.map_or(60, NonZeroU32::get) * SECOND;
    let spinners = flags.get("--spinners")?.unwrap_or(2 * thread::available_parallelism()?.get());
    for scenario in flags.list::<String>("--only", "leader,follower,noise")? {
        let rows = match scenario.as_str() {
            "leader" => side_by_side(&fsyncs, |millis| slow_leader(*millis, rate, time))?,
            "follower" => side_by_side(&parts, |name| slow_follower(name, rate, time))?,
            "noise" => vec![noise(spinners, rate, time)?],
            _ => return Err(format!("unknown scenario {scenario}, see --help").into()),
        };
        print_table(&rows);
    }
    Ok(())
}

/// The figures of a scenario, each with its heading.
type Row = Vec<(&'static str, String)>;

fn print_table(rows: &[Row]) {
    println!("| {} |", Vec::from_iter(rows[0].iter().map(|(heading, _)| *heading)).join(" | "));
    println!("|{}", "---:|".repeat(rows[0].len()));
    for row in rows {
        println!("| {} |", Vec::from_iter(row.iter().map(|(_, figure)| figure.as_str())).join(" | "));
    }
    println!();
}

/// Starts three voters, of which [`LEADER`] leads.
fn start(command_bytes: usize, proxied: Option<usize>) -> Result<Cluster> {
    let caller = Caller { workload: Workload::DiskMachine, command_bytes, attempts: 1 };
    let mut cluster = Cluster::start(&std::env::current_exe()?, caller, proxied)?;
    cluster.set_cost(Part::Fsync, NORMAL_FSYNC);
    cluster.wait_until("all members vote", |cluster| {
        cluster.members.iter().all(|member| member.roles.last().is_some_and(|role| role.votes))
    })?;
    cluster.send(LEADER, Order::TakeLeadership);
    cluster
        .wait_until("the first member leads", |cluster| cluster.members[LEADER].is(|probe| probe.leads))?;
    Ok(cluster)
}

fn slow_leader(fsync_millis: u64, rate: f64, time: Duration) -> Result<Row> {
    let mut cluster = start(SMALL_COMMAND, None)?;
    let route = Route::AllExcept(LEADER);
    let before = cluster.offer(rate, time.min(20 * SECOND), route)?;
    cluster.forget_probes();
    cluster.send(LEADER, Order::SetCost(Part::Fsync, Duration::from_millis(fsync_millis)));
    let reaction = cluster.offer(rate, 20 * SECOND, route)?;
    let after = cluster.offer(rate, time, route)?;
    cluster.wait_for_calls()?;

    let [before, after] = [before, after].map(|period| cluster.calls().started_in(&period));
    let millis = |latency: Duration| format!("{:.1}", latency.as_secs_f64() * 1e3);
    Ok(vec![
        ("Leader's fsync, ms", fsync_millis.to_string()),
        (
            "Hands over after, s",
            seconds_until(&cluster.members[LEADER], reaction.start, |probe| !probe.leads),
        ),
        ("Median before, ms", millis(before.latency(50))),
        ("Median after 20 s, ms", millis(after.latency(50))),
        ("p99 before, ms", millis(before.latency(99))),
        ("p99 after 20 s, ms", millis(after.latency(99))),
        ("Failed in 20 s", cluster.calls().started_in(&reaction).failed().to_string()),
        ("Failed later", after.failed().to_string()),
        ("Elections", cluster.elections().to_string()),
    ])
}

fn slow_follower(name: &str, rate: f64, time: Duration) -> Result<Row> {
    let per_command = SECOND.div_f64(0.8 * rate);
    let (part, cost) = match name {
        "engine" => (Part::Engine, per_command),
        "disk" => (Part::DiskByte, per_command / LARGE_COMMAND as u32),
        "link" => (Part::LinkByte, per_command / LARGE_COMMAND as u32),
        _ => return Err(format!("unknown part {name}, see --help").into()),
    };
    let mut cluster = start(LARGE_COMMAND, (part == Part::LinkByte).then_some(FOLLOWER))?;
    cluster.offer(rate, 2 * SECOND, Route::Balanced)?;
    cluster.forget_probes();
    cluster.send(FOLLOWER, Order::SetCost(part, cost));
    let reaction = cluster.offer(rate, 30 * SECOND, Route::Balanced)?;
    let after = cluster.offer(rate, time, Route::Balanced)?;
    cluster.wait_for_calls()?;

    let after = cluster.calls().started_in(&after);
    let follower = &cluster.members[FOLLOWER];
    let returns = follower.probes.windows(2).filter(|pair| !pair[0].1.can_serve && pair[1].1.can_serve);
    let failed_probes: usize = cluster.members.iter().map(Member::failed_probes).sum();
    Ok(vec![
        ("Follower's slow part", name.into()),
        ("Leaves after, s", seconds_until(follower, reaction.start, |probe| !probe.can_serve)),
        ("Returns", returns.count().to_string()),
        ("Failed in 30 s", cluster.calls().started_in(&reaction).failed().to_string()),
        ("Later calls", after.len().to_string()),
        ("Failed later", after.failed().to_string()),
        ("Failed probes of its peers", (failed_probes - follower.failed_probes()).to_string()),
    ])
}

fn noise(spinners: usize, rate: f64, time: Duration) -> Result<Row> {
    let mut cluster = start(SMALL_COMMAND, None)?;
    // Without a spare, no vote could move.
    cluster.add_spare()?;
    cluster.set_cost(Part::Fsync, NORMAL_FSYNC);
    cluster.offer(rate, 5 * SECOND, Route::Balanced)?;
    cluster.forget_probes();
    let _spinning = spin(spinners);
    let cpu = Others::start();
    let period = cluster.now()..cluster.now() + time;
    while cluster.now() < period.end {
        let spike = Duration::from_millis(20 + random_below(500));
        let fsync = if random_below(5) == 0 { spike } else { NORMAL_FSYNC };
        cluster.send(LEADER, Order::SetCost(Part::Fsync, fsync));
        cluster.offer(rate, SECOND / 10, Route::Balanced)?;
    }
    let busy_cores = cpu.read(&[]);
    cluster.wait_for_calls()?;

    let calls = cluster.calls().started_in(&period);
    let sum = |count: fn(&Member) -> usize| cluster.members.iter().map(count).sum::<usize>().to_string();
    Ok(vec![
        ("Noise, s", time.as_secs().to_string()),
        ("Busy cores", format!("{busy_cores:.2} of {}", thread::available_parallelism()?)),
        ("Elections", cluster.elections().to_string()),
        (
            "Changed votes",
            sum(|member| member.roles.windows(2).filter(|pair| pair[0].votes != pair[1].votes).count()),
        ),
        ("Probes", sum(|member| member.probes.len())),
        ("Failed probes", sum(Member::failed_probes)),
        ("Calls", calls.len().to_string()),
        ("Failed calls", calls.failed().to_string()),
    ])
}

/// Formats the time from `start` until the first probe that meets a condition.
fn seconds_until(member: &Member, start: Duration, condition: impl Fn(&Probe) -> bool) -> String {
    let first = member.probes.iter().find(|(_, probe)| condition(probe));
    seconds_or_never(first.map(|(time, _)| time.saturating_sub(start)))
}

/// Keeps threads busy until the returned guard is dropped.
fn spin(threads: usize) -> Arc<()> {
    let guard = Arc::new(());
    for _ in 0..threads {
        let guard = Arc::downgrade(&guard);
        thread::spawn(move || while guard.strong_count() > 0 {});
    }
    guard
}
