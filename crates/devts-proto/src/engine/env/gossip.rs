//! Gossips new membership records (*claims*) and failure detector reports to all neighbours, in batches.
//!
//! A claim that changes only a member's info is forwarded only to the [successors](super::neighbours).

use super::Env;
use super::link::Link;
use crate::claim::{Claim, Report};
use crate::id::LinkId;
use crate::time::Instant;
use crate::wire::Frame;
use alloc::vec::Vec;
use core::time::Duration;

/// Minimum interval between batches. After a partition, each node receives hundreds of reports from each
/// neighbour in a burst, and one frame per report would be mostly overhead.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
/// Number of claims and reports at which a batch is sent without delay.
const MAX_BATCH: usize = 512;

/// Claims and reports waiting to be gossiped.
#[derive(Debug)]
pub(crate) struct Batch {
    claims: Vec<Claim>,
    /// Claims of other members that change only their info.
    info_updates: Vec<Claim>,
    reports: Vec<Report>,
    /// The link on which the whole batch arrived, which is skipped when sending. `None` if the batch has
    /// several sources or originates here.
    via: Option<LinkId>,
    /// When the first item was added.
    since: Option<Instant>,
    /// When the last batch was sent.
    flushed_at: Option<Instant>,
}

impl Batch {
    pub(crate) fn new() -> Batch {
        Batch {
            claims: Vec::new(),
            info_updates: Vec::new(),
            reports: Vec::new(),
            via: None,
            since: None,
            flushed_at: None,
        }
    }

    fn begin(&mut self, now: Instant, via: Option<LinkId>) {
        self.via = if self.since.is_none() { via } else { self.via.filter(|before| Some(*before) == via) };
        self.since.get_or_insert(now);
    }

    /// Returns the time at which the batch is due to be sent.
    pub(crate) fn next_flush(&self) -> Instant {
        let Some(since) = self.since else { return Instant::NEVER };
        let waits = self.claims.len() + self.info_updates.len() + self.reports.len() < MAX_BATCH;
        self.flushed_at.filter(|_| waits).map_or(since, |at| since.max(at + MIN_INTERVAL))
    }
}

/// Pending gossip and the anti-entropy timer.
#[derive(Debug)]
pub(crate) struct Gossip {
    pub(crate) batch: Batch,
    /// When to compare views with the next new neighbour.
    pub(crate) view_check_at: Instant,
}

impl Gossip {
    pub(crate) fn new() -> Gossip {
        Gossip { batch: Batch::new(), view_check_at: Instant::NEVER }
    }
}

/// Queues a claim for all neighbours except `via`, on which it arrived.
pub(crate) fn add_claim(env: &mut Env, via: Option<LinkId>, claim: &Claim) {
    env.gossip.batch.begin(env.now, via);
    env.gossip.batch.claims.push(claim.clone());
}

/// Queues a claim that changes only a member's info for the successors, except the one that has sent it.
pub(crate) fn add_info_update(env: &mut Env, via: Option<LinkId>, claim: &Claim) {
    env.gossip.batch.begin(env.now, via);
    env.gossip.batch.info_updates.push(claim.clone());
}

/// Queues reports for all neighbours except `via`, on which they arrived.
pub(crate) fn add_reports(env: &mut Env, via: Option<LinkId>, reports: &[Report]) {
    if !reports.is_empty() {
        env.gossip.batch.begin(env.now, via);
        env.gossip.batch.reports.extend_from_slice(reports);
    }
}

/// Sends the batch. Claims go first, since reports about unknown nodes are ignored.
pub(crate) fn flush(env: &mut Env) {
    let Some(since) = env.gossip.batch.since.take() else { return };
    env.gossip.batch.flushed_at = Some(env.now);
    let via = env.gossip.batch.via;
    let claims = core::mem::take(&mut env.gossip.batch.claims);
    if !claims.is_empty() {
        env.broadcast(via, &Frame::Members(claims));
    }
    let updates = core::mem::take(&mut env.gossip.batch.info_updates);
    if !updates.is_empty() {
        let links = env.news_links();
        env.send_where(|link| Some(link.id) != via && links.contains(&link.id), &Frame::Members(updates));
    }
    let mut reports = core::mem::take(&mut env.gossip.batch.reports);
    if !reports.is_empty() {
        // Sorting by subject improves cache locality at the receiver, which has to look up every report.
        reports.sort_unstable_by_key(|report| (report.subject.node, report.observer.node, report.number));
        let is_for = |link: &mut Link| Some(link.id) != via && link.admit_reports(since);
        env.send_where(is_for, &Frame::Reports(reports));
    }
}

/// Gossips this node's own membership claim after a change.
pub(crate) fn announce_self(env: &mut Env) {
    let me = env.members.me().clone();
    add_claim(env, None, &me);
}
