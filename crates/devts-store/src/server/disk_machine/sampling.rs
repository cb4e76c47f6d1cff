//! Takes the [samples](crate::machine::samples) of a disk machine: pins its state, and hashes that on other
//! threads while commands continue.

use super::Worker;
use crate::disk_machine::engine::Engine;
use crate::disk_machine::scan::{Scan, Step};
use crate::machine::samples::{MIN_INTERVAL, MIN_PERIOD, Sample};
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::host::condition::Sampling;
use crate::server::life_cycle::epoch::{Epoch, EpochWatch};
use crate::support::busy::{Busy, BusyToken};
use crate::support::logging::{log_line, warn_throttled};
use devts::__private::format_file_size;
use devts::Cluster;
use devts::toolkit::unblock_disk;
use log::Level;
use std::time::Duration;

/// The period is this many times as long as a scan, up to [`LONG_PERIOD`].
const PERIOD_PER_SCAN: u32 = 20;
/// The longest period, unless a scan takes more than half of it.
const LONG_PERIOD: Duration = Duration::from_mins(32);
/// How long one step of a scan may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping node waits for the last step.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the period for a machine whose scan takes this long.
fn period_for(scan: Duration) -> Duration {
    let wanted = (scan * PERIOD_PER_SCAN).min(LONG_PERIOD).max(scan * 2);
    MIN_PERIOD * (wanted.as_secs().div_ceil(MIN_PERIOD.as_secs()) as u32).next_power_of_two()
}

#[derive(Debug, Default)]
pub(super) struct Sampler {
    scan: Option<RunningScan>,
    /// Set while a state is pinned. That outlasts a scan whose thread hangs, so that scans cannot exhaust the
    /// pool of blocking threads.
    pinned: Busy,
    /// How long the last scan took, and why it failed, if it did.
    last_duration: Duration,
    failure: Option<String>,
    rests_until: Duration,
    /// When the last command was applied or the last scan started.
    idle_since: Option<Duration>,
    /// The longest period of any peer, or `None` without peers.
    period_of_peers: Option<Duration>,
    /// Whether the machine has declined to be compared.
    is_declined: bool,
}

#[derive(Debug)]
struct RunningScan {
    /// Dropping it cancels the scan.
    epoch: Epoch,
    started: Duration,
    /// The size of the commands that were applied meanwhile.
    command_bytes: u64,
}

impl Sampler {
    /// Nodes adopt the longest period, so that they all have the same newest sample.
    fn period(&self) -> Duration {
        period_for(self.last_duration).max(self.period_of_peers.unwrap_or_default().min(LONG_PERIOD))
    }

    /// Returns the period, if a scan could start now.
    pub(super) fn next_period(&self, now: Duration) -> Option<Duration> {
        let is_ready = self.scan.is_none() && !self.pinned.is_set() && now >= self.rests_until;
        (is_ready && self.period_of_peers.is_some()).then(|| self.period())
    }

    /// Called when the files or their history are replaced.
    pub(super) fn cancel(&mut self) {
        self.scan = None;
    }

    /// Cancels a scan, and waits briefly until it has released the machine's files.
    pub(super) async fn close(&mut self, node: &Cluster) {
        self.cancel();
        let deadline = node.now() + RELEASE_TIMEOUT;
        while self.pinned.is_set() && node.now() < deadline {
            node.sleep(RELEASE_TIMEOUT / 50).await;
        }
    }

    fn end_scan(&mut self, failure: Option<String>, cx: &Cx) {
        let Some(scan) = self.scan.take() else { return };
        self.last_duration = cx.now() - scan.started;
        self.rests_until = cx.now() + self.last_duration.max(MIN_INTERVAL);
        if let Some(why) = &failure {
            warn_throttled(cx, "scan", format!("cannot compare the state machine's files: {why}"));
        }
        self.failure = failure;
    }

    /// A pinned state keeps the engine from reusing space, on all replicas at once.
    pub(super) fn on_disk_full(&mut self, cx: &Cx) {
        self.end_scan(Some("its disk is full".into()), cx);
    }
}

impl Worker {
    pub(in crate::server) fn sampling(&self) -> Option<Sampling> {
        let sampler = &self.sampler;
        (!sampler.is_declined).then(|| Sampling {
            period: sampler.period(),
            needed_period: period_for(sampler.last_duration),
            is_in_progress: sampler.scan.is_some(),
            failure: sampler.failure.clone(),
        })
    }

    pub(in crate::server) fn set_period_of_peers(&mut self, period: Option<Duration>) {
        self.sampler.period_of_peers = period;
    }

    /// Abandons a scan that has pinned the state for too many commands, or starts one after the first command
    /// of a period.
    pub(super) fn sample_after_batch(&mut self, bytes: usize, starts_period: bool, cx: &Cx) {
        self.sampler.idle_since = Some(cx.now());
        if let Some(scan) = &mut self.sampler.scan {
            scan.command_bytes += bytes as u64;
            if scan.command_bytes > self.log_bytes {
                let limit = format_file_size(self.log_bytes);
                let why = format!("reading them took longer than applying {limit} of commands (`LOG_BYTES`)");
                self.sampler.end_scan(Some(why), cx);
            }
        } else if starts_period {
            self.start_scan(cx);
        }
    }

    /// Samples once per period while no command arrives, because files can also change without one.
    pub(super) fn sample_if_idle(&mut self, cx: &Cx) {
        let idle_since = *self.sampler.idle_since.get_or_insert(cx.now());
        let is_due = self.sampler.next_period(cx.now()).is_some_and(|period| cx.now() >= idle_since + period);
        if is_due && self.files.applied.index > 0 {
            self.sampler.idle_since = Some(cx.now());
            self.start_scan(cx);
        }
    }

    fn start_scan(&mut self, cx: &Cx) {
        let epoch = Epoch::default();
        let scan = epoch.guard(|server, cx, (pinned, token)| server.on_pinned(pinned, token, cx));
        self.sampler.scan = Some(RunningScan { epoch, started: cx.now(), command_bytes: 0 });
        let token = self.sampler.pinned.set();
        self.jobs.run(cx, |engine: &mut Engine| Ok((engine.scan(), token)), scan);
    }
}

impl Server {
    fn on_pinned(&mut self, pinned: Result<Option<Scan>, String>, token: BusyToken, cx: &Cx) {
        let worker = self.common.host.worker();
        let index = worker.files.applied.index;
        let sampler = &mut worker.sampler;
        let was_declined = std::mem::replace(&mut sampler.is_declined, matches!(pinned, Ok(None)));
        match pinned {
            Ok(Some(scan)) => {
                let epoch = &sampler.scan.as_ref().expect("the epoch of the scan has not ended").epoch;
                let sample = read(Cluster::clone(cx), (scan, token), epoch.watch());
                cx.then(sample, epoch.guard(move |server, cx, sample| server.on_scanned(index, sample, cx)));
            }
            Ok(None) => {
                sampler.end_scan(None, cx);
                if !was_declined {
                    let text = "the replicas are not compared, so a difference between them stays unnoticed: \
                                `DiskMachine::snapshot_to_compare` returns `None`";
                    log_line(cx, Level::Warn, text);
                }
            }
            Err(why) => sampler.end_scan(Some(format!("`snapshot_to_compare` has failed: {why}")), cx),
        }
    }

    fn on_scanned(&mut self, index: u64, sample: Result<Sample, String>, cx: &Cx) {
        if let Ok(sample) = sample {
            self.common.machine.samples.add(index, sample);
        }
        self.common.host.worker().sampler.end_scan(sample.err(), cx);
    }
}

/// Reads a pinned state in steps, so that the scan can be cancelled, and holds no thread for long.
async fn read(node: Cluster, mut pinned: (Scan, BusyToken), epoch: EpochWatch) -> Result<Sample, String> {
    while !epoch.has_ended() {
        let (scan, token) = pinned;
        let step = node.with_timeout(STEP_TIMEOUT, unblock_disk(&node, move || (scan.step(), token))).await;
        let (step, token) = step.map_err(|_| format!("reading them has stalled for {STEP_TIMEOUT:?}"))?;
        match step? {
            Step::Unfinished(scan) => pinned = (scan, token),
            Step::Finished(sample) => return Ok(sample),
        }
    }
    unblock_disk(&node, move || drop(pinned)).await;
    Err("the scan was cancelled".into())
}

#[cfg(test)]
mod tests {
    use super::period_for;
    use std::time::Duration;

    #[test]
    fn period_grows_with_the_scan_but_stays_below_an_hour_while_that_leaves_time_to_rest() {
        let minutes =
            [0, 3, 4, 40, 300, 960, 961].map(|scan| period_for(Duration::from_secs(scan)).as_secs() / 60);
        assert_eq!(minutes, [1, 1, 2, 16, 32, 32, 64]);
    }
}
