//! Anti-entropy for membership: compares view digests between neighbours, and exchanges the membership
//! records (*claims*) and failure detector reports that either side is missing.

use super::Detector;
use crate::claim::{Claim, Report, Sight};
use crate::config::MAX_FRAME;
use crate::engine::Stage;
use crate::engine::env::link::Link;
use crate::engine::env::peer::SeenElsewhere;
use crate::engine::env::{Env, gossip};
use crate::id::{LinkId, NodeId};
use crate::member::{State, Thresholds};
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;

/// No corrections are sent while this many bytes are queued for the peer. The limit is large enough to hold
/// the whole view of a large cluster.
const MAX_QUEUED_CORRECTIONS: usize = 16 * MAX_FRAME;
/// Number of new neighbours with which the view is compared per grace period.
const CHECKS_PER_GRACE: u32 = 16;

/// Hashes the process, incarnation number and revision of every member of the view.
fn view_hash(env: &Env) -> u64 {
    let mix = |hash: u64, number: u64| (hash ^ number).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(29);
    env.members.view().fold(0xcbf2_9ce4_8422_2325, |hash, claim| {
        let numbers = u64::from(claim.incarnation) << 32 | u64::from(claim.revision);
        [claim.life.node.get(), claim.life.boot, numbers].into_iter().fold(hash, mix)
    })
}

/// Schedules a view comparison with a new neighbour.
///
/// Comparisons are staggered. When many links come up at once, the first exchange usually makes the remaining
/// digests match.
pub(crate) fn schedule_view_check(env: &mut Env, id: LinkId) {
    env.links.get_mut(&id).expect("the caller has just activated the link").needs_view_check = true;
    if env.gossip.view_check_at == Instant::NEVER {
        // Add a random delay of up to a quarter of a grace period, so that the two ends of the link rarely
        // start a comparison at the same time.
        env.gossip.view_check_at = env.now + env.config.grace * env.rng.below(256) as u32 / 1024;
    }
}

/// Compares views with the next new neighbour.
pub(crate) fn check_next_view(env: &mut Env) {
    let waits = |link: &&Link| link.needs_view_check && link.is_active();
    let waiting: Vec<LinkId> = env.links.values().filter(waits).map(|link| link.id).take(2).collect();
    let more = waiting.len() > 1;
    env.gossip.view_check_at =
        if more { env.now + env.config.grace / CHECKS_PER_GRACE } else { Instant::NEVER };
    if let Some(next) = waiting.first() {
        send_digest(env, *next, false);
    }
}

/// Sends the digest of this node's view. `sent_claims` tells the peer that our claims precede it.
pub(crate) fn send_digest(env: &mut Env, id: LinkId, sent_claims: bool) {
    // Flush first, or the digests would differ merely because of gossip that is still queued.
    gossip::flush(env);
    let view = view_hash(env);
    env.send_frame(id, &Frame::Digest { view, told: sent_claims });
    if let Some(link) = env.links.get_mut(&id) {
        link.needs_view_check = false;
    }
}

/// Handles the peer's view digest. If the views differ, both sides send all their claims and reports.
///
/// If the link is congested, the comparison is repeated once the queue has drained.
pub(crate) fn on_digest(env: &mut Env, detector: &mut Detector, id: LinkId, view: u64, sent_claims: bool) {
    let differs = env.stage == Stage::Member && view != view_hash(env);
    let waits = is_congested(env, id, MAX_FRAME);
    if let Some(link) = env.links.get_mut(&id) {
        link.needs_view_check = false;
        link.view_check_deferred |= differs && waits;
    }
    env.counters.digests_differed += u64::from(differs);
    if !differs || waits {
        return;
    }
    send_view(env, id);
    send_current_reports(env, detector, id, resend_from(env));
    // Our digest triggers the peer's half of the exchange. The flag keeps it from replying with another
    // digest.
    if !sent_claims {
        send_digest(env, id, true);
    }
}

/// Returns whether at least `bytes` are queued for the peer. This check keeps a peer that sends queries
/// without reading the responses from exhausting this node's memory.
pub(crate) fn is_congested(env: &Env, id: LinkId, bytes: usize) -> bool {
    env.links.get(&id).is_none_or(|link| link.control.len() >= bytes)
}

/// Sends the claims of all members of the view, except the peer's own.
pub(crate) fn send_view(env: &mut Env, id: LinkId) {
    let Some(peer) = env.links.get(&id).and_then(|link| link.peer()) else { return };
    let claims: Vec<Claim> = env.members.view().filter(|claim| claim.life != peer).cloned().collect();
    env.send_frame(id, &Frame::Members(claims));
}

/// Returns the time from which reports are resent on a new link, because the peer may have missed them while
/// its previous link was failing.
///
/// The time is two grace periods ago, which is twice the delay after which outdated reports are corrected.
pub(crate) fn resend_from(env: &Env) -> Instant {
    env.now - env.config.grace * 2
}

/// Sends all current accusations, and the reports received since `since`.
///
/// In a large cluster, reports about a removed member are sent only once it turns out that the peer still has
/// that member in its view.
pub(crate) fn send_current_reports(env: &mut Env, detector: &mut Detector, id: LinkId, since: Instant) {
    let mesh = env.is_mesh();
    let me = env.own_life().node;
    let concerns = |node: NodeId| mesh || node == me || env.members.alive(node).is_some();
    send_unrefuted(env, id, detector.evidence.standing(since, concerns));
}

/// Sends only the reports received since `since`, and leaves the rest to anti-entropy.
///
/// When partitions of a large cluster merge, thousands of links come up. Sending all current accusations on
/// each of them would repeat almost every report ever made.
pub(crate) fn send_recent_reports(env: &mut Env, detector: &mut Detector, id: LinkId, since: Instant) {
    let mut reports = detector.evidence.reports_since(since);
    let me = env.own_life().node;
    reports.retain(|report| report.subject.node == me || env.members.is_alive(report.subject));
    send_unrefuted(env, id, reports);
}

/// Sends the reports and view comparisons that were suppressed while the link was congested.
pub(crate) fn resume_suppressed(env: &mut Env, detector: &mut Detector, id: LinkId) {
    let Some(link) = env.links.get_mut(&id) else { return };
    let since = link.end_suppression();
    if core::mem::take(&mut link.view_check_deferred) {
        schedule_view_check(env, id);
    }
    if let Some(since) = since {
        send_suppressed(env, detector, id, since);
    }
}

/// Sends the reports that were held back while the link was congested. After a long congestion, the peer
/// instead gets only the recent reports and a view comparison, like a new neighbour.
fn send_suppressed(env: &mut Env, detector: &mut Detector, id: LinkId, since: Instant) {
    let recent_since = resend_from(env);
    // After a short congestion the peer is still in all views. The digests would match even though it missed
    // reports, so they must be resent explicitly.
    if env.is_mesh() || since >= recent_since - env.config.silent_after {
        return send_reports(env, id, detector.evidence.reports_since(since));
    }
    send_recent_reports(env, detector, id, recent_since);
    schedule_view_check(env, id);
}

/// Sends the reports, except those that the accused member has already refuted.
fn send_unrefuted(env: &mut Env, id: LinkId, mut reports: Vec<Report>) {
    let known = |node| env.members.get(node).map(|known| (known.claim.life, known.claim.incarnation));
    reports.retain(|report| known(report.subject.node) <= Some((report.subject, report.incarnation)));
    send_reports(env, id, reports);
}

/// Sends a `Reports` frame unless `reports` is empty.
fn send_reports(env: &mut Env, id: LinkId, reports: Vec<Report>) {
    if !reports.is_empty() {
        env.send_frame(id, &Frame::Reports(reports));
    }
}

/// Corrects a peer that has sent membership claims of members that are no longer in this node's view.
///
/// For a failed member the peer gets the removal report and gossips it, so that the member either refutes or
/// is removed everywhere. For a member that left or restarted, the peer gets the newer claim.
pub(crate) fn correct_claims(env: &mut Env, detector: &mut Detector, id: LinkId, claims: &[Claim]) {
    if is_congested(env, id, MAX_QUEUED_CORRECTIONS) {
        // Safe to skip: the next digest will differ as well.
        return;
    }
    // If the member failed at a higher incarnation number than the peer knows, send the newer claim first.
    // Our reports refer to that incarnation number, so the peer could not apply them otherwise.
    let missed =
        |claim| env.members.unrefuted_failure(claim).filter(|known| known.incarnation > claim.incarnation);
    let corrections =
        claims.iter().flat_map(|claim| env.members.corrections(claim).chain(missed(claim).cloned()));
    let corrections: Vec<Claim> = corrections.collect();
    if !corrections.is_empty() {
        env.send_frame(id, &Frame::Members(corrections));
    }
    let mut out = Vec::new();
    for claim in claims {
        let Some(known) = env.members.unrefuted_failure(claim) else { continue };
        if let Some(peer) = env.peers.get_mut(&claim.life.node) {
            peer.record_seen_elsewhere(env.now, env.config.grace);
        }
        if !detector.is_worth_reporting(env, known.life.node)
            || detector.was_recently_reported(env, known.life.node)
        {
            // The member is damped, so a refutation would not readmit it.
            continue;
        }
        let node = claim.life.node;
        let removal = detector.evidence.removal_report(known);
        if env.is_mesh() {
            out.extend(accusations(env, detector, node));
        }
        match removal {
            _ if env.is_responsible_for(node) => out.push(report_removal(env, detector, node)),
            // A single removal report is enough to make the member refute.
            Some(report) => out.push(report),
            None => {}
        }
        repeat_removal(env, detector, node);
    }
    send_reports(env, id, out);
}

/// Gossips the removal of a member that is still in another node's view. Applies only in a large cluster.
///
/// Every report reaches all nodes, and after a partition most members refute quickly. The removal therefore
/// escalates in steps:
///
/// 1. The member's observers get a quarter of a grace period to report it.
/// 2. If none does, this node reports it.
/// 3. If the member has not refuted after a grace period, it is probably dead, and the original accusations
///    are gossiped.
pub(crate) fn repeat_removal(env: &mut Env, detector: &mut Detector, node: NodeId) {
    let now = env.now;
    let grace = env.config.grace;
    let down = env.members.get(node).filter(|known| matches!(known.state, State::Down(_)));
    let seen = env.peers.get(&node).and_then(|peer| peer.seen_elsewhere);
    let seen = seen.filter(|seen| !env.is_mesh() && now < seen.last + grace * 2);
    let (Some(known), Some(seen)) = (down, seen) else { return };
    let unreported = detector.evidence.removal_report(&known.claim).is_none();
    if !detector.is_worth_reporting(env, node) || (unreported && detector.was_recently_reported(env, node)) {
        return;
    }
    let due = seen.since + if unreported { grace / 4 } else { grace };
    if now < due {
        return detector.schedule_evaluation(node, due);
    }
    if unreported {
        let report = report_removal(env, detector, node);
        gossip::add_reports(env, None, &[report]);
        return detector.schedule_evaluation(node, now + grace * 3 / 4);
    }
    let reports = accusations(env, detector, node);
    gossip::add_reports(env, None, &reports);
    // Rate-limit the accusations to once per grace period.
    let restarted = SeenElsewhere { since: now, ..seen };
    env.peers.get_mut(&node).expect("the entry was looked up above").seen_elsewhere = Some(restarted);
}

/// Returns just enough accusations to make other nodes suspect a removed member. If the member is dead, its
/// remaining observers then add their own reports.
fn accusations(env: &Env, detector: &Detector, node: NodeId) -> Vec<Report> {
    let claim = &env.members.get(node).expect("the caller has checked that the entry exists").claim;
    let observers = env.members.observers(node, |_| false);
    detector.evidence.accusations(claim, &observers, Thresholds::of(observers.len()).low)
}

/// Returns this node's `Out` report about a removed member, creating it if necessary.
fn report_removal(env: &mut Env, detector: &mut Detector, node: NodeId) -> Report {
    let me = env.own_life();
    let known = env.members.get(node).expect("the caller has checked that the entry exists").claim.clone();
    if detector.evidence.observation(me.node, &known).is_some_and(|(sight, _)| sight == Sight::Out) {
        return detector.evidence.last_report(me.node, node).expect("the entry was looked up above");
    }
    env.counters.reports_told += 1;
    detector.evidence.report(env.now, me, &known, Sight::Out)
}

/// Responds to each outdated report with the latest report of the same observer, which usually withdraws the
/// accusation.
pub(crate) fn correct_reports(env: &mut Env, detector: &mut Detector, id: LinkId, outdated: &[Report]) {
    let newer = outdated.iter().filter_map(|report| detector.evidence.newer_report(env.now, report));
    let (newer, at): (Vec<Report>, Vec<Instant>) = newer.unzip();
    let (Some(first), Some(link)) = (at.into_iter().min(), env.links.get_mut(&id)) else { return };
    // Try to send these corrections even while congestion suppresses other reports. They are few, and they
    // are too old to be included when the suppressed reports are resent.
    if link.control.len() < MAX_FRAME || link.admit_reports(first) {
        env.send_frame(id, &Frame::Reports(newer));
    }
}
