//! Defines the error for a run that cannot complete.

use crate::shared::State;
use std::fmt;
use std::time::Duration;

/// The reason why [`World::block_on`](crate::World::block_on) could not complete its future.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described in the docs of their variants")]
pub enum Stuck {
    /// Deadlock: all tasks are waiting, and no timer or network event is pending.
    Nothing { at: Duration, left: Running },
    /// The run reached its virtual time limit.
    Limit { limit: Duration, left: Running },
    /// Livelock: tasks keep waking each other, so virtual time cannot advance.
    Spins {
        at: Duration,
        /// The machine of the last task that was polled, if it has one.
        task: Option<usize>,
        left: Running,
    },
    /// Another thread interacted with the world, usually because a node used real timers, threads or sockets.
    Foreign { what: Vec<String> },
}

/// A count of the tasks and connections in a world.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Running {
    /// The number of tasks on each machine. `None` stands for tasks that do not belong to a machine.
    pub tasks: Vec<(Option<usize>, usize)>,
    /// The number of open and closing connections.
    pub connections: usize,
}

impl fmt::Display for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (machine, count) in &self.tasks {
            let plural = if *count == 1 { "" } else { "s" };
            match machine {
                Some(machine) => write!(f, "{count} task{plural} of n{}, ", machine + 1)?,
                None => write!(f, "{count} task{plural} of no machine, ")?,
            }
        }
        write!(f, "{} connections", self.connections)
    }
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stuck::Nothing { at, left } => {
                write!(f, "the run is stuck at {at:.3?}: nothing can happen any more, but {left} remain")
            }
            Stuck::Limit { limit, left } => {
                write!(f, "the run did not end within {limit:?} of virtual time: {left} remain")
            }
            Stuck::Spins { at, task, left } => {
                let machine_name =
                    task.map_or_else(|| "no machine".into(), |machine| format!("n{}", machine + 1));
                write!(
                    f,
                    "virtual time stands still at {at:.3?}, since tasks wake each other endlessly (the last one on {machine_name}; \
                     {left}): a waiting task must sleep, or await something"
                )
            }
            Stuck::Foreign { what } => write!(
                f,
                "{}: a simulated run cannot use real time, threads or sockets. Use `cx.spawn`, `cx.every`, `cx.unblock`, or \
                 the node's runtime",
                what.join("; ")
            ),
        }
    }
}

impl std::error::Error for Stuck {}

/// Counts the tasks and connections of a world.
pub(super) fn left(state: &mut State) -> Running {
    let owners = state.tasks.owners();
    let mut tasks: Vec<(Option<usize>, usize)> = Vec::new();
    for owner in owners {
        match tasks.iter_mut().find(|(known, _)| *known == owner) {
            Some((_, count)) => *count += 1,
            None => tasks.push((owner, 1)),
        }
    }
    tasks.sort_unstable();
    Running { tasks, connections: state.net.open_connections() }
}
