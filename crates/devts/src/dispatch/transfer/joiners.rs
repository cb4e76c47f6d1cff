//! Orders the nodes of a kind that join at the same time, when none of them has a state yet.
//!
//! A joiner without a state waits for its donors, which may be waiting themselves. Each sponsor lists the
//! donors that it happens to know, so these lists alone can form a cycle of any length. Two rules make every
//! lasting wait between such joiners point from a higher [`Life`] to a lower one, which excludes cycles:
//!
//! 1. A waiting joiner requests a snapshot from every lower joiner in its view, whether or not its sponsor
//!    listed that joiner.
//! 2. A joiner that receives a request from a higher joiner stops waiting for that joiner.
//!
//! The lowest joiner thus runs out of donors and starts with its initial state, which the others restore. A
//! higher joiner that is about to have a state sends no such request, so it is still waited for: it is
//! fetching a snapshot from a ready member, exchanging stored events, or running its `joined` hook.
//!
//! A joiner with a recovered state needs no order. It is ready as soon as no other donor is, and its search
//! always ends. A member that has stepped aside is not ready either, but sends no request to a joiner, and so
//! is waited for.

use super::search::{Purpose, Search};
use crate::dispatch::Dispatch;
use crate::members::member::Member;
use crate::members::views::View;
use devts_proto::Life;

impl Dispatch {
    /// Returns the members that a node without a state waits for, in addition to those that its sponsor
    /// listed: members that have obtained a state since, and lower joiners.
    pub(super) fn further_donors(&self, view: &View) -> impl Iterator<Item = Life> {
        let is_awaited = |member: &&Member| member.ready || Some(member.life()) < self.life;
        let awaited = view.iter().filter(is_awaited).map(Member::life);
        awaited.filter(move |life| self.transfer.candidates.may_be_donor(view, *life))
    }

    /// Stops waiting for a member that has requested a snapshot, if it is a higher joiner.
    pub(super) async fn stop_waiting_for(&mut self, joiner: Life) {
        let joins = |search: &&mut Search| search.purpose == Purpose::Join;
        let is_ready = self.core.views.view().member(joiner.node).is_some_and(|member| member.ready);
        if let Some(search) = self.transfer.search.as_mut().filter(joins)
            && !is_ready // a ready requester has a state, so it remains a valid donor
            && self.life < Some(joiner)
            && search.donors.contains(&joiner)
        {
            search.donors.retain(|donor| *donor != joiner);
            self.advance().await;
        }
    }
}
