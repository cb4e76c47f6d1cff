//! `chaos [TIME [RANDOM_SEED]]`: five processes on smol and tokio emit events to each other, while processes are killed and paused and
//! links are cut, at random. A live page shows the cluster, and a checker reads what each process emitted and handled. After a minute,
//! or this time, it ends. The exit code is 0 if no event was lost or handled twice.
//!
//! ```sh
//! cargo run --example chaos          # prints the address of the live page
//! cargo run --example chaos 5m
//! ```

#[path = "chaos/check.rs"]
mod check;
#[path = "chaos/diary.rs"]
mod diary;
#[path = "chaos/member.rs"]
mod member;
#[path = "chaos/network.rs"]
mod network;
#[path = "chaos/process.rs"]
mod process;
#[path = "chaos/storm.rs"]
mod storm;
#[path = "chaos/tell.rs"]
mod tell;
#[path = "chaos/wired.rs"]
mod wired;

use check::{Findings, check};
use devts::rt::Listener;
use devts::{Context, Error, Node, NodeId, Profile, Rejected, Result, Runtime, ctrl_c};
use devts_examples::{argument, run, time, web};
use devts_nodes::page::Page;
use futures_util::future::{Either, select};
use network::Network;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use storm::{Storm, VIEWER};
use tell::{Tone, tell};
use wired::Wired;

/// The pause between two words of the checker.
const CHECK: Duration = Duration::from_secs(5);
/// How long the nodes may take after the last fault until all have all events: members that are down are dialled every 5 s.
const PATIENCE: Duration = Duration::from_secs(60);

fn main() -> ExitCode {
    run(async |runtime| {
        if std::env::args().nth(1).as_deref() == Some("member") {
            let relay = std::env::var("CHAOS_RELAY")?.parse()?;
            return member::live(Arc::new(Wired::new(runtime, relay, argument(2, "ID")?))).await;
        }
        let stop = ctrl_c();
        let time = std::env::args().nth(1).map_or(Ok(Duration::from_secs(60)), |text| time(&text))?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64;
        let seed = std::env::args().nth(2).map_or(Ok(now), |_| argument(2, "RANDOM_SEED"))?;
        // Whichever ends first drops the other one, and with it all processes.
        match select(pin!(demo(runtime, time, seed)), pin!(stop)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(Error::msg("interrupted before the last check")),
        }
    })
}

async fn demo(runtime: Arc<dyn Runtime>, time: Duration, seed: u64) -> Result {
    if std::env::var_os("RUST_LOG").is_none() {
        log::set_max_level(log::LevelFilter::Warn); // the lines below say the same in short
    }
    let listener = runtime.transport().listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
    tell(Tone::Plain, format_args!("live page: http://localhost:{}/", listener.address().port()));
    let records = Records::new(seed)?;
    let ended = watched(runtime, listener, &records.directory, time, seed).await;
    ended.map_err(|error| {
        Error::msg(format!("{error}; the logs and records are in {}", records.keep().display()))
    })
}

/// Runs the processes below the page, causes faults, and checks at the end.
async fn watched(
    runtime: Arc<dyn Runtime>,
    listener: Box<dyn Listener>,
    directory: &Path,
    time: Duration,
    seed: u64,
) -> Result {
    let network = Network::new()?;
    let mut storm = Storm::new(runtime.clone(), network.clone(), directory, seed).await?;
    let wired = Wired::new(runtime.clone(), network.port, VIEWER);
    let viewer = devts::join(storm.addresses(), Viewer).guest().profile(Profile::Local).runtime(wired);
    let viewer = viewer.node_id(NodeId::new(VIEWER.into()).expect("it is not 0")).await?;
    runtime.spawn(Box::pin(web::serve(runtime.clone(), listener, Page::new(&viewer).router())));
    tell(Tone::Plain, format_args!("five processes run for {time:?}, random seed {seed}"));

    let (start, mut checked) = (Instant::now(), Instant::now());
    while start.elapsed() < time {
        storm.strike().await?;
        if checked.elapsed() >= CHECK {
            report(&check(directory)?);
            checked = Instant::now();
        }
    }
    storm.calm().await?;
    tell(Tone::Plain, "no more faults: the processes exchange what is missing");
    let findings = settled(&runtime, directory).await?;
    report(&findings);
    if !findings.wrong.is_empty() {
        findings.wrong.iter().take(20).for_each(devts_examples::say);
        return Err(Error::msg(format!("{} faults", findings.wrong.len())));
    }
    tell(Tone::Good, format_args!("correct: {storm}"));
    storm.end()
}

/// The node of the live page, a guest of the cluster. It needs no events.
struct Viewer;

#[devts::node("viewer")]
impl Node for Viewer {
    async fn rejected(&mut self, _: Rejected, _: &mut Context<Self>) {}
}

fn report(findings: &Findings) {
    let tone = if findings.wrong.is_empty() { Tone::Good } else { Tone::Fault };
    let Findings { emitted, heard, lost, twice, .. } = findings;
    tell(
        tone,
        format_args!("check  {emitted} events accepted, {heard} delivered, {lost} lost, {twice} twice"),
    );
}

/// The findings, once they have been good twice in a row, or after `PATIENCE`.
async fn settled(runtime: &Arc<dyn Runtime>, directory: &Path) -> Result<Findings> {
    let (start, mut well) = (Instant::now(), false);
    loop {
        let mut findings = check(directory)?;
        if findings.resting < storm::NODES.into() {
            findings.wrong.push(format!("only {} processes have emitted all their events", findings.resting));
        }
        let is_well = findings.wrong.is_empty();
        if is_well && well || start.elapsed() > PATIENCE {
            return Ok(findings);
        }
        well = is_well;
        runtime.sleep(Duration::from_millis(500)).await;
    }
}

/// The directory of the diaries and logs, which goes with the demo.
struct Records {
    directory: PathBuf,
}

impl Records {
    fn new(seed: u64) -> Result<Records> {
        let name = format!("devts-chaos-{}-{seed}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir(&directory)?;
        Ok(Records { directory })
    }

    /// Keeps the files, to look for the reason of a fault.
    fn keep(mut self) -> PathBuf {
        std::mem::take(&mut self.directory)
    }
}

impl Drop for Records {
    fn drop(&mut self) {
        if !self.directory.as_os_str().is_empty() {
            let _ = std::fs::remove_dir_all(&self.directory);
        }
    }
}
