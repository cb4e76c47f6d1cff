//! Tracks the tasks of a node other than the driver, so that they can be aborted and awaited at shutdown.

use crate::sync::lock;
use devts_rt::Runtime;
use futures_util::future::{AbortHandle, Abortable};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

#[derive(Debug, Default)]
struct TaskList {
    next: u64,
    handles: BTreeMap<u64, AbortHandle>,
    closed: bool,
    waker: Option<Waker>,
}

/// A node's tasks.
#[derive(Debug)]
pub(crate) struct Tasks {
    runtime: Arc<dyn Runtime>,
    live: Arc<Mutex<TaskList>>,
}

/// Deregisters a task when it completes, is aborted, panics or is dropped by the runtime.
struct TaskGuard {
    live: Arc<Mutex<TaskList>>,
    id: u64,
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        let waker = {
            let mut live = lock(&self.live);
            live.handles.remove(&self.id);
            if live.handles.is_empty() { live.waker.take() } else { None }
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl Tasks {
    pub(crate) fn new(runtime: Arc<dyn Runtime>) -> Tasks {
        Tasks { runtime, live: Arc::default() }
    }

    /// Spawns a task that is aborted when the node stops. Does nothing if the node has already stopped.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.spawn_with(|_, _| future)
    }

    /// Like [`Tasks::spawn`], but passes the task its own id and abort handle.
    pub(crate) fn spawn_with<F>(&self, future: impl FnOnce(u64, AbortHandle) -> F) -> AbortHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (handle, registration) = AbortHandle::new_pair();
        let listed = {
            let mut live = lock(&self.live);
            if live.closed {
                handle.abort();
                return handle;
            }
            live.next += 1;
            let id = live.next;
            live.handles.insert(id, handle.clone());
            TaskGuard { live: self.live.clone(), id }
        };
        let future = Abortable::new(future(listed.id, handle.clone()), registration);
        self.runtime.spawn(Box::pin(async move {
            let _listed = listed;
            let _ended = future.await;
        }));
        handle
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.live).handles.len()
    }

    /// Detaches a task, so that it can outlive the node.
    pub(crate) fn release(&self, task: u64) {
        lock(&self.live).handles.remove(&task);
    }

    /// Aborts all tasks and prevents new ones from being spawned.
    pub(crate) fn abort(&self) {
        let handles: Vec<AbortHandle> = {
            let mut live = lock(&self.live);
            live.closed = true;
            live.handles.values().cloned().collect()
        };
        handles.iter().for_each(AbortHandle::abort);
    }

    /// Waits until no task is left.
    pub(crate) async fn ended(&self) {
        poll_fn(|cx| {
            let mut live = lock(&self.live);
            if live.handles.is_empty() {
                return Poll::Ready(());
            }
            live.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
