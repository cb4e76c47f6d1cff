//! Decides whether to restore a donor's snapshot, by comparing it with this node's state and missing events.

use crate::contents::{Contents, Gap};
use crate::dispatch::Dispatch;
use devts_proto::Life;
use devts_proto::claim::Vector;

impl Dispatch {
    /// What the state contains, with all events that this node has emitted.
    pub(super) fn own_contents(&self) -> Contents {
        let mut own = self.contents.clone();
        own.listed.extend(self.life.map(|life| (life, self.core.outbox().count())));
        own
    }

    /// The events that will not arrive by themselves: those before the join that the state lacks, and those that no history holds.
    pub(super) fn missed_events(&self) -> impl Iterator<Item = Gap> {
        let before = self.transfer.join.baseline.iter();
        let before =
            before.filter_map(|(origin, last)| Gap::between(*origin, self.contents.last(*origin), *last));
        let after = self.transfer.search.as_ref().and_then(|search| search.gap);
        before.chain(after.and_then(|gap| Gap::between(gap.origin, self.contents.last(gap.origin), gap.last)))
    }

    /// Whether the state contains all events before the join.
    pub(in crate::dispatch) fn has_events_before_join(&self) -> bool {
        self.has_state() && self.missed_events().next().is_none()
    }

    /// Whether the state lacks nothing that this node knows of.
    pub(super) fn is_complete(&self) -> bool {
        self.has_events_before_join() && !self.contents.gaps.iter().any(|gap| self.contents.is_recent(&gap))
    }

    /// Whether another donor may complete the state that was restored: while a part of the gap is missing, or if the donor has emitted what is missing.
    pub(super) fn may_have_more(&self, donor: Life, gap: Option<Gap>) -> bool {
        match gap {
            Some(gap) => self.contents.missing(gap.origin, gap.last).any(|missing| missing.last >= gap.first),
            None => self.contents.gaps.iter().any(|missing| missing.origin == donor),
        }
    }

    /// Whether to restore this state: it has events that will not arrive by themselves, and lacks none of this node's. In place of another member's
    /// state it is enough that it has fewer gaps, unless it is an older one that comes late.
    pub(super) fn is_better(&self, given: &Contents) -> bool {
        if let Some(own) = self.transfer.search.as_ref().and_then(|search| search.replaced.as_ref()) {
            let has_fewer = given.gaps.count() < self.contents.gaps.count();
            return has_fewer && given.reaches(&self.contents) && !given.lacks(own);
        }
        let (own, view, mut new) = (self.own_contents(), self.core.views.view(), given.clone());
        let missed: Vector = self.missed_events().map(|gap| (gap.origin, gap.last)).collect();
        for (origin, last) in &mut new.listed {
            // A joiner gets no events of processes that the members have forgotten. All others follow.
            let is_live = || view.member(origin.node).is_some_and(|member| member.life() == *origin);
            if self.joined || is_live() {
                *last = missed.get(origin).copied().unwrap_or(own.last(*origin)).min(*last);
            }
        }
        own.lacks(&new) && !given.lacks(&own)
    }
}
