//! Limits the commands that this node has in progress to what its state machine can apply in time.
//!
//! A command in the Raft log is applied on every replica, even if its caller has given up. So the excess of
//! an overload has to wait here, where it can still be refused.
//!
//! Each reply measures for how long the machine has worked since its command was sent. The window is the
//! number of commands in progress that would make this time an eighth of the caller's timeout.
//!
//! * That work includes the commands of all nodes, so they share the machine without any message.
//! * The time in which the machine waits for the network or the journal does not count, so neither of them
//!   narrows the window.
//! * A machine may need long for any batch, however small. It gets enough time for its batches to grow.
//! * Only the latest reply counts, so a slow command is forgotten with the next quick one.

use std::time::Duration;

/// The size of the window before the first reply. Later it may grow to [`GROWTH`] times of what was in use,
/// so that one cheap command cannot admit any number of expensive ones. The commands of all nodes wait for
/// these, however long they turn out to take.
const INITIAL: usize = 64;
const GROWTH: usize = 4;
/// The most work that is aimed at, however patient the writer is. The calls of all nodes wait for it.
///
/// It must not exceed the aim of the default timeout. A node that aims higher than the others takes all work
/// for itself, because they measure too much of it and keep narrowing their windows.
const MAX_WORK: Duration = Duration::from_secs(1);
/// A cautious writer divides [`INITIAL`] and [`MAX_WORK`] by this, because that work takes a slower replica
/// several times as long.
const CAUTION: u32 = 4;
/// The time of a batch with at most this many commands may be all overhead.
const SMALL_BATCH: usize = 4;

/// The state of the window when a command was sent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    worked: Duration,
    /// The commands of all nodes on which the machine has worked.
    applied: usize,
    /// The commands in progress, up to and including this one. The later ones of its batch may still be
    /// unapplied at its reply, so their work is not measured.
    commands: usize,
}

impl Load {
    /// Counts one more command, and returns its load.
    pub(super) fn add_command(&mut self) -> Load {
        self.commands += 1;
        *self
    }
}

#[derive(Debug, Default)]
pub(super) struct Window {
    /// The total time that the machine has worked, and on how many commands.
    worked: Duration,
    applied: usize,
    /// Belongs to the last command that the machine has applied in its present batch.
    last_reply: Option<Load>,
    /// The latest measurement: this many commands have waited for this much work.
    measured: Load,
    /// The time of the latest small batch.
    overhead: Duration,
}

impl Window {
    pub(super) fn load(&self, commands: usize) -> Load {
        Load { worked: self.worked, applied: self.applied, commands }
    }

    pub(super) fn on_reply(&mut self, sent_with: Load) {
        self.last_reply = Some(sent_with);
    }

    /// Counts a time as work that belongs to no batch.
    pub(super) fn on_delay(&mut self, time: Duration) {
        self.worked += time;
    }

    /// Takes the duration of a batch, after its replies.
    pub(super) fn on_batch(&mut self, commands: usize, time: Duration) {
        if commands <= SMALL_BATCH {
            self.overhead = time;
        }
        self.worked += time;
        self.applied = self.applied.wrapping_add(commands);
        if let Some(Load { worked, applied, commands }) = self.last_reply.take() {
            let applied = self.applied.wrapping_sub(applied);
            self.measured = Load { worked: self.worked - worked, applied, commands };
        }
    }

    /// Returns how many commands may be in progress, including one with this timeout. That is at least one.
    pub(super) fn size(&self, timeout: Duration) -> usize {
        self.size_for(INITIAL, MAX_WORK, timeout)
    }

    /// Like [`size`](Window::size), for a writer that may leave slower replicas behind.
    pub(super) fn cautious_size(&self, timeout: Duration) -> usize {
        self.size_for(INITIAL / CAUTION as usize, MAX_WORK / CAUTION, timeout)
    }

    fn size_for(&self, initial: usize, max_work: Duration, timeout: Duration) -> usize {
        let Load { worked, applied, commands } = self.measured;
        let most = initial.max(GROWTH * commands);
        if worked.is_zero() {
            return most;
        }
        // A command waits for two batches: the one in progress, and its own. With an aim of only twice their
        // overhead, no time would be left for the batches to grow.
        let aim = (timeout / 8).min(max_work).max((timeout / 2).min(3 * self.overhead));
        // Behind the flood of another node, one or two commands at a time are too few for even a quiet one.
        let commands = commands.max(applied.min(SMALL_BATCH));
        let fitting = commands as f64 * aim.div_duration_f64(worked);
        // The extra command lets a node with a small share gain on the others, until all have the same.
        most.min((fitting.round() as usize).saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, INITIAL, Window};

    const TIMEOUT: Duration = Duration::from_secs(8);

    fn size_after(window: &mut Window, commands: usize, millis: u64) -> usize {
        window.on_reply(window.load(commands));
        window.on_batch(commands, Duration::from_millis(millis));
        window.size(TIMEOUT)
    }

    #[test]
    fn window_holds_the_work_of_an_eighth_of_the_timeout() {
        let mut window = Window::default();
        assert_eq!(window.size(TIMEOUT), INITIAL);
        assert_eq!(size_after(&mut window, 200, 2000), 101);
        assert_eq!(
            [TIMEOUT / 4, TIMEOUT * 100, Duration::ZERO].map(|timeout| window.size(timeout)),
            [26, 101, 1]
        );
    }

    #[test]
    fn quiet_node_keeps_a_few_commands_behind_the_work_of_others() {
        let mut window = Window::default();
        window.on_reply(window.load(1));
        window.on_batch(50, Duration::from_secs(2));
        assert_eq!(window.size(TIMEOUT), 3);
    }

    #[test]
    fn window_grows_if_each_batch_is_slow_whatever_its_size() {
        let mut window = Window::default();
        let size = (0..6).fold(1, |size, _| size_after(&mut window, size, 1500));
        assert!(size > INITIAL, "{size}");
    }

    #[test]
    fn slow_command_is_forgotten_with_the_next_one_and_the_window_grows_in_steps() {
        let mut window = Window::default();
        assert_eq!(size_after(&mut window, 1, 60_000), 1);
        assert_eq!(size_after(&mut window, 1, 1), INITIAL);
        assert_eq!(size_after(&mut window, INITIAL, 1), 4 * INITIAL);
    }
}
