//! Supervises the processes of a simulated cluster: runs each node until it exits, and restarts it if needed.

use super::{Inner, Program, RESTART_DELAY, SimCluster, State};
use crate::api::handle::{NodeHandle, StopError};
use crate::api::node::Node;
use crate::error::{self, Error, Result};
use crate::node_core::join_error::JoinError;
use crate::node_core::turn;
use crate::process::Process;
use crate::sim::failure::Broken;
use crate::sim::place::Place;
use crate::sim::recorder::ProcessObserver;
use crate::start::builder::Builder;
use crate::sync::lock;
use devts_rt::Runtime;
use devts_sim::MachineId;
use futures_util::FutureExt;
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, TryLockError, Weak};

impl<N: Node> Inner<N> {
    /// Marks the node as down, unless a newer process has already started on its machine.
    fn ended(&self, place: &Place) {
        if lock(&self.slots)[place.node].start == place.start {
            self.down(place.node);
        }
    }

    /// Returns the index of the node on `machine`, or `None` if the machine belongs to a client or to another
    /// cluster.
    pub(super) fn node_on(&self, machine: MachineId) -> Option<usize> {
        lock(&self.slots).iter().position(|slot| slot.machine.id() == machine)
    }

    /// Marks `node` as down and notifies the `after_turn` callbacks.
    pub(super) fn down(&self, node: usize) {
        let (previous, observer) = {
            let mut slots = lock(&self.slots);
            let slot = &mut slots[node];
            (std::mem::replace(&mut slot.state, State::Down), slot.observer.take())
        };
        drop(previous);
        if let Some(observer) = observer {
            observer.close();
            lock(&self.ended).push(node);
            if self.report_ended() {
                self.recorder.check_invariants();
            }
        }
    }

    /// Reports the queued process exits to the `after_turn` callbacks.
    ///
    /// Returns `false` without doing so when called from inside a callback. In that case `call_observers`
    /// reports the exits once the callback has returned.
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

    /// Calls the user's closure. Returns `None` if it panics.
    fn program(&self, place: &Place) -> Option<Program<N>> {
        let made = catch_unwind(AssertUnwindSafe(|| (lock(&self.make))(place)));
        let report = |panic: Box<dyn Any + Send>| {
            // If this run captures panics, `panicked` has already recorded this one with its source location.
            if !self.recorder.panicked() && !self.recorder.allowed().panics {
                self.recorder.fail(Broken::Panicked { text: turn::text(&*panic) });
            }
        };
        made.map_err(report).ok()
    }

    /// Attaches the observer and the `after_turn` callbacks to the observed node.
    fn observe(
        self: &Arc<Self>,
        mut builder: Builder<N>,
        place: &Place,
        observer: &Arc<ProcessObserver>,
    ) -> Builder<N> {
        let inner = Arc::downgrade(self);
        let process = (place.node, place.start);
        let seen =
            move |seen: &N| inner.upgrade().into_iter().for_each(|inner| inner.call_observers(process, seen));
        if !self.has_real_ids.load(Relaxed) {
            builder.options.id.get_or_insert(place.id());
        }
        builder.options.monitor = observer.clone();
        builder.turns = Some(Box::new(seen));
        builder
    }

    /// Returns whether the process identified by node index and start number is still alive.
    fn is_alive(&self, (node, start): (usize, u16)) -> bool {
        let slot = &lock(&self.slots)[node];
        slot.start == start && slot.observer.is_some()
    }

    /// Calls the `after_turn` callbacks and checks the invariants.
    ///
    /// A killed process still finishes the turns that it has started. Those turns are not observed.
    fn call_observers(&self, (node, start): (usize, u16), seen: &N) {
        if !self.is_alive((node, start)) {
            return;
        }
        let after_turn =
            || lock(&self.after_turn).iter_mut().for_each(|call_observers| call_observers(node, Some(seen)));
        // The panic hook records a panic here, and `check_invariants` picks it up below.
        let _ = catch_unwind(AssertUnwindSafe(after_turn));
        self.report_ended();
        self.recorder.check_invariants();
    }

    fn mark_running(
        &self,
        place: &Place,
        observer: &ProcessObserver,
        handle: &NodeHandle<N>,
        process: Option<Process>,
    ) {
        let Some(life) = observer.life() else { return };
        lock(&self.slots)[place.node].state = State::Running { handle: handle.clone(), life, process };
        self.recorder.check_invariants();
    }

    /// Decides whether to restart a node that stopped or failed to join.
    ///
    /// Without a custom restart policy, the node restarts if the error `is_transient`. Any other error fails
    /// the run.
    fn should_restart(&self, place: &Place, error: impl Into<Error>, is_transient: bool) -> bool {
        let error = error.into();
        if let Some(restart_if) = &mut *lock(&self.restart_if) {
            return restart_if(place.node, &error);
        }
        if !self.recorder.panicked() && !is_transient {
            self.recorder.fail(Broken::Node { node: place.node, error: error::line(error.as_ref()) });
        }
        is_transient
    }
}

/// Runs a node until it exits, then restarts it if [`Inner::should_restart`] says so.
pub(super) async fn supervise<N: Node>(inner: Weak<Inner<N>>, place: Place, observer: Arc<ProcessObserver>) {
    let restart = run_process(&inner, &place, &observer).await;
    if let Some(inner) = inner.upgrade() {
        inner.ended(&place);
    }
    if restart {
        place.machine.sleep(RESTART_DELAY).await;
        if let Some(inner) = inner.upgrade() {
            SimCluster(inner).launch(place.node);
        }
    }
}

/// Runs one incarnation of a node. Returns whether the node should be restarted.
async fn run_process<N: Node>(
    inner: &Weak<Inner<N>>,
    place: &Place,
    observer: &Arc<ProcessObserver>,
) -> bool {
    let Some(program) = inner.upgrade().and_then(|inner| inner.program(place)) else { return false };
    let process = match &program {
        Program::Node(_) => None,
        Program::Process(process, _) => Some(process.clone()),
    };
    let joined = AssertUnwindSafe(start(inner, program, place, observer)).catch_unwind().await;
    let handle = match joined.unwrap_or_else(|_| Err(Error::msg("its start panicked"))) {
        Ok(handle) => handle,
        Err(error) => {
            if let Some(process) = process {
                // The port must be free for the next start. The startup error is the one to report.
                let _ = process.stop_nodes().await;
            }
            let is_transient = error
                .downcast_ref()
                .is_some_and(|error: &JoinError| error.is_retryable() || matches!(error, JoinError::Stopped));
            return inner.upgrade().is_some_and(|cluster| cluster.should_restart(place, error, is_transient));
        }
    };
    let Some(cluster) = inner.upgrade() else { return false };
    cluster.mark_running(place, observer, &handle, process.clone());
    drop(cluster);
    let stopped = match process {
        Some(process) => {
            process.any_node_stops().await;
            process.stop_nodes().await
        }
        None => handle.stopped().await,
    };
    let Some(cluster) = inner.upgrade() else { return false };
    match stopped {
        Ok(()) | Err(StopError::TurnsDropped) => false,
        // A node that catches a panic in user code reports it this way.
        Err(StopError::Failed { .. }) if cluster.recorder.allowed().panics => false,
        Err(error) => {
            let is_transient = matches!(
                error,
                StopError::DuplicateId { .. }
                    | StopError::ClockSetBack
                    | StopError::Minority { .. }
                    | StopError::Data { .. } // the test injected an fsync failure
            );
            cluster.should_restart(place, error, is_transient)
        }
    }
}

/// Runs a program's startup, and returns the observed node once it has joined.
async fn start<N: Node>(
    inner: &Weak<Inner<N>>,
    program: Program<N>,
    place: &Place,
    observer: &Arc<ProcessObserver>,
) -> Result<NodeHandle<N>> {
    let builder = match program {
        Program::Node(builder) => builder.runtime(place.machine.clone()).bind(&place.instances[place.node]),
        Program::Process(_, startup) => startup.await?,
    };
    let builder = inner.upgrade().ok_or(JoinError::Stopped)?.observe(builder, place, observer);
    Ok(builder.await?)
}
