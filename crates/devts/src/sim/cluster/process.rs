//! The processes of a simulated cluster: each runs a node from its start to its end, and may be followed by another one.

use super::{Inner, PORT, SimCluster, State};
use crate::node_core::turn;
use crate::sim::failure::Broken;
use crate::sim::place::Place;
use crate::sim::recorder::ProcessObserver;
use crate::sync::lock;
use crate::{Builder, Error, JoinError, Node, NodeHandle, StopError};
use devts_rt::Runtime;
use devts_sim::MachineId;
use futures_util::FutureExt;
use std::future::IntoFuture;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, TryLockError, Weak};
use std::time::Duration;

/// How long a node waits before it tries to join again, as under a supervisor.
const RETRY: Duration = Duration::from_secs(1);

impl<N: Node> Inner<N> {
    /// Records that this process has ended, unless another one has been started since.
    fn ended(&self, place: &Place) {
        if lock(&self.slots)[place.node].start == place.start {
            self.down(place.node);
        }
    }

    /// The node on a machine. Others can belong to clients, or to another cluster.
    pub(super) fn node_on(&self, machine: MachineId) -> Option<usize> {
        lock(&self.slots).iter().position(|slot| slot.machine.id() == machine)
    }

    /// Records that no process runs on this machine.
    pub(super) fn down(&self, node: usize) {
        let (was, observer) = {
            let mut slots = lock(&self.slots);
            let slot = &mut slots[node];
            (std::mem::replace(&mut slot.state, State::Down), slot.observer.take())
        };
        drop(was);
        if let Some(observer) = observer {
            observer.close();
            lock(&self.ended).push(node);
            if self.report_ended() {
                self.recorder.check_invariants();
            }
        }
    }

    /// Tells the observers which processes have ended. Returns `false` inside of an observer, which reports them when it returns.
    fn report_ended(&self) -> bool {
        let mut observers = match self.after_turn.try_lock() {
            Ok(observers) => observers,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return false,
        };
        for node in std::mem::take(&mut *lock(&self.ended)) {
            observers.iter_mut().for_each(|call_observers| call_observers(node, None));
        }
        true
    }

    /// The node's builder, set up for this machine and its observer.
    fn builder(self: &Arc<Self>, place: &Place, observer: &Arc<ProcessObserver>) -> Option<Builder<N>> {
        let made = catch_unwind(AssertUnwindSafe(|| (lock(&self.make))(place)));
        let builder = match made {
            Ok(builder) => builder,
            Err(panic) => {
                // Known already, with its place in the code, if this run captures panics.
                if !self.recorder.panicked() && !self.recorder.allowed().panics {
                    self.recorder.fail(Broken::Panicked { text: turn::text(&*panic) });
                }
                return None;
            }
        };
        let (inner, process) = (Arc::downgrade(self), (place.node, place.start));
        let seen =
            move |seen: &N| inner.upgrade().into_iter().for_each(|inner| inner.call_observers(process, seen));
        let builder = builder.runtime(place.machine.clone());
        let mut builder = builder.bind(format!("{}:{PORT}", place.machine.ip()));
        builder.options.id.get_or_insert(place.id());
        builder.options.monitor = observer.clone();
        builder.turns = Some(Box::new(seen));
        Some(builder)
    }

    /// Whether this process has not ended, by its machine and the number of its start.
    fn is_alive(&self, (node, start): (usize, u16)) -> bool {
        let slot = &lock(&self.slots)[node];
        slot.start == start && slot.observer.is_some()
    }

    /// Calls the observers after a turn. A killed process finishes the turns that it has begun, and nobody sees them.
    fn call_observers(&self, (node, start): (usize, u16), seen: &N) {
        if !self.is_alive((node, start)) {
            return;
        }
        let after_turn =
            || lock(&self.after_turn).iter_mut().for_each(|call_observers| call_observers(node, Some(seen)));
        let _ = catch_unwind(AssertUnwindSafe(after_turn)); // the panic is recorded, and read next
        self.report_ended();
        self.recorder.check_invariants();
    }

    fn entered(&self, place: &Place, observer: &ProcessObserver, handle: &NodeHandle<N>) {
        let Some(life) = observer.life() else { return };
        lock(&self.slots)[place.node].state = State::Running { handle: handle.clone(), life };
        self.recorder.check_invariants();
    }

    /// Whether a node that stopped or could not join starts again. `passes` is the answer without a rule of the test.
    fn restarts(&self, place: &Place, error: impl Into<Error>, passes: bool) -> bool {
        let error = error.into();
        if let Some(restart_if) = &mut *lock(&self.restart_if) {
            return restart_if(place.node, &error);
        }
        if !self.recorder.panicked() && !passes {
            self.recorder.fail(Broken::Node { node: place.node, error: error.line() });
        }
        passes
    }
}

/// Runs a node from start to end. Starts it again if [`Inner::restarts`] says so.
pub(super) async fn supervise<N: Node>(inner: Weak<Inner<N>>, place: Place, observer: Arc<ProcessObserver>) {
    let restart = run_process(&inner, &place, &observer).await;
    if let Some(inner) = inner.upgrade() {
        inner.ended(&place);
    }
    if restart {
        place.machine.sleep(RETRY).await;
        if let Some(inner) = inner.upgrade() {
            SimCluster(inner).launch(place.node);
        }
    }
}

/// Runs one life. Returns whether another should follow.
async fn run_process<N: Node>(
    inner: &Weak<Inner<N>>,
    place: &Place,
    observer: &Arc<ProcessObserver>,
) -> bool {
    let builder = inner.upgrade().and_then(|inner| inner.builder(place, observer));
    let Some(builder) = builder else { return false };
    let joined = AssertUnwindSafe(builder.into_future()).catch_unwind().await;
    let Some(here) = inner.upgrade() else { return false };
    let handle = match joined {
        Ok(Ok(handle)) => handle,
        Ok(Err(error)) => {
            let passes = error.is_retryable() || matches!(error, JoinError::Stopped);
            return here.restarts(place, error, passes);
        }
        Err(_) => return here.restarts(place, Error::msg("its start panicked"), false),
    };
    here.entered(place, observer, &handle);
    drop(here);
    let stopped = handle.stopped().await;
    let Some(here) = inner.upgrade() else { return false };
    match stopped {
        Ok(()) | Err(StopError::TurnsDropped) => false,
        // A node that catches a panic in user code reports it this way.
        Err(StopError::Failed { .. }) if here.recorder.allowed().panics => false,
        Err(error) => {
            let passes = matches!(
                error,
                StopError::DuplicateId { .. }
                    | StopError::ClockSetBack
                    | StopError::Minority { .. }
                    | StopError::Data { .. } // a test has let a sync fail
            );
            here.restarts(place, error, passes)
        }
    }
}
