//! What bystanders may notice of a culprit. The rules use only what callers and a load balancer can see.

use super::plan::{Culprit, Engine, Operation, Plan};
use super::simulation::Record;
use super::workload::{BULK_BLOCKS, Party, parties};
use crate::hosts::SECOND;
use crate::load::{Calls, Outcome};
use std::time::Duration;

/// Describes each broken rule, with the figures of both runs.
pub(super) fn violations(plan: &Plan, without: &Record, with: &Record) -> Vec<String> {
    let mut violations = Vec::new();
    for ((party, before), after) in parties(plan).iter().zip(&without.parties).zip(&with.parties) {
        if let Some(rule) = broken_rule(plan, party, before, after) {
            let Party { origin, operation, .. } = party;
            let [before, after] = [before, after].map(figures);
            violations.push(format!(
                "{operation:?} on instance {origin}: {rule}. Without the culprit, {before}. With it, {after}"
            ));
        }
    }
    violations.extend(waste(plan, with));
    violations.extend(false_alarms(without, "Without the culprit", |_| false));
    violations.extend(false_alarms(with, "With the culprit", |instance| is_flooded(plan, instance)));
    violations
}

/// What the calls of a party are entitled to.
enum Claim {
    /// The party is no bystander. The unit of fairness is the node, so it can be part of the excess.
    Nothing,
    /// The calls succeed, but wait behind the culprit's, because the calls to one node keep their order.
    Success,
    /// The calls succeed, and their 90th percentile is at most this.
    Latency(Duration),
}

fn claim(plan: &Plan, party: &Party, usual: Duration) -> Claim {
    use Operation::{Command, Download, Event, Read, Request};
    let is_beside_culprit = party.origin == plan.origin;
    match (plan.culprit, party.operation) {
        (Culprit::Flood { .. } | Culprit::Import { .. }, _) if is_beside_culprit => Claim::Nothing,
        (_, Command | Read) if is_outpaced(plan, party.origin) => Claim::Nothing,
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
        (_, Request { .. } | Event | Download { .. }) => Claim::Latency(usual + SECOND / 2),
        (_, Command | Read) => Claim::Latency(usual + 3 * SECOND),
    }
}

fn broken_rule(plan: &Plan, party: &Party, without: &Calls, with: &Calls) -> Option<String> {
    // A workload that fails by itself would make the comparison pass for the wrong reason.
    if without.count(Outcome::Served) < without.0.len() {
        return Some("all calls must succeed without the culprit".into());
    }
    let limit = match claim(plan, party, ninth_decile(without)) {
        Claim::Nothing => return None,
        Claim::Success => Duration::MAX,
        Claim::Latency(limit) => limit,
    };
    // A culprit that stays within the capacity gives no reason to refuse any call.
    let percent = if plan.culprit.excess().is_some() { 99 } else { 100 };
    if 100 * with.count(Outcome::Served) < percent * with.0.len() {
        return Some(format!("{percent} % must succeed"));
    }
    (ninth_decile(with) > limit).then(|| format!("nine tenths must take at most {limit:?}"))
}

/// Returns the time within which nine tenths of the successful calls have completed.
fn ninth_decile(calls: &Calls) -> Duration {
    let served = calls.0.iter().filter(|call| call.outcome == Outcome::Served);
    let mut times = Vec::from_iter(served.map(|call| call.during.end - call.during.start));
    times.sort();
    times.get((times.len() * 9).div_ceil(10).saturating_sub(1)).copied().unwrap_or_default()
}

fn figures(calls: &Calls) -> String {
    let [served, busy, unknown] =
        [Outcome::Served, Outcome::Busy, Outcome::Unknown].map(|outcome| calls.count(outcome));
    let total = calls.0.len();
    let time = ninth_decile(calls);
    format!("{served} of {total} succeed ({busy} busy, {unknown} unknown), nine tenths within {time:?}")
}

/// Fairness must not leave the bottleneck of a flood or an import idle, or busy with calls that then fail.
fn waste(plan: &Plan, with: &Record) -> Option<String> {
    let operation = plan.culprit.excess()?;
    let shares_bottleneck = |party: &Party| match (operation, party.operation) {
        (Operation::Request { to }, Operation::Event) => party.origin != to,
        (Operation::Request { .. }, _) => party.operation == operation,
        (_, Operation::Read) => party.origin == plan.origin && plan.engine == Engine::Memory,
        (_, other) => other == Operation::Command,
    };
    // A fixed period could end just before the replies of a long batch.
    let last_reply = with.culprit.0.iter().map(|call| call.during.end).max().expect("the culprit has called");
    let served = |calls: &Calls| {
        calls.0.iter().filter(|call| call.outcome == Outcome::Served && call.during.end <= last_reply).count()
    };
    let parties = parties(plan);
    let sharing = parties.iter().zip(&with.parties).filter(|(party, _)| shares_bottleneck(party));
    let goodput = served(&with.culprit) + sharing.map(|(_, calls)| served(calls)).sum::<usize>();
    let capacity = last_reply.div_duration_f64(plan.cost(operation)) as usize;
    (100 * goodput < 70 * capacity).then(|| {
        let culprit = figures(&with.culprit);
        format!(
            "the goodput is {goodput} of {capacity} calls, which is below 70 %. Of the culprit's, {culprit}"
        )
    })
}

/// No instance leaves the load balancer or loses the leadership, unless it gets more work than it can do.
fn false_alarms(record: &Record, run: &str, is_excused: impl Fn(usize) -> bool) -> Vec<String> {
    let left = record.left.iter().filter(|(index, _)| !is_excused(**index));
    let mut alarms = Vec::from_iter(
        left.map(|(index, reason)| format!("{run}, instance {index} leaves the load balancer {reason}")),
    );
    if record.elections > 0 && !is_excused(record.leader) {
        alarms.push(format!("{run}, instance {} loses the leadership", record.leader));
    }
    alarms
}

fn is_flooded(plan: &Plan, instance: usize) -> bool {
    match plan.culprit.excess() {
        Some(Operation::Read) => instance == plan.origin,
        Some(Operation::Command) => instance == plan.origin || is_outpaced(plan, instance),
        _ => false,
    }
}

/// A writer adapts to the speed of its own state machine only, so it leaves slower replicas behind.
fn is_outpaced(plan: &Plan, instance: usize) -> bool {
    plan.culprit.excess() == Some(Operation::Command)
        && plan.machine_cost(instance) > plan.machine_cost(plan.origin)
}
