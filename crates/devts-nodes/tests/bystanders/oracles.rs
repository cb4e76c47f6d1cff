//! What bystanders may notice of a culprit. The rules use only what callers and a load balancer can see.

use super::alarms::{self, RETURNS_WITHIN};
use super::episodes::Episode;
use super::figures::{count, describe, ninth_decile, percentile, time_of};
use super::plan::{Culprit, Engine, Plan};
use super::simulation::{Record, Runs};
use super::terms::Terms;
use super::trouble::{Ailment, GRACE, Trouble};
use super::ways::{Operation, Way};
use super::workload::{Party, RoutedCall, parties};
use devts_fixtures::SECOND;
use devts_fixtures::load::{Call, Outcome};
use std::ops::Range;
use std::time::Duration;

/// Describes each broken rule, with the figures of the runs.
pub(super) fn violations(plan: &Plan, runs: &Runs) -> Vec<String> {
    let mut violations = Vec::new();
    for (index, party) in parties(plan).iter().enumerate() {
        let caller = party.origin.map_or("from outside".into(), |origin| format!("on instance {origin}"));
        let peer = party.operation.peer.map_or(String::new(), |peer| format!(" to instance {peer}"));
        let broken = broken_rules(plan, runs, index, party).into_iter().flatten();
        violations.extend(broken.map(|rule| format!("{:?} {caller}{peer}: {rule}", party.operation.way)));
    }
    violations.extend(slow_confirmations(plan, &runs.without, &runs.with));
    violations.extend(waste(plan, &runs.with));
    for (run, culprit, record) in [("Without", None, &runs.without), ("With", Some(plan.culprit), &runs.with)]
    {
        let alarms = alarms::violations(plan, culprit, record);
        violations.extend(alarms.iter().map(|alarm| format!("{run} the culprit, {alarm}")));
    }
    violations
}

/// Judges the calls of the party with this index.
fn broken_rules(plan: &Plan, runs: &Runs, index: usize, party: &Party) -> Vec<Option<String>> {
    let usual = Vec::from_iter(runs.without.parties[index].iter().map(|routed| &routed.call));
    // A workload that fails by itself would make the comparison pass for the wrong reason.
    if count(&usual, Outcome::Served) < usual.len() {
        return vec![Some(format!("all calls must succeed without the culprit, but {}", describe(&usual)))];
    }
    let episodes = &runs.with.culprit.episodes;
    let calls = &runs.with.parties[index];
    let Some(killed) = &runs.killed else {
        let calls = calls.iter().filter(|routed| !is_victim(plan, episodes, party.operation, routed));
        let calls = Vec::from_iter(calls.map(|routed| &routed.call));
        return vec![claim(plan, party, ninth_decile(&usual)).broken_by(&calls)];
    };
    let episode = &episodes[0];
    let beside_killed = killed.parties[index].iter().map(|routed| &routed.call);
    let beside_killed =
        Vec::from_iter(beside_killed.filter(|call| call.during.start >= episode.began + GRACE));
    // Either run is short, so its latencies may be low by chance.
    let reference = ninth_decile(&beside_killed).max(ninth_decile(&usual));
    broken_terms(plan, episode, party.operation, calls, reference)
}

/// Judges the calls of a party beside an ailment. `reference` is their 90th percentile beside a kill.
fn broken_terms(
    plan: &Plan,
    episode: &Episode,
    operation: Operation,
    calls: &[RoutedCall],
    reference: Duration,
) -> Vec<Option<String>> {
    let ailment = plan.ailment().expect("only an ailment is compared with a kill");
    let terms = Terms::of(plan, operation.way);
    let [mut onset, mut sickness, mut health] = [const { Vec::new() }; 3];
    for routed @ RoutedCall { via, call } in calls {
        if is_own_share(ailment, episode, operation, routed) {
            continue;
        }
        if overlaps(call, episode.began, episode.began + terms.grace) {
            // The load balancer needs the onset to learn that the sick instance should get no more calls.
            onset.extend((*via != Some(episode.instance)).then_some(call));
        } else if overlaps(call, episode.began, episode.ended) {
            sickness.push(call);
        } else {
            health.push(call);
        }
    }
    let margin = if operation.way == Way::Request { SECOND / 5 } else { SECOND / 2 + operation.way.jitter() };
    let claim =
        Claim { percent: 100 - terms.failures as usize, limit: Some(reference + margin + terms.delay) };
    vec![
        costly_onset(&onset, episode, &terms),
        claim.broken_by(&sickness).map(|rule| format!("after the onset, {rule}")),
        claim.broken_by(&health).map(|rule| format!("before and after the ailment, {rule}")),
    ]
}

fn costly_onset(calls: &[&Call], episode: &Episode, terms: &Terms) -> Option<String> {
    let breaks_terms = |call: &&Call| match call.outcome {
        Outcome::Served => time_of(call) > terms.first_wait + terms.delay,
        _ => terms.first_failures.is_none_or(|time| call.during.start > episode.began + time),
    };
    let call = calls
        .iter()
        .copied()
        .filter(breaks_terms)
        .max_by_key(|call| (call.outcome != Outcome::Served, call.during.end))?;
    let after = call.during.start.as_secs_f64() - episode.began.as_secs_f64();
    Some(format!(
        "in the onset, a call from {after:.1} s on ends as {:?} after {:.1?}",
        call.outcome,
        time_of(call)
    ))
}

/// Returns whether a call is no bystander of a caller or of an ordinary day, because of where or when it
/// runs.
fn is_victim(plan: &Plan, episodes: &[Episode], operation: Operation, routed: &RoutedCall) -> bool {
    let RoutedCall { via, call } = routed;
    let uses_engine_of =
        |instance| operation.way.uses_engine() && [*via, operation.peer].contains(&Some(instance));
    let is_remote = operation.way.uses_engine() && via.is_none();
    let instances = || 0..plan.instances();
    match plan.culprit {
        // The unit of fairness is the node, so the calls of the culprit's own can be part of the excess.
        Culprit::Flood { .. } | Culprit::Import { .. } => {
            *via == Some(plan.origin)
                || (is_remote && plan.is_outpaced(plan.leader))
                || instances().any(|index| uses_engine_of(index) && plan.is_outpaced(index))
        }
        Culprit::Trouble { trouble: Trouble::Restart { .. }, .. } => {
            (*via == Some(plan.origin) || addresses(operation, plan.origin))
                && episodes.iter().any(|episode| meets(call, episode))
        }
        Culprit::Trouble { trouble: Trouble::SlowCommand { cost }, begins } => instances().any(|index| {
            let applied = begins + cost * plan.time_percents[index] / 100;
            let may_use = uses_engine_of(index) || is_remote;
            may_use && overlaps(call, begins, applied + RETURNS_WITHIN)
        }),
        _ => {
            let first_failures = Terms::of(plan, operation.way).first_failures;
            episodes.iter().any(|episode| {
                (uses_engine_of(episode.instance) && meets(call, episode))
                    || first_failures.is_some_and(|time| overlaps(call, episode.began, episode.began + time))
            })
        }
    }
}

/// Returns whether a call cannot succeed without this instance. The key of a request moves to another owner.
fn addresses(operation: Operation, instance: usize) -> bool {
    operation.peer == Some(instance) && operation.way != Way::ByKey
}

/// Returns whether a call belongs to the share of the sick instance.
fn is_own_share(ailment: Ailment, episode: &Episode, operation: Operation, routed: &RoutedCall) -> bool {
    let sick = episode.instance;
    let is_by_sick = routed.via == Some(sick);
    // An instance that hangs must leave the load balancer and give up its keys. A slow one need not.
    let needs_sick = match ailment {
        Ailment::SlowDisk { .. }
        | Ailment::SlowLink { .. }
        | Ailment::LossyLink { .. }
        | Ailment::LittleCpu { .. } => is_by_sick || operation.peer == Some(sick),
        Ailment::Freeze | Ailment::CrashLoop => is_by_sick || addresses(operation, sick),
        Ailment::SlowEngine { .. } => is_by_sick && operation.way.uses_engine(),
        Ailment::HungDisk | Ailment::HungHandler => addresses(operation, sick),
        Ailment::HungEngine | Ailment::FailingCode { .. } => false,
    };
    needs_sick && meets(&routed.call, episode)
}

fn meets(call: &Call, episode: &Episode) -> bool {
    overlaps(call, episode.began, episode.caught_up.unwrap_or(Duration::MAX))
}

fn overlaps(call: &Call, from: Duration, until: Duration) -> bool {
    from <= call.during.end && call.during.start < until
}

/// What the calls of a party are entitled to.
struct Claim {
    /// The percentage that succeeds.
    percent: usize,
    /// The limit of their 90th percentile.
    limit: Option<Duration>,
}

impl Claim {
    fn broken_by(&self, calls: &[&Call]) -> Option<String> {
        let rule = if 100 * count(calls, Outcome::Served) < self.percent * calls.len() {
            format!("{} % must succeed", self.percent)
        } else {
            format!(
                "nine tenths must take at most {:.1?}",
                self.limit.filter(|limit| ninth_decile(calls) > *limit)?
            )
        };
        Some(format!("{rule}, but {}", describe(calls)))
    }
}

/// Returns the claim of a party beside a caller or on an ordinary day.
fn claim(plan: &Plan, party: &Party, usual: Duration) -> Claim {
    let Operation { way, peer } = party.operation;
    let is_beside_culprit = party.origin == Some(plan.origin);
    let limit = match (plan.culprit, way) {
        // These calls wait behind the culprit's, because the calls to one node keep their order.
        (Culprit::QuorumWrites { slower, .. }, Way::Request | Way::ByKey | Way::Download)
            if is_beside_culprit && peer == Some(slower) =>
        {
            None
        }
        // `everywhere` confirms an event with a request to each member.
        (Culprit::QuorumWrites { .. }, Way::Event) if is_beside_culprit => None,
        // The channel keeps four fifths of its throughput.
        (_, Way::BulkDownload) => Some(usual * 5 / 4),
        (_, Way::Request) if !is_beside_culprit => Some(SECOND / 4),
        _ if way.uses_engine() => Some(usual + 3 * SECOND),
        _ => Some(usual + SECOND / 2 + way.jitter()),
    };
    // A culprit that stays within the capacity gives no reason to refuse any call, nor does an ordinary day.
    let percent =
        if matches!(plan.culprit, Culprit::Flood { .. } | Culprit::Import { .. }) { 99 } else { 100 };
    Claim { percent, limit }
}

/// A login waits for `everywhere`. Beside a sick disk, its median time may at most double.
fn slow_confirmations(plan: &Plan, without: &Record, with: &Record) -> Option<String> {
    let episode = with.culprit.episodes.first().filter(|_| plan.culprit.disturbs_disks())?;
    let median = |record: &Record, starts: Range<Duration>| {
        let parties = parties(plan).into_iter().zip(&record.parties);
        let events =
            parties.filter(|(party, _)| party.operation.way == Way::Event).flat_map(|(_, calls)| calls);
        let events = events.filter(|routed| routed.via != Some(episode.instance)).map(|routed| &routed.call);
        percentile(&Vec::from_iter(events.filter(|call| starts.contains(&call.during.start))), 50)
    };
    let usual = median(without, Duration::ZERO..Duration::MAX);
    let beside = median(with, episode.began + GRACE..episode.ended);
    (beside > 2 * usual).then(|| format!("the median of `everywhere` grows from {usual:.1?} to {beside:.1?}"))
}

/// Fairness must not leave the bottleneck of a flood or an import idle, or busy with calls that then fail.
fn waste(plan: &Plan, with: &Record) -> Option<String> {
    let operation = plan.culprit.excess()?;
    let (cost, percent) = match plan.culprit {
        // A bulk writer waits for all replicas.
        Culprit::Import { .. } | Culprit::Batch { .. } if operation.way == Way::Command => {
            (plan.machine_cost(plan.slowest()), 60)
        }
        _ => (plan.cost(operation), 70),
    };
    let shares_bottleneck = |party: &Party| match (operation.way, party.operation.way) {
        (Way::Request, Way::Event) => party.origin != operation.peer,
        (Way::Request, Way::Request | Way::ByKey) => party.operation.peer == operation.peer,
        (Way::Request, _) => false,
        (_, Way::Read) => party.origin == Some(plan.origin) && plan.engine == Engine::Memory,
        (_, other) => other == Way::Command,
    };
    let excess = Vec::from_iter(&with.culprit.calls.0);
    // A fixed period could end just before the replies of a long batch.
    let last_reply = excess.iter().map(|call| call.during.end).max().expect("the culprit has called");
    let parties = parties(plan);
    let sharing = parties.iter().zip(&with.parties).filter(|(party, _)| shares_bottleneck(party));
    let calls = sharing.flat_map(|(_, calls)| calls).map(|routed| &routed.call).chain(excess.iter().copied());
    let goodput =
        calls.filter(|call| call.outcome == Outcome::Served && call.during.end <= last_reply).count();
    let capacity = last_reply.div_duration_f64(cost) as usize;
    (100 * goodput < percent * capacity).then(|| {
        let culprit = describe(&excess);
        format!(
            "the goodput is {goodput} of {capacity} calls, below {percent} %. Of the culprit's, {culprit}"
        )
    })
}
