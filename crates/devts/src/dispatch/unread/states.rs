//! Restores and merges states that are incomplete, or that this binary can read only in part.

use crate::api::state_type::Fields;
use crate::api::state_versions::Readable;
use crate::dispatch::Dispatch;
use crate::dispatch::applying::Outcome;
use crate::error::{Error, Result};
use crate::event_set::Gaps;
use crate::unread::Unread;
use bytes::Bytes;
use log::Level;

/// A stored or received state, converted to this binary's version.
pub(in crate::dispatch) struct Incoming {
    pub(in crate::dispatch) state: Readable,
    /// Whether the state is from a backup that replaces all data, including our kept states.
    pub(in crate::dispatch) discards_ours: bool,
    /// The events that the state contains.
    events: Gaps,
    /// What its author has left unread, and what this binary adds to that.
    unread: Unread,
}

impl Dispatch {
    /// Converts a state from which its author's `unread` has been taken.
    pub(in crate::dispatch) async fn read_incoming(
        &mut self,
        original: Bytes,
        events: Gaps,
        mut unread: Unread,
    ) -> Result<Incoming> {
        let state = self.convert_state(original.clone()).await?;
        if state.fields == Fields::More {
            // Only a merge can add the original to a state that has moved on.
            unread.read_in_part(&events, self.hooks.merge.then_some(original));
        }
        Ok(Incoming { state, discards_ours: false, events, unread })
    }

    /// Restores or merges a state. The caller updates the event set afterwards.
    pub(in crate::dispatch) async fn apply_incoming(&mut self, merging: bool, incoming: Incoming) -> Outcome {
        let Incoming { state: Readable { bytes, fields, .. }, discards_ours, events, unread } = incoming;
        let [ours, theirs] = [&self.unread, &unread].map(|side| side.partial().count());
        let result = match fields {
            // Even a restore merges, because the defaults of an earlier release must not replace real values.
            Fields::Fewer if self.hooks.merge && self.has_state() && !discards_ours => {
                self.merge_unequal(bytes, false).await?
            }
            Fields::Same if merging && ours != theirs => self.merge_unequal(bytes, theirs < ours).await?,
            _ => self.apply_state(merging, bytes).await?,
        };
        if result.is_err() || (self.unread.is_empty() && unread.is_empty()) {
            return Ok(result);
        }
        match merging {
            true => self.unread.merged(&self.local_events().ranges(), unread, &events),
            false if discards_ours => self.unread = unread,
            false => self.unread.restored(unread),
        }
        if !self.unread.prune_states() {
            let text = "dropping a copy of a later release's state: too many different ones exist";
            self.core.log_problem(Level::Error, "devts::node", "too many states", text);
        }
        if fields == Fields::More {
            self.note_unread("the fields that another release has added to the state", self.hooks.merge);
        }
        self.unread_changed();
        Ok(result)
    }

    /// Merges a state that is more or less complete than ours, so that the more complete one wins all ties.
    ///
    /// An entry that has lost a field still has its key and its timestamp. A `merge` hook then picks either
    /// the entry that it has or the one that it gets, so the better state has to come both first and last.
    async fn merge_unequal(&mut self, theirs: Bytes, is_theirs_better: bool) -> Outcome {
        if self.hooks.applies_in_steps {
            return self.apply_state(true, theirs).await; // readers and closures would see the steps below
        }
        let ours = match self.encode_current_version() {
            Ok(ours) => ours,
            Err(why) => return Ok(Err(Error::msg(why))),
        };
        let (better, worse) = if is_theirs_better { (&theirs, &ours) } else { (&ours, &theirs) };
        for (merging, state) in [(false, better), (true, worse), (true, better)] {
            let outcome = self.apply_state(merging, state.clone()).await;
            if !matches!(outcome, Ok(Ok(()))) {
                _ = self.apply_state(false, ours.clone()).await?;
                return outcome;
            }
        }
        Ok(Ok(()))
    }

    pub(super) async fn merge_kept_states(&mut self) {
        while self.hooks.merge
            && self.ended.is_none()
            && let Some((index, original)) = self.unread.next_untried_state()
        {
            let Ok(Readable { bytes, fields: Fields::Same | Fields::Fewer, .. }) =
                self.convert_state(original).await
            else {
                continue;
            };
            let outcome = self.merge_unequal(bytes, true).await;
            match self.finish_turn(outcome) {
                Some(Ok(())) => self.unread.state_merged(index),
                failure => self.refuse(self.core.node, failure),
            }
        }
    }
}
