//! Measures one cluster before, during and after a rush of calls.

use super::SECOND;
use super::calls::Calls;
use super::cluster::{Cluster, Member, Route, VOTERS};
use super::protocol::{Caller, Outcome, Part, Workload};
use crate::Result;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// The load before and after the rush, as a share of the capacity.
const NORMAL_LOAD: f64 = 0.5;
/// For how many seconds in a row the latency must be normal.
const NORMAL_SECONDS: usize = 5;
/// How much a normal median may exceed twice that before the rush, because a busy host adds delays too.
const JITTER: Duration = Duration::from_millis(20);
/// After how many seconds a cluster counts as not recovering.
const RECOVERY_SECONDS: usize = 60;

pub(super) struct Rush<'a> {
    pub(super) program: &'a Path,
    pub(super) caller: Caller,
    /// The calls per second that the engines would manage if sleeping took no extra time.
    pub(super) nominal_capacity: u32,
    /// The load as a multiple of that capacity.
    pub(super) load: f64,
    pub(super) time: Duration,
}

pub(super) struct Figures {
    pub(super) version: String,
    /// The calls per second that the engines have managed while they worked.
    pub(super) capacity: f64,
    /// The calls that succeeded during the rush, as a share of the capacity.
    pub(super) served: f64,
    /// The percentages of the rush's calls that ended in `Busy`, in `Unknown` and in other errors.
    pub(super) errors: [f64; 3],
    /// From the end of the rush until its last call had completed, with all retries.
    pub(super) last_call: Duration,
    /// From the end of the rush until the latency was normal.
    pub(super) recovery: Option<Duration>,
    /// Of the largest process, in bytes.
    pub(super) peak_memory: u64,
    pub(super) elections: u64,
    pub(super) failed_probes: usize,
}

impl Rush<'_> {
    pub(super) fn run(&self) -> Result<Figures> {
        let mut cluster = Cluster::start(self.program, self.caller, None)?;
        cluster.set_cost(Part::Engine, self.cost());
        let nominal = f64::from(self.nominal_capacity);
        let before = cluster.offer(NORMAL_LOAD * nominal, 5 * SECOND, Route::All)?;
        cluster.wait_for_calls()?;
        let normal_latency = 2 * cluster.calls().started_in(&before).latency(50) + JITTER;
        cluster.forget_probes();

        let rush = cluster.offer(self.load * nominal, self.time, Route::All)?;
        let recovered = recover(&mut cluster, NORMAL_LOAD * nominal, normal_latency)?;
        cluster.wait_until("the calls of the rush are complete", |cluster| {
            cluster.calls().started_in(&rush).are_complete()
        })?;

        let calls = cluster.calls().started_in(&rush);
        let capacity = nominal * self.cost().div_duration_f64(measured_cost(&cluster));
        let percentage = |outcome| 100.0 * calls.count(outcome) as f64 / calls.len() as f64;
        let probes = cluster.members.iter().flat_map(|member| &member.probes);
        Ok(Figures {
            version: cluster.version(),
            capacity,
            served: calls.goodput(&rush) / capacity,
            errors: [Outcome::Busy, Outcome::Unknown, Outcome::OtherError].map(percentage),
            last_call: calls.end().saturating_sub(rush.end),
            recovery: recovered.map(|time| time - rush.end),
            peak_memory: probes.map(|(_, probe)| probe.peak_memory).max().unwrap_or_default(),
            elections: cluster.elections(),
            failed_probes: cluster.members.iter().map(Member::failed_probes).sum(),
        })
    }

    /// Every member applies each command, whereas the members share the reads and the requests.
    fn cost(&self) -> Duration {
        match self.caller.workload {
            Workload::DiskMachine | Workload::Machine => SECOND / self.nominal_capacity,
            Workload::Read | Workload::Request => VOTERS as u32 * SECOND / self.nominal_capacity,
        }
    }
}

/// Returns how long the fastest engine has taken per call. On a busy host, a sleep lasts longer than
/// requested.
fn measured_cost(cluster: &Cluster) -> Duration {
    let probes = cluster.members.iter().filter_map(|member| member.probes.last());
    probes.filter_map(|(_, probe)| probe.time_per_call).min().unwrap_or_default()
}

/// Offers a normal load until the calls succeed with a normal latency, and returns since when they do.
fn recover(cluster: &mut Cluster, rate: f64, normal_latency: Duration) -> Result<Option<Duration>> {
    let is_normal = |calls: Calls| calls.failed() == 0 && calls.latency(50) <= normal_latency;
    let mut seconds: Vec<Range<Duration>> = Vec::new();
    while seconds.len() < RECOVERY_SECONDS {
        seconds.push(cluster.offer(rate, SECOND, Route::All)?);
        let streak = seconds
            .windows(NORMAL_SECONDS)
            .find(|streak| streak.iter().all(|second| is_normal(cluster.calls().started_in(second))));
        if let Some(streak) = streak {
            return Ok(Some(streak[0].start));
        }
    }
    Ok(None)
}
