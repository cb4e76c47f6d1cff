//! What bystanders may notice of a culprit. The rules use only what callers and a load balancer can see.

use super::alarms::{self, RETURNS_WITHIN};
use super::episodes::Episode;
use super::plan::{Culprit, Engine, Operation, Plan};
use super::simulation::Record;
use super::trouble::{Ailment, Trouble};
use super::workload::{BULK_BLOCKS, Party, RoutedCall, parties};
use devts_fixtures::SECOND;
use devts_fixtures::load::{Call, Outcome};
use std::ops::Range;
use std::time::Duration;

/// Describes each broken rule, with the figures of both runs.
pub(super) fn violations(plan: &Plan, without: &Record, with: &Record) -> Vec<String> {
    let mut violations = Vec::new();
    for ((party, before), after) in parties(plan).iter().zip(&without.parties).zip(&with.parties) {
        let Party { origin, operation, .. } = party;
        let before = Vec::from_iter(before.iter().map(|routed| &routed.call));
        let after = after.iter().filter(|call| !is_victim(plan, &with.culprit.episodes, *operation, call));
        let after = Vec::from_iter(after.map(|routed| &routed.call));
        if let Some(rule) = broken_rule(plan, party, &before, &after) {
            let [before, after] = [before, after].map(|calls| figures(&calls));
            violations.push(format!(
                "{operation:?} on instance {origin}: {rule}. Without the culprit, {before}. With it, {after}"
            ));
        }
    }
    violations.extend(slow_confirmations(plan, without, with));
    violations.extend(waste(plan, with));
    for (run, culprit, record) in [("Without", None, without), ("With", Some(plan.culprit), with)] {
        let alarms = alarms::violations(plan, culprit, record);
        violations.extend(alarms.iter().map(|alarm| format!("{run} the culprit, {alarm}")));
    }
    violations
}

/// Returns whether a call is no bystander, because of where or when it runs.
fn is_victim(plan: &Plan, episodes: &[Episode], operation: Operation, routed: &RoutedCall) -> bool {
    let RoutedCall { via, call } = routed;
    let uses_store = matches!(operation, Operation::Command | Operation::Read);
    match plan.culprit {
        // The unit of fairness is the node, so the calls of the culprit's own can be part of the excess.
        Culprit::Flood { .. } | Culprit::Import { .. } => {
            *via == plan.origin || (uses_store && plan.is_outpaced(*via))
        }
        Culprit::Trouble { trouble: Trouble::Ailing { ailment, .. }, .. } => {
            episodes.iter().any(|episode| is_victim_of_ailment(ailment, episode, operation, routed))
        }
        Culprit::Trouble { trouble: Trouble::Restart { .. }, .. } => {
            (*via == plan.origin || operation == Operation::Request { to: plan.origin })
                && episodes.iter().any(|episode| meets(call, episode))
        }
        Culprit::Trouble { trouble: Trouble::SlowCommand { cost }, begins } => {
            let applied = begins + cost * plan.time_percents[*via] / 100;
            uses_store && overlaps(call, begins, applied + RETURNS_WITHIN)
        }
        _ => uses_store && episodes.iter().any(|episode| episode.instance == *via && meets(call, episode)),
    }
}

fn is_victim_of_ailment(
    ailment: Ailment,
    episode: &Episode,
    operation: Operation,
    routed: &RoutedCall,
) -> bool {
    let RoutedCall { via, call } = routed;
    let sick = episode.instance;
    let is_by_sick = *via == sick;
    let is_for_sick = operation == Operation::Request { to: sick };
    // An instance that hangs must leave the load balancer and give up its keys. A slow one need not.
    let needs_sick = match ailment {
        Ailment::SlowDisk { .. } => {
            is_by_sick || is_for_sick || operation == Operation::ByKey { owner: sick }
        }
        Ailment::SlowEngine { .. } => is_by_sick && matches!(operation, Operation::Command | Operation::Read),
        Ailment::HungDisk | Ailment::HungHandler => is_for_sick,
        Ailment::HungEngine => false,
    };
    let grace = match operation {
        Operation::ByKey { .. } | Operation::Event => ailment.grace_of_keys(),
        _ => Ailment::GRACE,
    };
    overlaps(call, episode.began, episode.began + grace) || (needs_sick && meets(call, episode))
}

fn meets(call: &Call, episode: &Episode) -> bool {
    overlaps(call, episode.began, episode.caught_up.unwrap_or(Duration::MAX))
}

fn overlaps(call: &Call, from: Duration, until: Duration) -> bool {
    from <= call.during.end && call.during.start < until
}

/// What the calls of a party are entitled to.
enum Claim {
    /// The calls succeed, but wait behind the culprit's, because the calls to one node keep their order.
    Success,
    /// The calls succeed, and their 90th percentile is at most this.
    Latency(Duration),
}

fn claim(plan: &Plan, party: &Party, usual: Duration) -> Claim {
    use Operation::{ByKey, Command, Download, Event, Read, Request};
    let is_beside_culprit = party.origin == plan.origin;
    match (plan.culprit, party.operation) {
        (Culprit::QuorumWrites { slower, .. }, Request { to: peer } | Download { from: peer, .. })
            if is_beside_culprit && peer == slower =>
        {
            Claim::Success
        }
        // `everywhere` confirms an event with a request to each member.
        (Culprit::QuorumWrites { .. }, Event) if is_beside_culprit => Claim::Success,
        // The channel keeps four fifths of its throughput.
        (_, Download { blocks: BULK_BLOCKS, .. }) => Claim::Latency(usual * 5 / 4),
        (_, Request { .. }) if !is_beside_culprit => Claim::Latency(SECOND / 4),
        (_, Request { .. } | ByKey { .. } | Event | Download { .. }) => Claim::Latency(usual + SECOND / 2),
        (_, Command | Read) => Claim::Latency(usual + 3 * SECOND),
    }
}

fn broken_rule(plan: &Plan, party: &Party, without: &[&Call], with: &[&Call]) -> Option<String> {
    // A workload that fails by itself would make the comparison pass for the wrong reason.
    if count(without, Outcome::Served) < without.len() {
        return Some("all calls must succeed without the culprit".into());
    }
    // A culprit that stays within the capacity gives no reason to refuse any call, nor does an ordinary day.
    let percent = match plan.culprit {
        Culprit::Flood { .. } | Culprit::Import { .. } => 99,
        Culprit::Trouble { trouble: Trouble::Ailing { .. }, .. } => 99,
        _ => 100,
    };
    if 100 * count(with, Outcome::Served) < percent * with.len() {
        return Some(format!("{percent} % must succeed"));
    }
    let Claim::Latency(limit) = claim(plan, party, ninth_decile(without)) else { return None };
    (ninth_decile(with) > limit).then(|| format!("nine tenths must take at most {limit:?}"))
}

fn count(calls: &[&Call], outcome: Outcome) -> usize {
    calls.iter().filter(|call| call.outcome == outcome).count()
}

fn ninth_decile(calls: &[&Call]) -> Duration {
    percentile(calls, 90)
}

/// Returns the time within which this percentage of the successful calls have completed.
fn percentile(calls: &[&Call], percent: usize) -> Duration {
    let served = calls.iter().filter(|call| call.outcome == Outcome::Served);
    let mut times = Vec::from_iter(served.map(|call| call.during.end - call.during.start));
    times.sort();
    times.get((times.len() * percent).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default()
}

fn figures(calls: &[&Call]) -> String {
    let [served, busy, unknown] =
        [Outcome::Served, Outcome::Busy, Outcome::Unknown].map(|outcome| count(calls, outcome));
    let total = calls.len();
    let time = ninth_decile(calls);
    let failures =
        || calls.iter().filter(|call| call.outcome != Outcome::Served).map(|call| call.during.start);
    let period = failures().min().zip(failures().max());
    let failed = period.map_or(String::new(), |(first, last)| {
        format!(" ({busy} busy, {unknown} unknown, started from {first:.1?} to {last:.1?})")
    });
    format!("{served} of {total} succeed{failed}, nine tenths within {time:.1?}")
}

/// A login waits for `everywhere`. Beside a sick disk, its median time may at most double.
fn slow_confirmations(plan: &Plan, without: &Record, with: &Record) -> Option<String> {
    let episode = with.culprit.episodes.first().filter(|_| plan.culprit.disturbs_disks())?;
    let median = |record: &Record, starts: Range<Duration>| {
        let parties = parties(plan).into_iter().zip(&record.parties);
        let events =
            parties.filter(|(party, _)| party.operation == Operation::Event).flat_map(|(_, calls)| calls);
        let events = events.filter(|routed| routed.via != episode.instance).map(|routed| &routed.call);
        percentile(&Vec::from_iter(events.filter(|call| starts.contains(&call.during.start))), 50)
    };
    let usual = median(without, Duration::ZERO..Duration::MAX);
    let beside = median(with, episode.began + Ailment::GRACE..episode.ended);
    (beside > 2 * usual).then(|| format!("the median of `everywhere` grows from {usual:.1?} to {beside:.1?}"))
}

/// Fairness must not leave the bottleneck of a flood or an import idle, or busy with calls that then fail.
fn waste(plan: &Plan, with: &Record) -> Option<String> {
    let operation = plan.culprit.excess()?;
    let (cost, percent) = match plan.culprit {
        // A bulk writer waits for all replicas.
        Culprit::Import { operation: Operation::Command, .. } | Culprit::Batch { .. } => {
            (plan.machine_cost(plan.slowest()), 60)
        }
        _ => (plan.cost(operation), 70),
    };
    let shares_bottleneck = |party: &Party| match (operation, party.operation) {
        (Operation::Request { to }, Operation::Event) => party.origin != to,
        (Operation::Request { .. }, _) => party.operation == operation,
        (_, Operation::Read) => party.origin == plan.origin && plan.engine == Engine::Memory,
        (_, other) => other == Operation::Command,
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
        let culprit = figures(&excess);
        format!(
            "the goodput is {goodput} of {capacity} calls, below {percent} %. Of the culprit's, {culprit}"
        )
    })
}
