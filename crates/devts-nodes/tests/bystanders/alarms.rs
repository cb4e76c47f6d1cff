//! When an instance may leave the load balancer, lose a duty or be blamed, and when it must be back.

use super::balancer::Absence;
use super::duties::Duties;
use super::episodes::{CATCH_UP_LIMIT, Episode};
use super::kinds::Kind;
use super::plan::{Culprit, Plan};
use super::simulation::Record;
use super::trouble::{Ailment, Trouble};
use devts_fixtures::SECOND;
use std::time::Duration;

/// An instance serves within this time of catching up, however often it has left before.
pub(super) const RETURNS_WITHIN: Duration = Duration::from_secs(15);
/// A delay of each message that makes a login many times slower.
const NOTICEABLE_DELAY: Duration = Duration::from_millis(40);

/// Describes each broken rule of a run with this culprit.
pub(super) fn violations(plan: &Plan, culprit: Option<Culprit>, record: &Record) -> Vec<String> {
    let is_flooded = |instance| culprit.is_some() && is_flooded(plan, instance);
    let absences = record.probes.absences.iter().filter(|absence| !is_flooded(absence.instance));
    let mut violations = Vec::from_iter(absences.filter_map(|absence| unfounded(plan, absence, record)));
    violations.extend(record.culprit.episodes.iter().filter_map(never_catches_up));
    violations.extend(too_few_serve(plan, record));
    violations.extend(serves_stale_data(plan, record));
    for (before, after) in record.duties_before.iter().zip(&record.duties_after) {
        let lost = lost_duties(plan, culprit, before, after);
        violations.extend(lost.iter().map(|loss| format!("{loss} in {}", before.store)));
    }
    violations.extend(wrong_blame(plan, culprit, record));
    violations
}

fn serves_stale_data(plan: &Plan, record: &Record) -> Option<String> {
    // `everywhere` does not wait for a member that has been declared failed, in either direction.
    let may_be_cut_off =
        |instance: &usize| *instance == plan.origin && plan.ailment().is_some_and(Ailment::may_cut_off);
    let ([instance, _], time) =
        record.probes.stale.iter().find(|(pair, _)| !pair.iter().any(may_be_cut_off))?;
    Some(format!("instance {instance} serves at {time:.1?}, although it is missing a confirmed event"))
}

fn lost_duties(plan: &Plan, culprit: Option<Culprit>, before: &Duties, after: &Duties) -> Vec<String> {
    let mut losses = Vec::new();
    let may_lose_duties = |instance| {
        (culprit.is_some() && is_flooded(plan, instance)) || (instance == plan.origin && is_away(culprit))
    };
    let terms = after.term - before.term;
    if terms > 0 && !may_lose_duties(before.leader) {
        losses.push(format!("instance {} loses the leadership", before.leader));
    } else if terms > 1 && plan.ailment() == Some(Ailment::Freeze) {
        losses.push(format!("the freeze costs {terms} elections"));
    }
    let demoted = before.voters.difference(&after.voters).filter(|instance| !may_lose_duties(**instance));
    // A founder takes its vote back, and from another voter if the spare that has replaced it leads.
    let has_founder_returned = after.voters.contains(&plan.origin) && !before.voters.contains(&after.leader);
    let demoted = demoted.skip(usize::from(is_away(culprit) && has_founder_returned));
    losses.extend(demoted.map(|instance| format!("instance {instance} loses its vote")));
    losses
}

/// A warning names an instance that delays all confirmations for a minute, and never a healthy one.
fn wrong_blame(plan: &Plan, culprit: Option<Culprit>, record: &Record) -> Option<String> {
    let (may_blame, must_blame) = match culprit {
        Some(Culprit::Trouble { trouble: Trouble::Ailing { ailment, lasts }, .. }) => {
            let delays_all = matches!(ailment, Ailment::SlowLink { .. } | Ailment::LittleCpu { .. })
                && ailment.delay() >= NOTICEABLE_DELAY;
            (Some(plan.origin), delays_all && lasts >= 60 * SECOND)
        }
        // A node that gets more than it can handle does confirm late.
        Some(Culprit::Flood { operation, .. } | Culprit::Import { operation, .. }) => (operation.peer, false),
        Some(Culprit::QuorumWrites { slower, .. }) => (Some(slower), false),
        // The link between these two is long.
        _ if plan.kind == Kind::PausedReaders => return None,
        _ => (None, false),
    };
    match record.blamed.iter().find(|instance| Some(**instance) != may_blame) {
        Some(instance) => Some(format!("a warning blames instance {instance} for late confirmations")),
        None => (must_blame && record.blamed.is_empty()).then(|| "no warning names the sick instance".into()),
    }
}

/// An absence needs an episode of its own instance, and ends soon after it, for good.
fn unfounded(plan: &Plan, absence: &Absence, record: &Record) -> Option<String> {
    let Absence { instance, left, returned, reason } = absence;
    let last = returned.unwrap_or(record.ended);
    let episodes = record.culprit.episodes.iter().filter(|episode| episode.instance == *instance);
    let role = if record.duties_before[0].voters.contains(instance) { "a voter" } else { "a spare" };
    let described = format!("instance {instance}, {role}, is out from {left:.1?} to {last:.1?} ({reason})");
    let Some(episode) = episodes.clone().rfind(|episode| episode.began <= *left) else {
        return Some(format!("{described}, without a cause"));
    };
    let has_returned_before = |earlier: &Absence| {
        earlier.instance == *instance && earlier.returned.is_some_and(|at| episode.ended < at && at < *left)
    };
    // An instance that thaws passes its probes until it has learned what it has missed.
    if plan.kind != Kind::Freeze && record.probes.absences.iter().any(has_returned_before) {
        return Some(format!("{described}, although it had just passed its probe again"));
    }
    // The absence continues if the next episode begins before the instance has to be back.
    let mut caught_up = episode.caught_up?;
    for next in episodes.filter(|next| next.began > episode.began) {
        if next.began <= caught_up + RETURNS_WITHIN {
            caught_up = next.caught_up?;
        }
    }
    (last > caught_up + RETURNS_WITHIN)
        .then(|| format!("{described}, although it has caught up at {caught_up:.1?}"))
}

fn never_catches_up(&Episode { instance, ended, caught_up, .. }: &Episode) -> Option<String> {
    let describe = || format!("instance {instance} has not caught up {CATCH_UP_LIMIT:?} after {ended:.1?}");
    caught_up.is_none().then(describe)
}

fn too_few_serve(plan: &Plan, record: &Record) -> Option<String> {
    record.probes.absences.iter().find_map(|Absence { left, .. }| {
        let absent = record.probes.absences.iter().filter(|absence| absence.includes(*left));
        let absent = Vec::from_iter(absent.map(|absence| absence.instance));
        (2 * absent.len() > plan.instances()).then(|| format!("instances {absent:?} are out at {left:.1?}"))
    })
}

/// Returns whether the culprit's instance is sick or down. The stalls of an ordinary day cost no duty.
fn is_away(culprit: Option<Culprit>) -> bool {
    matches!(
        culprit,
        Some(Culprit::Trouble { trouble: Trouble::Ailing { .. } | Trouble::Restart { .. }, .. })
    )
}

/// Returns whether the culprit gives an instance more work than it can do.
fn is_flooded(plan: &Plan, instance: usize) -> bool {
    let floods_store =
        matches!(plan.culprit, Culprit::Flood { operation, .. } if operation.way.uses_engine());
    (floods_store && instance == plan.origin) || plan.is_outpaced(instance)
}
