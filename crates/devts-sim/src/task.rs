//! Stores a world's tasks and its run queue.

use crate::shared::{Shared, lock};
use devts_rt::BoxFuture;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Wake, Waker};

/// Identifies a task by its slot index and the slot's generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskId {
    pub(crate) slot: u32,
    generation: u32,
}

/// The id of the future passed to `block_on`, which is polled directly instead of being stored in a slot.
pub(crate) const MAIN: TaskId = TaskId { slot: u32::MAX, generation: 0 };

/// A waker that pushes its task onto the run queue, at most once between two polls.
#[derive(Debug)]
pub(crate) struct TaskWaker {
    id: TaskId,
    machine: Option<usize>,
    scheduled: AtomicBool,
    shared: Weak<Shared>,
}

impl TaskWaker {
    pub(crate) fn new(shared: &Arc<Shared>, id: TaskId, machine: Option<usize>) -> Arc<TaskWaker> {
        Arc::new(TaskWaker { id, machine, scheduled: AtomicBool::new(false), shared: Arc::downgrade(shared) })
    }

    /// Clears the scheduled flag before a poll, so that the next wake-up queues the task again.
    pub(crate) fn clear_scheduled(&self) {
        self.scheduled.store(false, Relaxed);
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.scheduled.swap(true, Relaxed)
            && let Some(shared) = self.shared.upgrade()
        {
            shared.check_thread("a task was woken", self.machine);
            shared.ready.push(self.id);
        }
    }
}

/// The run queue.
#[derive(Debug, Default)]
pub(crate) struct RunQueue {
    tasks: Mutex<Vec<TaskId>>,
}

impl RunQueue {
    pub(crate) fn push(&self, id: TaskId) {
        lock(&self.tasks).push(id);
    }

    /// Moves all ready tasks to the end of `list`.
    pub(crate) fn take(&self, list: &mut Vec<TaskId>) {
        list.append(&mut lock(&self.tasks));
    }
}

/// A spawned task.
pub(crate) struct Task {
    /// `None` while the task is being polled.
    pub(crate) future: Option<BoxFuture<()>>,
    pub(crate) waker: Waker,
    pub(crate) mark: Arc<TaskWaker>,
    /// The machine and incarnation that own the task, if any.
    pub(crate) machine: Option<(usize, u32)>,
}

#[derive(Default)]
struct Slot {
    generation: u32,
    task: Option<Task>,
}

/// A slab of all tasks.
#[derive(Default)]
pub(crate) struct Tasks {
    slots: Vec<Slot>,
    free: Vec<u32>,
}

impl Tasks {
    /// Reserves a slot for a new task.
    pub(crate) fn next_id(&mut self) -> TaskId {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            u32::try_from(self.slots.len() - 1).expect("the task count fits in a u32")
        });
        TaskId { slot, generation: self.slots[slot as usize].generation }
    }

    pub(crate) fn put(&mut self, id: TaskId, task: Task) {
        self.slots[id.slot as usize].task = Some(task);
    }

    pub(crate) fn get(&mut self, id: TaskId) -> Option<&mut Task> {
        let slot = self.slots.get_mut(id.slot as usize)?;
        slot.task.as_mut().filter(|_| slot.generation == id.generation)
    }

    /// Removes a task.
    pub(crate) fn remove(&mut self, id: TaskId) -> Option<Task> {
        let slot = self.slots.get_mut(id.slot as usize).filter(|slot| slot.generation == id.generation)?;
        let task = slot.task.take()?;
        slot.generation += 1;
        self.free.push(id.slot);
        Some(task)
    }

    /// Removes and returns all tasks whose machine and incarnation satisfy `wanted`.
    pub(crate) fn take_if(&mut self, wanted: impl Fn(Option<(usize, u32)>) -> bool) -> Vec<Task> {
        let ids: Vec<TaskId> = self.ids().filter(|(_, machine)| wanted(*machine)).map(|(id, _)| id).collect();
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }

    /// Returns the machine of each task.
    pub(crate) fn owners(&self) -> Vec<Option<usize>> {
        self.ids().map(|(_, machine)| machine.map(|(id, _)| id)).collect()
    }

    fn ids(&self) -> impl Iterator<Item = (TaskId, Option<(usize, u32)>)> {
        self.slots.iter().enumerate().filter_map(|(index, slot)| {
            let task = slot.task.as_ref()?;
            Some((TaskId { slot: index as u32, generation: slot.generation }, task.machine))
        })
    }
}
