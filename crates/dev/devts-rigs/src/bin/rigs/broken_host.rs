//! `broken-host`: what a queue notices of a host on which all jobs fail at once, as with broken DNS.
//!
//! Three instances run workers, and the broken one leads, so it would win every claim. The exit code is 0 if
//! nine tenths of the jobs from its 20th second on complete within 5 s, and none becomes a dead letter.
//!
//! ```sh
//! cargo run -p devts-rigs -- broken-host
//! ```

use crate::parent::{call_everywhere, call_until_ok, require, with_fleet};
use crate::{Rig, child};
use devts::{Error, Process, Result};
use devts_examples::say;
use devts_harness::Fleet;
use devts_nodes::Services;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::process::Termination;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

pub(crate) const RIG: Rig = Rig { name: "broken-host", arguments: "", main: || main().report() };

const BROKEN: usize = 0;
const PUSHER: usize = 1;
const PUSH_INTERVAL: Duration = Duration::from_millis(100);
const JOB_TIME: Duration = Duration::from_millis(200);
const IN_TIME: Duration = Duration::from_secs(5);
/// More jobs than the other workers can take. A worker that has lost the first claim would otherwise leave
/// all jobs to the winner.
const BURST: usize = 24;
/// The jobs of the first 20 s.
const UNCOUNTED_JOBS: usize = 200;
const COUNTED_JOBS: usize = 100;

fn main() -> Result {
    match std::env::args().nth(2).as_deref() {
        Some(child::FLAG) => child::run(instance),
        _ => with_fleet(RIG.name, 3, check),
    }
}

fn check(mut fleet: Fleet) -> Result {
    fleet.start_all(std::env::current_exe()?, &[RIG.name, child::FLAG])?;
    call_everywhere(&mut fleet, "ready")?;
    call_until_ok(&mut fleet, BROKEN, "lead")?;
    fleet.call(BROKEN, "break")?;
    fleet.call(PUSHER, "burst")?;
    fleet.call(PUSHER, &format!("push {UNCOUNTED_JOBS} uncounted"))?;
    fleet.call(PUSHER, &format!("push {COUNTED_JOBS} counted"))?;
    std::thread::sleep(IN_TIME);

    let mut in_time = 0;
    for index in fleet.running() {
        in_time += fleet.call(index, "in-time")?.parse::<usize>()?;
    }
    let failures: u64 = fleet.call(PUSHER, "failures")?.parse()?;
    let dead: u64 = fleet.call(PUSHER, "dead")?.parse()?;
    say(format_args!(
        "{in_time} of {COUNTED_JOBS} jobs have completed within {IN_TIME:?}. In all, {failures} attempts \
         have failed, and there are {dead} dead letters"
    ));
    require(failures > 0, "the broken host has run no job")?;
    require(10 * in_time >= 9 * COUNTED_JOBS && dead == 0, "the broken host has held up the queue")
}

#[derive(Serialize, Deserialize)]
struct Job {
    /// By the wall clock, which all processes share.
    pushed: Duration,
    is_counted: bool,
}

async fn instance(process: Process) -> Result {
    let services = Services::start(&process).await?;
    let clock = services.store().node();
    let queue = services.queue::<Job>("mail");
    let is_broken = Arc::new(AtomicBool::new(false));
    let in_time = Arc::new(AtomicUsize::new(0));
    queue.workers(4, {
        let clock = clock.clone();
        let is_broken = is_broken.clone();
        let in_time = in_time.clone();
        async move |job| {
            require(!is_broken.load(Relaxed), "cannot resolve the provider's name")?;
            clock.sleep(JOB_TIME).await;
            in_time.fetch_add(usize::from(job.is_counted && clock.wall() < job.pushed + IN_TIME), Relaxed);
            Result::Ok(())
        }
    });
    child::serve(async |command| {
        match command {
            ["ready"] => process.ready()?,
            ["lead"] => services.store().take_leadership().await?,
            ["break"] => is_broken.store(true, Relaxed),
            ["burst"] => {
                let job = |_| queue.push(Job { pushed: clock.wall(), is_counted: false }).into_future();
                try_join_all((0..BURST).map(job)).await?;
            }
            ["push", count, label] => {
                for _ in 0..count.parse::<usize>()? {
                    let interval = clock.sleep(PUSH_INTERVAL);
                    queue.push(Job { pushed: clock.wall(), is_counted: *label == "counted" }).await?;
                    interval.await;
                }
            }
            ["in-time"] => return Ok(in_time.load(Relaxed).to_string()),
            ["failures"] => return Ok(queue.stats().await?.failures.to_string()),
            ["dead"] => return Ok(queue.stats().await?.dead.to_string()),
            _ => return Err(Error::msg("unknown command")),
        }
        Ok(String::new())
    })
    .await;
    Ok(())
}
