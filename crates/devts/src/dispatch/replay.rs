//! Rebuilds the state at startup by restoring the last stored state and replaying the journal.

use super::Dispatch;
use super::scheduler::YIELD_EVERY;
use super::unreadable::Unreadable;
use crate::data::Recovered;
use crate::data::record::{Run, StoredState, TypeTables};
use crate::error::Error;
use crate::event_set::{Gap, Gaps};
use crate::node_core::Cause;
use crate::node_core::join_error::JoinError;
use crate::sync::lock;
use crate::unread::Unread;

impl Dispatch {
    /// Replays the recovered data, and fails the join on an error. Returns whether dispatch can continue.
    pub(super) async fn replay_journal(&mut self, stored: Recovered) -> bool {
        if let Err(error) = self.replay(stored).await {
            self.core.joined(Err(JoinError::Restore(error)));
            self.ended.get_or_insert(Cause::Requested);
        }
        self.ended.is_none()
    }

    async fn replay(&mut self, stored: Recovered) -> Result<(), Error> {
        self.learn_stored(stored.types);
        let has_stored_state = stored.state.is_some();
        if let Some(state) = stored.state {
            let range = |run: &Run| Gap { origin: run.origin, first: run.first, last: run.last() };
            let replayed = stored.turns.iter().map(range).collect();
            let events = self.without_ignored(stored.event_set.clone()).ranges().without(&replayed);
            self.restore_state(state, events).await?;
        }
        for (number, run) in stored.turns.into_iter().enumerate() {
            if number % YIELD_EVERY == YIELD_EVERY - 1 {
                self.yield_during_replay().await;
            }
            self.replay_run(run).await?;
        }
        self.event_set.replayed(stored.event_set, has_stored_state);
        if !self.unread.is_empty() {
            // The next replay would no longer know which events the process before this one has handled.
            self.core.log.iter().for_each(|log| log.request_checkpoint());
        }
        Ok(())
    }

    /// Replays one batch of events, yielding periodically.
    async fn replay_run(&mut self, Run { origin, mut first, events, time, .. }: Run) -> Result<(), Error> {
        *lock(&self.core.replayed_time) = time;
        let mut at = 0;
        loop {
            self.core.outcomes.begin_batch(first);
            let (end, handled) = self.run_turns(Some(origin), events.clone(), at).await;
            at = end;
            first += u64::from(handled);
            if let Some(error) = self.unreadable.error(&self.targets.handlers) {
                return Err(error);
            }
            if self.ended.is_some() {
                let name = self.unreadable.panicked.take();
                let what = name.map_or("the hook `rejected`".into(), |name| {
                    format!("the handler of the stored event `{name}`")
                });
                return Err(Error::msg(format!("{what} panicked: fix it and restart the node")));
            }
            if at == events.len() {
                return Ok(());
            }
            self.yield_during_replay().await;
        }
    }

    /// Yields to other tasks, and reports progress so that the join does not time out.
    pub(super) async fn yield_during_replay(&mut self) {
        self.core.awaited.note_replay(self.core.runtime.now());
        self.scheduler.yield_now(&self.core).await;
    }

    async fn restore_state(&mut self, mut stored: StoredState, events: Gaps) -> Result<(), Error> {
        if let Some(why) = self.hooks.versions.mismatch(&stored.schema) {
            return Err(Error::msg(format!("the stored state {why}")));
        }
        self.warn_if_renamed(self.hooks.versions.renamed(&stored.schema).as_deref());
        let unread = Unread::take_from(&mut stored.bytes)?;
        let incoming = self.read_incoming(stored.bytes, events, unread).await?;
        let result = self.apply_incoming(false, incoming).await;
        result.unwrap_or_else(|text| Err(Error::msg(format!("it panicked: {text}"))))?;
        self.read_kept().await;
        match &self.ended {
            Some(Cause::Panicked(text)) => {
                Err(Error::msg(format!("it panicked on data that the previous release left unread: {text}")))
            }
            _ => Ok(()),
        }
    }

    /// Registers the types of the stored events.
    fn learn_stored(&mut self, types: TypeTables) {
        self.unreadable = Unreadable::from_stored_types(&types, self.core.node, &self.targets.handlers);
        for (origin, types) in types {
            self.targets.learn((origin, 0), types);
            if self.is_replica(origin) {
                self.targets.note_replica(origin);
            }
        }
    }
}
