//! The lifecycle of a node: joining, running, stopping and stopped.

use super::Core;
use super::grace::Grace;
use crate::queues::command::{Command, Commands};
use crate::queues::outbox::ShutdownStage;
use crate::sync::lock;
use crate::sync::waiters::{Waiters, Woken};
use log::LevelFilter;
use std::future::poll_fn;
use std::io::{Write, stderr};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::task::Poll;

/// Why a node stops or has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// `stop` was called, or the `joined` hook failed, in which case `join` returns its error.
    Requested,
    /// The node called `stop_with_error`.
    Failed(String),
    /// A handler, hook or closure panicked.
    Panicked(String),
    /// A newer process with this id is in the cluster, at this address.
    DuplicateId(SocketAddr),
    /// The other members remember an earlier process of this node whose clock was ahead.
    ClockSetBack,
    /// The node's incarnation number has reached its maximum, so the node can no longer refute suspicions
    /// that it has failed.
    Exhausted,
    /// Handlers did not complete within the stop timeout and were cancelled.
    Overdue,
    /// A bug in devts.
    Internal(String),
    /// The runtime dropped the node's tasks.
    HostGone,
    /// The disk failed.
    Data(String),
    /// Too few of the expected nodes were reachable for too long.
    Minority { members: usize, expected: usize },
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Running,
    Stopping(Cause),
    Stopped(Cause),
}

#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    stage: Stage,
    /// Whether the node has left the cluster, and only has to close its streams.
    has_left: bool,
    /// See [`Core::set_unattended`].
    is_unattended: bool,
    pub(super) grace: Grace,
    /// Woken when any of the other fields changes.
    pub(super) waiters: Waiters,
}

impl Lifecycle {
    pub(super) fn is_running(&self) -> bool {
        self.stage == Stage::Running
    }

    fn cause(&self) -> Option<&Cause> {
        match &self.stage {
            Stage::Running => None,
            Stage::Stopping(cause) | Stage::Stopped(cause) => Some(cause),
        }
    }

    fn print_unattended_failure(&self) {
        if let Some(Cause::Failed(text)) = self.cause()
            && self.is_unattended
            && log::max_level() == LevelFilter::Off
        {
            _ = writeln!(stderr(), "a node has stopped after an error: {text}");
        }
    }
}

/// Why a node is not ready.
#[derive(Clone, Debug)]
pub(crate) struct NotReadyReason {
    pub(crate) reason: String,
    /// Whether the process can serve most requests anyway.
    pub(crate) can_serve: bool,
}

impl NotReadyReason {
    pub(crate) fn cannot_serve(reason: impl Into<String>) -> NotReadyReason {
        NotReadyReason { reason: reason.into(), can_serve: false }
    }
}

impl Core {
    /// Returns whether the node is stopping or has stopped.
    #[inline]
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(SeqCst)
    }

    /// Returns whether the node has stopped on request, without any failure.
    pub(crate) fn has_stopped_on_request(&self) -> bool {
        lock(&self.lifecycle).stage == Stage::Stopped(Cause::Requested)
    }

    /// Returns why the node is stopping or has stopped, if it is.
    pub(crate) fn cause(&self) -> Option<Cause> {
        lock(&self.lifecycle).cause().cloned()
    }

    /// A node is *unattended* before its process calls `run_until`. A program that exits then, because a call
    /// has returned "stopped", never learns the cause. So unless there is a logger, an unattended node prints
    /// the error with which it stops, or has stopped before this call.
    pub(crate) fn set_unattended(&self, is_unattended: bool) {
        let mut lifecycle = lock(&self.lifecycle);
        lifecycle.is_unattended = is_unattended;
        lifecycle.print_unattended_failure();
    }

    /// Returns the reason why the node cannot serve requests, if there is one.
    pub(crate) fn not_ready(&self) -> Option<NotReadyReason> {
        if self.is_stopping() {
            return Some(NotReadyReason::cannot_serve("it is stopping or has failed"));
        }
        // Requesting a snapshot does not make the node unready, because the request is often refused at once.
        // Handlers are paused for long only while a snapshot is actually being transferred.
        if let Some(arriving) = self.awaited.get().filter(|arriving| arriving.len > 0) {
            return Some(NotReadyReason::cannot_serve(format!(
                "it is catching up, and has received {arriving}"
            )));
        }
        if let Some(objection) = self.founding_objection() {
            return Some(objection);
        }
        if self.condition.is_in_minority() {
            return Some(NotReadyReason::cannot_serve("it cannot reach a majority of its replicas"));
        }
        if self.catch_up.is_unready() {
            return Some(NotReadyReason::cannot_serve(
                "it is catching up on the events that it missed while it was cut off",
            ));
        }
        // It can still serve reads, which is better than nothing if the peers are no better off.
        let full_disk = self.is_disk_full().then(|| NotReadyReason {
            reason: "its disk is full".into(),
            can_serve: self.do_most_peers_serve() == Some(false),
        });
        let marked = lock(&self.not_ready_reason).clone();
        let objections = [full_disk, self.condition.objection(), marked];
        objections.into_iter().flatten().min_by_key(|objection| objection.can_serve)
    }

    /// Returns whether all of the node's tasks have exited.
    #[cfg(feature = "sim")]
    pub(crate) fn has_stopped(&self) -> bool {
        matches!(lock(&self.lifecycle).stage, Stage::Stopped(_))
    }

    /// Starts a graceful shutdown, unless one is in progress. Messages that are already queued are still
    /// handled.
    pub(crate) fn stop(&self, cause: Cause) {
        if !self.stopping(cause) {
            return;
        }
        let woken = self.outbox().shut(ShutdownStage::ExternalRefused);
        woken.wake();
        self.command(Command::Stop);
        self.driver.wake(); // a handler that blocks its thread may be deferring an earlier wakeup
    }

    fn stopping(&self, cause: Cause) -> bool {
        let mut lifecycle = lock(&self.lifecycle);
        let running = lifecycle.stage == Stage::Running;
        if running {
            lifecycle.stage = Stage::Stopping(cause);
            lifecycle.print_unattended_failure(); // before any call fails, which can end the program
            self.is_stopping.store(true, SeqCst);
            let woken = lifecycle.waiters.take();
            drop(lifecycle);
            woken.wake();
        }
        running
    }

    /// Replaces the cause of a requested stop with an error that occurred during the shutdown.
    pub(crate) fn set_stop_error(&self, cause: Cause) {
        let mut lifecycle = lock(&self.lifecycle);
        if let Stage::Stopping(known @ Cause::Requested) = &mut lifecycle.stage {
            *known = cause;
        }
    }

    /// Records that the runtime is dropping the node's tasks, so a graceful shutdown is impossible.
    pub(crate) fn abandoned(&self) {
        self.stopping(Cause::HostGone);
        self.set_stop_error(Cause::HostGone);
    }

    /// Records that dispatch has exited. No further messages are accepted.
    pub(crate) fn drained(&self) {
        self.mailbox.close();
        self.subscribers.close();
        self.turns_ended.set();
        let woken = self.outbox().shut(ShutdownStage::DispatchExited);
        woken.wake();
        self.command(Command::Drained);
    }

    /// Records that the node has left the cluster, and that its tasks have been aborted.
    pub(crate) fn mark_left(&self) {
        let mut lifecycle = lock(&self.lifecycle);
        lifecycle.has_left = true;
        let woken = lifecycle.waiters.take();
        drop(lifecycle);
        woken.wake();
    }

    /// Records that the driver and all tasks have exited. All remaining callers get an error.
    pub(crate) fn stopped(&self) {
        self.mailbox.close();
        self.views.close();
        self.turns_ended.set(); // also if a handler blocks its thread, and dispatch cannot exit
        // Dropping these wakes callers and closes streams, so it happens outside of the locks.
        let joining = lock(&self.joining.result).take();
        let dialled_back = lock(&self.joining.dialled_back).take();
        let reports = std::mem::take(&mut *lock(&self.reports));
        drop((joining, dialled_back, reports));
        let mut outbox = self.outbox();
        let mut queue = Commands::default();
        let woken = outbox.shut(ShutdownStage::DriverExited);
        let more = outbox.swap(&mut queue, None);
        let urgent = outbox.take_urgent();
        drop(outbox);
        [woken, more].into_iter().for_each(Woken::wake);
        // The commands hold oneshot senders, which must also be dropped outside of the lock.
        drop((queue, urgent));
        let mut lifecycle = lock(&self.lifecycle);
        let cause = lifecycle.cause().cloned().unwrap_or(Cause::Requested);
        lifecycle.stage = Stage::Stopped(cause);
        self.is_stopping.store(true, SeqCst);
        let woken = lifecycle.waiters.take();
        drop(lifecycle);
        woken.wake();
    }

    /// Waits until the node has left the cluster. Never completes if the runtime drops its tasks first.
    pub(crate) async fn wait_until_left(&self) {
        self.wait_for(|life| life.has_left.then_some(())).await;
    }

    /// Waits until the node has stopped, and returns the cause.
    pub(crate) async fn wait_for_end(&self) -> Cause {
        self.wait_for(|life| match &life.stage {
            Stage::Stopped(cause) => Some(cause.clone()),
            Stage::Running | Stage::Stopping(_) => None,
        })
        .await
    }

    pub(super) async fn wait_for<T>(&self, condition: impl Fn(&Lifecycle) -> Option<T>) -> T {
        let mut waiting = WaiterGuard { core: self, key: None };
        poll_fn(|cx| {
            let mut lifecycle = lock(&self.lifecycle);
            if let Some(result) = condition(&lifecycle) {
                return Poll::Ready(result);
            }
            lifecycle.waiters.register(&mut waiting.key, cx.waker());
            Poll::Pending
        })
        .await
    }
}

/// Deregisters a waker when its future is dropped.
struct WaiterGuard<'a> {
    core: &'a Core,
    key: Option<u64>,
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            lock(&self.core.lifecycle).waiters.remove(key);
        }
    }
}
