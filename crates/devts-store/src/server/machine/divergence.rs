//! Compares the samples of the replicas, and raises an alarm if they differ or cannot be compared.
//!
//! [`rules::comparison`](crate::rules::comparison) decides whether this node stops, and whether the store is
//! [split](super::split).

use crate::machine::samples::Sample;
use crate::rules::comparison::{Verdict, judge};
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::host::condition::Sampling;
use crate::server::life_cycle::diverged::DivergenceNotice;
use crate::server::life_cycle::known::Known;
use crate::server::life_cycle::phase::Fault;
use crate::server::member::Member;
use crate::storage::record::DiskId;
use crate::support::logging::warn_throttled;
use crate::support::stamp::Stamp;
use devts_proto::sorted::SortedMap;
use std::collections::BTreeSet;
use std::time::Duration;

/// A comparison is overdue after this many periods, but not before [`MIN_OVERDUE`].
const OVERDUE_PERIODS: u32 = 3;
const MIN_OVERDUE: Duration = Duration::from_secs(600);
/// How long a sample in progress delays the alarm. Until the first scan ends, the period may be far too
/// short.
const MAX_FIRST_SAMPLE: Duration = Duration::from_secs(3600);

/// The results of the comparisons of this replica with its peers.
#[derive(Debug, Default)]
pub(in crate::server) struct Comparisons {
    /// The command after which the states were last compared with any peer.
    last_index: u64,
    /// When that was, by the wall clock.
    last_at: Option<Stamp>,
    /// The voters that have stopped because they differed from a majority, until they return or are replaced.
    stopped: BTreeSet<DiskId>,
    /// The running peers whose state has differed in their last comparison, with the command of that.
    differing: SortedMap<DiskId, u64>,
    /// Since when this node has had a peer, and either commands that no comparison covers or a failed sample.
    waiting_since: Option<Duration>,
    /// The longest period during that wait. It shrinks whenever the slowest peer misses a poll.
    longest_period: Duration,
    /// The alarm, once that wait has lasted too long.
    overdue: Option<String>,
}

impl Comparisons {
    /// Returns the index and the time of the last comparison with any peer.
    pub(in crate::server) fn last(&self) -> Option<(u64, Stamp)> {
        self.last_at.map(|at| (self.last_index, at))
    }

    /// Counts `disk` as healthy again: a diverged replica sends `Hello` only once its state is replaced.
    pub(in crate::server) fn on_hello(&mut self, disk: DiskId) {
        self.stopped.remove(&disk);
    }

    fn end_wait(&mut self) {
        self.waiting_since = None;
        self.longest_period = Duration::ZERO;
        self.overdue = None;
    }
}

/// The order of a correct state can depend on its history, so a difference in order alone stops nothing.
fn warn_of_other_orders(name: &str, local: Sample, peers: &[(DiskId, Sample)], cx: &Cx) {
    let mut equal =
        peers.iter().map(|(_, other)| other).filter(|other| other.digest.content == local.digest.content);
    if equal.clone().any(|other| other.digest != local.digest) {
        let text = format!(
            "the nodes have the state of `{name}` in different orders. If it contains a `HashSet`, use a \
             `BTreeSet`. Otherwise `apply` depends on the order of a `HashMap`, and replies can differ"
        );
        warn_throttled(cx, "order", text);
    }
    if equal.any(|other| other.map_order.zip(local.map_order).is_some_and(|(theirs, ours)| theirs != ours)) {
        let text = format!(
            "the nodes differ in the order of a map in the state of `{name}` that keeps its order, such as an \
             `IndexMap`, so their replies can differ. `apply` probably fills it from a `HashMap` or a `HashSet`: \
             use a `BTreeMap` or a `BTreeSet` for that"
        );
        warn_throttled(cx, "map order", text);
    }
}

impl Member {
    /// Compares the sample that this node took after a command with those of its `peers`.
    pub(super) fn compare_states(
        &mut self,
        index: u64,
        local: Sample,
        peers: Vec<(DiskId, Sample)>,
        common: &mut Common,
        cx: &Cx,
    ) -> Result<(), Fault> {
        let name = common.machine_type.name;
        self.record_comparison(index, local, &peers, cx);
        warn_of_other_orders(name, local, &peers, cx);
        let problem = format!(
            "the nodes have different states of `{name}` after command {index}: `apply` is not deterministic, \
             an upgrade has changed what it does with a stored command, or files were changed or damaged"
        );
        let is_complete = peers.len() == self.present_peers().len();
        let samples = [peers, vec![(self.known.me, local)]].concat();
        self.look_for_split(index, &samples, cx);
        if self.known.is_split() {
            return Ok(()); // the operator chooses the state, so no replica is outvoted any more
        }
        let advice = match judge(local, &samples, |has| self.replica.is_quorum(has)) {
            Verdict::AllAgree => return Ok(()),
            Verdict::InMajority => "This node serves the same state as a majority",
            Verdict::Outvoted => {
                let state = common.host.location_of_state();
                return Err(Fault::Diverged(format!(
                    "{problem}. A majority serves another state. Fix the cause, move {state} away, and restart \
                     this node. Keep that data until you know that the majority is right"
                )));
            }
            Verdict::Undecided if !is_complete => {
                "Not all nodes have a sample yet, and they may form a majority"
            }
            Verdict::Undecided => {
                "No node is stopped yet, and their replies can differ. The store refuses calls once two comparisons \
                 of all voters, at least three, have found no majority. Stop the writes, run `devts backup` on the \
                 instance whose state is right, deploy a fix, and run `devts restore --replace` with that file"
            }
        };
        common.machine.mark_diverged();
        warn_throttled(cx, advice, format_args!("{problem}. {advice}"));
        Ok(())
    }

    fn record_comparison(&mut self, index: u64, local: Sample, peers: &[(DiskId, Sample)], cx: &Cx) {
        let comparisons = &mut self.known.comparisons;
        for (disk, sample) in peers {
            match sample.digest.content == local.digest.content {
                true => comparisons.differing.remove(disk),
                false => comparisons.differing.insert(*disk, index),
            };
        }
        if !peers.is_empty() && std::mem::replace(&mut comparisons.last_index, index) != index {
            comparisons.last_at = Some(Stamp::at(cx.wall()));
            comparisons.end_wait();
        }
    }

    /// Forgets the peers that are gone, and raises the alarm if no comparison completes.
    pub(super) fn review_comparisons(&mut self, common: &mut Common, cx: &Cx) {
        if self.known.is_split() {
            common.machine.mark_diverged(); // so that a backup has the served state, whatever its size
            return;
        }
        let peers = self.present_peers();
        let comparisons = &mut self.known.comparisons;
        comparisons.differing.retain(|disk, _| peers.contains(disk));
        comparisons.stopped.retain(|disk| self.replica.is_voter(*disk));
        let has_news = self.replica.map().machine.last() > comparisons.last_index;
        let sampling = common.host.sampling(&self.replica, &common.machine);
        let Some(Sampling { period, is_in_progress, failure, .. }) =
            sampling.filter(|sampling| (has_news || sampling.failure.is_some()) && !peers.is_empty())
        else {
            comparisons.end_wait();
            return;
        };
        let now = cx.now();
        let waited = now - *comparisons.waiting_since.get_or_insert(now);
        comparisons.longest_period = comparisons.longest_period.max(period);
        let may_complete =
            is_in_progress && failure.is_none() && waited < MAX_FIRST_SAMPLE && comparisons.overdue.is_none();
        if waited >= MIN_OVERDUE.max(comparisons.longest_period * OVERDUE_PERIODS) && !may_complete {
            let cause = failure.as_deref().unwrap_or(
                "no peer has a comparable sample. Check the logs of the peers, whether they run another release, \
                 and whether the clocks were set back",
            );
            let text = format!(
                "no comparison of the replicas has completed for {} min: {cause}",
                waited.as_secs() / 60
            );
            warn_throttled(cx, "overdue", &text);
            comparisons.overdue = Some(text);
        }
    }
}

impl Known {
    /// Describes a difference that has not stopped this node.
    pub(in crate::server) fn difference(&self, common: &Common) -> Option<String> {
        let differs = self.comparisons.differing.iter().next().map(|(disk, index)| {
            let peer = self.members.name(*disk);
            format!("its replicas differ after command {index}: see the log of {peer}")
        });
        self.split.alarm().or(differs).or_else(|| common.machine.replay_alarm())
    }

    /// Returns why the replicas are not known to be equal, for the status.
    pub(in crate::server) fn comparison_alarm(&self, common: &Common) -> Option<String> {
        let stopped = self.comparisons.stopped.first().map(|disk| {
            format!(
                "{} has stopped because its state differs from a majority's: see its log",
                self.members.name(*disk)
            )
        });
        let stopped = stopped.filter(|_| !self.is_split());
        stopped.or_else(|| self.difference(common)).or_else(|| self.comparisons.overdue.clone())
    }
}

impl Server {
    pub(crate) fn on_divergence_notice(&mut self, DivergenceNotice { disk }: DivergenceNotice) {
        self.phase.known_mut().comparisons.stopped.insert(disk);
    }

    pub(in crate::server) fn publish_comparison_gauges(&self, cx: &Cx) {
        let known = self.phase.known();
        let comparisons = &known.comparisons;
        let text = "index of the command after which this replica was last compared with a peer";
        cx.set_gauge("devts_store_compared_index", text, comparisons.last_index);
        let text =
            "1 if the state of this replica differs from that of a running peer, or from its own replay";
        cx.set_gauge("devts_store_states_differ", text, known.difference(&self.common).is_some().into());
        let text = "1 if the comparisons of this replica do not complete";
        cx.set_gauge("devts_store_comparison_overdue", text, comparisons.overdue.is_some().into());
    }
}
