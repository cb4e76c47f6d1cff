//! Responds to the [`AppliedQuery`] of an emitter that waits with `everywhere`.
//!
//! The response is derived from the event set, so it makes no difference whether an event arrived by itself
//! or in a snapshot.

use super::Dispatch;
use crate::api::reply::Replier;
use crate::message::applied::{AppliedQuery, AppliedReport, Unapplied, UnappliedCause};
use crate::message::event;
use crate::node_core::outcomes::MAX_RANGES;
use crate::queues::mailbox::Item;
use devts_proto::Life;
use devts_proto::engine::Outcome;
use devts_proto::sorted::SortedMap;
use std::collections::VecDeque;
use std::time::Duration;

/// The longest time that a query is held. A held query would otherwise delay the shutdown of this node, and
/// stay here after its requester has failed.
const MAX_HOLD: Duration = Duration::from_millis(500);

/// The queries whose events have not arrived yet.
#[derive(Debug, Default)]
pub(super) struct HeldQueries {
    /// Sorted by their last event, and never empty. None stays for longer than [`MAX_HOLD`].
    by_origin: SortedMap<Life, VecDeque<(AppliedQuery, Replier)>>,
    /// The time at which all of them get a response.
    flush_at: Duration,
}

impl Dispatch {
    /// Responds to the current call, which is an [`AppliedQuery`], or holds it until its events have arrived.
    pub(super) fn receive_applied_query(&mut self, origin: Option<Life>, replier: Replier) {
        let turn = self.node.turn();
        let requester = turn.from;
        let Some(Ok(query)) = turn.reader.body().map(event::decode::<AppliedQuery, AppliedQuery>) else {
            replier.refuse(Outcome::Remote, "cannot decode the query");
            return;
        };
        // A query of this node itself is queued behind its events, so it never has to be held.
        if origin.is_none() || self.event_set.last(requester) >= query.last {
            let report = self.applied_report(requester, query);
            replier.confirm(&Some(report));
        } else {
            self.hold_query(requester, query, replier);
        }
    }

    fn hold_query(&mut self, origin: Life, query: AppliedQuery, replier: Replier) {
        if self.held_queries.flush_at <= self.scheduler.now() && self.held_queries.by_origin.is_empty() {
            self.held_queries.flush_at = self.scheduler.now() + MAX_HOLD;
            self.push_after(MAX_HOLD, Item::CheckStateRequests); // only wakes dispatch
        }
        let queries = self.held_queries.by_origin.entry(origin).or_default();
        let position = queries.partition_point(|(held, _)| held.last <= query.last);
        queries.insert(position, (query, replier));
    }

    /// Responds to the held queries whose events have arrived. Runs after each item.
    #[inline]
    pub(super) fn answer_applied_queries(&mut self) {
        if !self.held_queries.by_origin.is_empty() {
            self.answer_held_queries();
        }
    }

    #[inline(never)]
    fn answer_held_queries(&mut self) {
        let must_flush = self.scheduler.now() >= self.held_queries.flush_at;
        let mut by_origin = std::mem::take(&mut self.held_queries.by_origin);
        by_origin.retain(|origin, queries| {
            let position = self.event_set.last(*origin);
            while let Some((query, replier)) =
                queries.pop_front_if(|(oldest, _)| must_flush || oldest.last <= position)
            {
                let report = (query.last <= position).then(|| self.applied_report(*origin, query));
                replier.confirm(&report);
            }
            !queries.is_empty()
        });
        self.held_queries.by_origin = by_origin;
    }

    /// Lists the exceptions among events that dispatch has moved past.
    fn applied_report(&mut self, origin: Life, query: AppliedQuery) -> AppliedReport {
        let AppliedQuery { first, last, types: mut unhandled } = query;
        let peer = Some(origin).filter(|origin| self.life != Some(*origin));
        // A type can be unknown only if its events arrived in a snapshot, which needs no handler.
        unhandled.retain(|ty| self.targets.get(peer, *ty).is_some_and(|target| target.handler.is_none()));
        let gaps = self.event_set.gaps.starting_up_to(origin, last).filter(|gap| gap.last >= first);
        let mut unapplied: Vec<Unapplied> = gaps
            .map(|gap| Unapplied { first: gap.first, last: gap.last, cause: UnappliedCause::Gap })
            .collect();
        if unapplied.len() > MAX_RANGES {
            unapplied = vec![Unapplied { first, last, cause: UnappliedCause::Unknown }];
        }
        unapplied.extend(self.core.outcomes.unapplied(origin, first, last));
        AppliedReport { unhandled, unapplied }
    }
}
