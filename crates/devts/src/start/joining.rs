//! Waits until a started node has joined, and explains a timeout.

use super::confirmed_events;
use crate::node_core::join_error::JoinError;
use crate::node_core::seed_fault::SeedFault;
use crate::node_core::{Cause, Core};
use crate::sync::oneshot::Receiver;
use crate::sync::{lock, within};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub(super) type Outcome = Result<(), JoinError>;

/// How long `must_join` waits for a member to verify the advertised address by connecting back to it.
const DIAL_BACK_TIMEOUT: Duration = Duration::from_secs(10);

/// A join in progress. Dropping it before completion stops the node.
pub(super) struct Joining {
    core: Option<Arc<Core>>,
    /// The join deadline, on the runtime's monotonic clock.
    until: Duration,
}

impl Joining {
    pub(super) fn new(core: Arc<Core>, until: Duration) -> Joining {
        Joining { core: Some(core), until }
    }

    pub(super) async fn wait(
        mut self,
        mut joined: Receiver<Outcome>,
        dialled_back: Option<Receiver<Outcome>>,
        seeds: Option<Vec<String>>,
    ) -> Result<(), JoinError> {
        let core = self.core.clone().expect("`core` is only taken below");
        let after = core.config.join_timeout;
        // The deadline is extended whenever a snapshot transfer or the loading of data makes progress.
        let moved = || core.awaited.moved().max(*lock(&core.joining.extended_at));
        let until = || self.until.max(moved().map_or(self.until, |moved| moved.saturating_add(after)));
        let left = || until().saturating_sub(core.runtime.now());
        let mut result = None;
        while result.is_none() && !left().is_zero() {
            result = within(&*core.runtime, left(), &mut joined).await;
        }
        if matches!(result, Some(Some(Ok(())))) && core.log.is_some() {
            match core.founding.has_joined_early.load(Relaxed) {
                true => _ = core.tasks.spawn(complete_later(core.clone())),
                false => confirmed_events::wait(&core).await,
            }
        }
        let result = match result {
            Some(Some(Ok(()))) => match dialled_back {
                // If the dial-back has no result in time, assume that the node is reachable.
                Some(result) => within(&*core.runtime, left().min(DIAL_BACK_TIMEOUT), result)
                    .await
                    .flatten()
                    .unwrap_or(Ok(())),
                None => Ok(()),
            },
            Some(result) => result.unwrap_or(Err(JoinError::Stopped)),
            None => Err(timeout_error(&core, seeds)),
        };
        core.joining.has_joined.store(result.is_ok(), Relaxed);
        if result.is_err() {
            core.stop(Cause::Requested);
            core.wait_for_end().await;
        }
        self.core = None;
        result
    }
}

impl Drop for Joining {
    fn drop(&mut self) {
        if let Some(core) = &self.core {
            core.stop(Cause::Requested);
        }
    }
}

/// Takes the last step of a join that has returned while the node was waiting for its data.
async fn complete_later(core: Arc<Core>) {
    core.founding.has_state.wait().await;
    confirmed_events::wait(&core).await;
    core.founding.has_joined_early.store(false, Relaxed);
}

/// Returns the most specific error for a join that has timed out.
fn timeout_error(core: &Core, seeds: Option<Vec<String>>) -> JoinError {
    let after = core.config.join_timeout;
    if let Some(address) = *lock(&core.joining.duplicate) {
        return JoinError::IdInUse { id: core.node, address, after };
    }
    let expected = core.config.engine.expect;
    match seeds.filter(|_| core.views.view().is_empty()) {
        Some(seeds) if expected > 0 => {
            let seeds = core.seeds_with_faults(seeds.iter().map(String::as_str), |_| true);
            let met = lock(&core.joining.joiners).clone();
            JoinError::NoMajority { expected, met, seeds, after, could_serve_alone: core.could_serve_alone() }
        }
        Some(seeds) => {
            let seeds = core.seeds_with_faults(seeds.iter().map(String::as_str), |why| {
                !matches!(why, SeedFault::Refused | SeedFault::NoConnection)
            });
            JoinError::NobodyAnswered { seeds, after }
        }
        None => match (core.awaited.refusals(), core.awaited.get()) {
            (why, _) if !why.is_empty() => JoinError::NoState { why, after },
            (_, Some(arriving)) => JoinError::Snapshot { arriving, after },
            (_, None) => JoinError::Timeout { after },
        },
    }
}
