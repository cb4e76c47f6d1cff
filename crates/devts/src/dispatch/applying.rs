//! Passes a snapshot to the `restore` or `merge` hook, at once or in steps.
//!
//! Until the last step, the event set does not describe the state. Dispatch therefore handles no events,
//! takes no checkpoints and serves no snapshots in between. During a merge it does run closures, because a
//! merge never overwrites their changes.

use super::Dispatch;
use crate::api::state_hooks::DecodeFn;
use crate::api::state_versions::Readable;
use crate::data::log::TurnKind;
use crate::error::{Error, Result};
use crate::node_core::turn::{TurnMarker, guard, text};
use crate::queues::mailbox::Item;
use crate::sync::on_disk;
use bytes::Bytes;
use futures_util::future::{Either, select};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;

/// The result of a hook, or the message of its panic.
pub(super) type Outcome<T = ()> = std::result::Result<Result<T>, String>;

const NAME: &str = "restore or merge";

impl Dispatch {
    /// Converts a state to the version that the hooks accept.
    pub(super) async fn convert_state(&mut self, state: Bytes) -> Result<Readable> {
        let versions = self.hooks.versions.clone();
        let is_slow = versions.may_decode();
        let read = move || {
            let read = catch_unwind(AssertUnwindSafe(|| versions.read(state)));
            read.unwrap_or_else(|panic| Err(Error::msg(format!("it panicked: {}", text(&*panic)))))
        };
        let readable = if is_slow { on_disk(self.core.runtime.clone(), read).await } else { read() }?;
        self.warn_if_renamed(readable.renamed.as_deref());
        Ok(readable)
    }

    pub(super) async fn apply_state(&mut self, merging: bool, state: Bytes) -> Outcome {
        self.backups.has_earlier_data = true;
        self.note_applied_state(state.len());
        if let Some(decode) = self.node.decoder(merging) {
            // Boxed, so that this rare path does not enlarge the future of every item.
            return Box::pin(self.apply_in_steps(merging, decode, state)).await;
        }
        let mark = TurnMarker::new(&self.core);
        self.scheduler.timed(&self.core, NAME, || guard(mark, || self.node.apply_at_once(merging, &state)))
    }

    async fn apply_in_steps(&mut self, merging: bool, decode: DecodeFn, state: Bytes) -> Outcome {
        // The records of earlier turns must not wait for the last step.
        self.core.log.iter().for_each(|log| log.release());
        let decode = move || catch_unwind(|| decode(&state)).map_err(|panic| text(&*panic));
        let decoding = on_disk(self.core.runtime.clone(), decode);
        let mut rest = match self.run_closures_during(merging, decoding).await? {
            Ok(decoded) => decoded,
            Err(error) => return Ok(Err(error)),
        };
        let core = self.core.clone();
        let reads = (self.joined && !merging).then(|| core.between_steps.open());
        while self.ended.is_none() {
            self.scheduler.read_clock(&core);
            core.awaited.note_replay(self.scheduler.now());
            let step = || self.node.apply_step(merging, rest);
            let result = self.scheduler.timed(&core, NAME, || guard(TurnMarker::new(&core), step))?;
            if self.joined {
                self.node.after_turn(true);
                reads.iter().for_each(|reads| reads.run());
            }
            rest = match result {
                Ok(Some(rest)) => rest,
                done => return Ok(done.map(drop)),
            };
            self.scheduler.yield_now(&self.core).await;
            if self.joined && merging {
                if self.core.mailbox.has_others() {
                    self.scheduler.fetch(&self.core.mailbox).await;
                }
                self.run_queued_closures().await;
            }
        }
        Ok(Err(Error::msg("a turn panicked in the meantime")))
    }

    /// Waits for a future, and runs closures in the meantime if the node is merging.
    async fn run_closures_during<T>(&mut self, merging: bool, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        while self.joined && merging && self.ended.is_none() {
            self.run_queued_closures().await;
            let arrival = pin!(self.scheduler.fetch(&self.core.mailbox));
            if let Either::Left((output, _)) = select(future.as_mut(), arrival).await {
                return output;
            }
        }
        future.await
    }

    async fn run_queued_closures(&mut self) {
        self.scheduler.admit(&self.core, false);
        while self.ended.is_none()
            && let Some(item) = self.scheduler.next_closure()
        {
            self.core.log.iter().for_each(|log| log.hold(TurnKind::Other));
            self.run_closure(item).await;
            if let Some(log) = &self.core.log {
                log.release();
                log.wait_for_capacity().await;
            }
            self.node.after_turn(self.ended.is_none());
            if self.scheduler.has_handled_enough() {
                self.scheduler.yield_now(&self.core).await;
            }
        }
    }

    /// Runs an item that [`next_closure`](super::scheduler::TurnScheduler::next_closure) has returned.
    async fn run_closure(&mut self, item: Item) {
        match item {
            Item::Job(job) => self.job(job).await,
            Item::OwnTypes(entries) => self.learn_own_types(entries),
            item => unreachable!("{item:?} is not a closure"),
        }
    }
}
