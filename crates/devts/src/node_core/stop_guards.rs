//! Takes a node through the phases of a requested stop, and times out its guards. See [`super::grace`].

use super::grace::{Grace, Phase, Purpose};
use super::stop_deadline::{LEAVE, LeaveTimeouts};
use super::{Cause, Core, turn};
use crate::queues::command::Command;
use crate::sync::lock;
use log::Level;
use std::sync::Arc;
use std::time::Duration;

impl Core {
    /// Stops the node once its stop guards are dropped.
    ///
    /// A request from a handler that runs during journal replay is ignored, because it was meant for the
    /// earlier process that originally handled the event.
    pub(crate) fn request_stop(self: &Arc<Core>) {
        if self.is_replay() && self.in_turn() {
            return;
        }
        self.enter_phase(Phase::Requested);
        self.change_grace(|grace| grace.stops_alone = true);
    }

    /// Notifies the tasks that wait for `phase`, and starts the timers of the guards that count from it.
    pub(crate) fn enter_phase(self: &Arc<Core>, phase: Phase) {
        // A task that requests the stop is about to wait for it, so it could never drop its own guards.
        let waiting_task = self.current_task().filter(|_| phase == Phase::Requested);
        let timers = self.change_grace(|grace| {
            waiting_task.into_iter().for_each(|task| grace.remove_of_task(task));
            grace.advance(phase, self.runtime.now())
        });
        for (id, grace) in timers {
            let core = self.clone();
            self.tasks.spawn(async move {
                core.runtime.sleep(grace).await;
                if core.remove_stop_guard(id) {
                    let text = format!(
                        "stopping without waiting for work that exceeded its grace period of {grace:?}"
                    );
                    core.log_line(Level::Warn, module_path!(), text);
                }
            });
        }
    }

    /// Returns whether the node has reached `phase`, or is stopping for another cause.
    pub(crate) fn has_reached(&self, phase: Phase) -> bool {
        let lifecycle = lock(&self.lifecycle);
        lifecycle.grace.phase() >= phase || !lifecycle.is_running()
    }

    /// Waits until the node has reached `phase`, or is stopping for another cause.
    pub(crate) async fn wait_for_phase(&self, phase: Phase) {
        self.wait_for_grace(|grace| grace.phase() >= phase).await;
    }

    /// Waits until only standby guards remain, or the node is stopping for another cause.
    pub(crate) async fn wait_for_own_guards(&self) {
        self.wait_for_grace(Grace::has_only_standby_guards).await;
    }

    /// Waits until no guard remains, or the node is stopping for another cause.
    pub(crate) async fn wait_for_stop_guards(&self) {
        self.wait_for_grace(|grace| !grace.has_guards()).await;
    }

    async fn wait_for_grace(&self, holds: impl Fn(&Grace) -> bool) {
        self.wait_for(|lifecycle| (holds(&lifecycle.grace) || !lifecycle.is_running()).then_some(())).await;
    }

    /// Adds a stop guard and returns its id, unless it is too late for that.
    pub(crate) fn add_stop_guard(&self, purpose: Purpose, grace: Duration) -> Option<u64> {
        let task = self.current_task();
        let mut lifecycle = lock(&self.lifecycle);
        if lifecycle.is_running() { lifecycle.grace.add(purpose, grace, task) } else { None }
    }

    /// Removes a stop guard. Returns `false` if it was already gone.
    pub(crate) fn remove_stop_guard(&self, id: u64) -> bool {
        self.change_grace(|grace| grace.remove(id))
    }

    /// Returns how long after the signal this node and its draining process may need, if the stop is
    /// requested after `drain`. Returns `None` if they have nothing to finish.
    pub(crate) fn time_to_finish(&self, drain: Duration) -> Option<Duration> {
        let grace = &lock(&self.lifecycle).grace;
        grace.time_to_finish(drain).max(grace.process_time_to_finish)
    }

    pub(crate) fn set_process_time_to_finish(&self, time: Duration) {
        lock(&self.lifecycle).grace.process_time_to_finish = Some(time);
    }

    pub(crate) fn until_stop_deadline(&self) -> Duration {
        let now = self.runtime.now();
        lock(&self.lifecycle).grace.until_deadline(now)
    }

    /// Waits until the work has finished, and only the time for leaving is left.
    pub(crate) async fn wait_for_standby_deadline(&self) {
        self.wait_for_phase(Phase::Standby).await;
        if self.is_stopping() {
            // A node that has failed has no deadline, and its tasks should not report that they missed one.
            self.wait_for_end().await;
        } else {
            self.runtime.sleep(self.until_stop_deadline().saturating_sub(LEAVE)).await;
        }
    }

    pub(crate) fn set_time_to_leave(&self, share: Duration) {
        lock(&self.lifecycle).grace.time_to_leave = Some(share);
    }

    pub(crate) fn set_extra_time_to_leave(&self, extra: Duration) {
        lock(&self.lifecycle).grace.extra_time_to_leave = extra;
    }

    pub(crate) fn extra_time_to_leave(&self) -> Duration {
        lock(&self.lifecycle).grace.extra_time_to_leave
    }

    pub(crate) fn leave_timeouts(&self) -> LeaveTimeouts {
        LeaveTimeouts::new(self.config.stop_timeout, lock(&self.lifecycle).grace.time_to_leave)
    }

    /// Gives the `stopping` hook as much of the `wanted` time as fits into the deadline of the stop, and
    /// returns that time. Of the reserve for leaving, it gets only half of this node's share.
    pub(crate) fn extend_stop(&self, wanted: Duration) -> Duration {
        let flush = self.leave_timeouts().flush;
        let granted = wanted.min(self.until_stop_deadline().saturating_sub(LEAVE).max(flush / 2));
        self.command_now(Command::ExtendStop(granted + flush / 4));
        granted
    }

    /// Returns the id of this node's task that is running on the current thread, if any.
    fn current_task(&self) -> Option<u64> {
        turn::on_thread(self)?.task
    }

    /// Updates the guards or the phase. A node that stops alone then advances as far as its guards allow.
    fn change_grace<T>(&self, change: impl FnOnce(&mut Grace) -> T) -> T {
        let mut lifecycle = lock(&self.lifecycle);
        let grace = &mut lifecycle.grace;
        let result = change(grace);
        if grace.phase() == Phase::Running {
            return result;
        }
        let now = self.runtime.now();
        if grace.stops_alone && grace.has_only_standby_guards() {
            grace.advance(Phase::Standby, now); // no timer starts in this phase
        }
        let stops = grace.stops_alone && !grace.has_guards();
        if stops && grace.time_to_leave.is_none() {
            grace.time_to_leave = Some(grace.until_deadline(now).max(LEAVE));
        }
        let woken = lifecycle.waiters.take();
        drop(lifecycle);
        if stops {
            self.stop(Cause::Requested);
        }
        woken.wake();
        result
    }
}
