//! `chaos [TIME [RANDOM_SEED]]`: a fault injection demo. Five processes on smol and tokio emit events to each
//! other while the demo randomly kills them, pauses them and partitions the network. A live page shows the
//! cluster, and a checker verifies what each process emitted and handled.
//!
//! The demo runs for `TIME` (one minute by default). It exits with 0 if no event was lost or handled twice.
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
#[path = "chaos/progress.rs"]
mod progress;
#[path = "chaos/storm.rs"]
mod storm;
#[path = "chaos/wired.rs"]
mod wired;

use check::{Findings, check};
use devts::handlers::Rejected;
use devts::rt::Runtime;
use devts::settings::Profile;
use devts::{Context, Error, Node, NodeId, Result, ctrl_c};
use devts_example_server::web::Server;
use devts_examples::{argument, run, time};
use devts_nodes::page::{Page, generate_token};
use futures_util::future::{Either, select};
use network::Network;
use progress::{Tone, print_progress};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use storm::{Storm, VIEWER};
use wired::Wired;

/// The interval between two progress reports of the checker.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long the nodes may take to converge after the last fault. Members that are down are redialled every 5
/// s.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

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
        // A stop signal drops the demo's future, which kills all child processes.
        match select(pin!(demo(runtime, time, seed)), pin!(stop)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(Error::msg("interrupted before the last check")),
        }
    })
}

async fn demo(runtime: Arc<dyn Runtime>, time: Duration, seed: u64) -> Result {
    if std::env::var_os("RUST_LOG").is_none() {
        log::set_max_level(log::LevelFilter::Warn); // the demo prints its own, shorter progress lines
    }
    let listener = Server::bind(runtime.clone(), "127.0.0.1:0").await?;
    let records = Records::new(seed)?;
    let result = run_and_check(runtime, listener, &records.directory, time, seed).await;
    result.map_err(|error| {
        Error::msg(format!("{error}; the logs and records are in {}", records.keep().display()))
    })
}

/// Starts the processes and the live page, injects faults for `time`, and then runs the final check.
async fn run_and_check(
    runtime: Arc<dyn Runtime>,
    listener: Server,
    directory: &Path,
    time: Duration,
    seed: u64,
) -> Result {
    let network = Network::new()?;
    let mut storm = Storm::new(runtime.clone(), network.clone(), directory, seed).await?;
    let wired = Wired::new(runtime.clone(), network.port, VIEWER);
    let viewer = devts::join(storm.addresses(), Viewer).guest().profile(Profile::Local).runtime(wired);
    let viewer = viewer.node_id(NodeId::new(VIEWER.into()).expect("the viewer's id is not 0")).await?;
    let token = generate_token();
    let port = listener.address().port();
    print_progress(Tone::Plain, format_args!("live page: http://localhost:{port}/?token={token}"));
    runtime.spawn(Box::pin(listener.serve(Page::new(&viewer).token(token).router(), std::future::pending())));
    print_progress(Tone::Plain, format_args!("five processes run for {time:?}, random seed {seed}"));

    let start = Instant::now();
    let mut checked = Instant::now();
    while start.elapsed() < time {
        storm.strike().await?;
        if checked.elapsed() >= CHECK_INTERVAL {
            report(&check(directory)?);
            checked = Instant::now();
        }
    }
    storm.calm().await?;
    print_progress(Tone::Plain, "no more faults: the processes exchange what is missing");
    let findings = wait_until_settled(&runtime, directory).await?;
    report(&findings);
    if !findings.wrong.is_empty() {
        findings.wrong.iter().take(20).for_each(devts_examples::say);
        return Err(Error::msg(format!("{} faults", findings.wrong.len())));
    }
    print_progress(Tone::Good, format_args!("correct: {storm}"));
    storm.end()
}

/// The node behind the live page. It joins as a guest and ignores all events.
struct Viewer;

#[devts::node("viewer")]
impl Node for Viewer {
    async fn rejected(&mut self, _: Rejected, _: &mut Context<Self>) {}
}

fn report(findings: &Findings) {
    let tone = if findings.wrong.is_empty() { Tone::Good } else { Tone::Fault };
    let Findings { emitted, heard, lost, twice, .. } = findings;
    print_progress(
        tone,
        format_args!("check  {emitted} events accepted, {heard} delivered, {lost} lost, {twice} twice"),
    );
}

/// Repeats the check until it passes twice in a row or `SETTLE_TIMEOUT` expires, and returns the last result.
async fn wait_until_settled(runtime: &Arc<dyn Runtime>, directory: &Path) -> Result<Findings> {
    let start = Instant::now();
    let mut passed_before = false;
    loop {
        let mut findings = check(directory)?;
        if findings.resting < storm::NODES.into() {
            findings.wrong.push(format!("only {} processes have emitted all their events", findings.resting));
        }
        let passed = findings.wrong.is_empty();
        if passed && passed_before || start.elapsed() > SETTLE_TIMEOUT {
            return Ok(findings);
        }
        passed_before = passed;
        runtime.sleep(Duration::from_millis(500)).await;
    }
}

/// A temporary directory for the diaries and logs, removed on drop.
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

    /// Keeps the directory for debugging a failed run, and returns its path.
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
