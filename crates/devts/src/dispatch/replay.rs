//! Rebuilds the state at startup by restoring the last stored state and replaying the journal.

use super::unreadable::Unreadable;
use super::{Dispatch, PAUSE_EVERY};
use crate::data::Recovered;
use crate::data::record::{Run, StoredState, TypeTables};
use crate::node_core::Cause;
use crate::node_core::turn::{Mark, guard, timed};
use crate::shape::{self, KEEP_TYPE};
use crate::{Error, JoinError};

impl Dispatch {
    /// Replays the recovered data, and fails the join on an error. Returns whether dispatch can continue.
    pub(super) async fn begin_with(&mut self, stored: Recovered) -> bool {
        if let Err(error) = self.repeat(stored).await {
            self.core.joined(Err(JoinError::Restore(error)));
            self.ended.get_or_insert(Cause::Requested);
        }
        self.ended.is_none()
    }

    async fn repeat(&mut self, stored: Recovered) -> Result<(), Error> {
        self.learn_stored(stored.types);
        if let Some(state) = &stored.state {
            self.restore_state(state)?;
        }
        for (number, run) in stored.turns.into_iter().enumerate() {
            if number % PAUSE_EVERY == PAUSE_EVERY - 1 {
                self.pause_replay().await;
            }
            self.repeat_run(run).await?;
        }
        self.contents = stored.contents;
        Ok(())
    }

    /// Replays one batch of events, yielding periodically.
    async fn repeat_run(&mut self, Run { origin, events, .. }: Run) -> Result<(), Error> {
        let mut at = 0;
        loop {
            (at, _) = self.run_turns(Some(origin), events.clone(), at).await;
            if let Some(error) = self.unreadable.error(&self.targets.handlers) {
                return Err(error);
            }
            if self.ended.is_some() {
                let name = self.unreadable.panicked.take();
                let what = name.map_or("the hook `rejected`".into(), |name| {
                    format!("the handler of the stored event `{name}`")
                });
                return Err(Error::msg(format!("{what} panicked: correct it, and start again")));
            }
            if at == events.len() {
                return Ok(());
            }
            self.pause_replay().await;
        }
    }

    /// Yields to other tasks, and reports progress so that the join does not time out.
    async fn pause_replay(&mut self) {
        self.core.awaited.moves(self.core.runtime.now());
        self.pause().await;
    }

    fn restore_state(&mut self, stored: &StoredState) -> Result<(), Error> {
        let shape = &stored.shape;
        let taken = self.hooks.taken.as_deref().unwrap_or_default();
        if let Some(what) = shape::state_misread(shape, taken) {
            return Err(Error::msg(format!(
                "the stored state is `{shape}`, and this program restores `{taken}` ({what}): start the earlier program, or {KEEP_TYPE}"
            )));
        }
        self.note_renamed(shape);
        let mark = Mark::new(&self.core);
        let result =
            timed(&self.core, &mut self.now, "restore", || guard(mark, || self.node.restore(&stored.bytes)));
        result.unwrap_or_else(|text| Err(Error::msg(format!("it panicked: {text}"))))
    }

    /// Registers the types of the stored events.
    fn learn_stored(&mut self, types: TypeTables) {
        self.unreadable = Unreadable::among(&types, self.core.node, &self.targets.handlers);
        for (origin, types) in types {
            self.targets.learn((origin, 0), types);
        }
    }
}
