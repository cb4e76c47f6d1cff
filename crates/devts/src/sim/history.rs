//! Records client operations with their start and end times, for the linearizability check at the end of a
//! run.

use devts_sim::World;
use devts_sim::check::register;
use std::fmt::Display;

/// A history of client reads and writes, which is checked for linearizability, key by key, at the end of the
/// run.
///
/// Obtain it from [`super::Run::history`]. Clones share the same history. Record each operation just before
/// you invoke it, and complete the returned value when the response arrives. If you drop the value instead,
/// for example because the node was killed, the checker assumes that the operation may or may not have taken
/// effect.
///
/// Values are compared by their `Display` output. Write a distinct value each time, so that the checker can
/// tell which write a read observed.
///
/// ```
/// # use devts::sim::{Broken, Faults, Run, Sim};
/// # #[derive(Default)]
/// # struct Local(u64); // not replicated, so not linearizable
/// # #[devts::node("local")] impl devts::Node for Local {}
/// let failure = devts::sim::seeds(10).run(|sim: &mut Sim<Local>| {
///     sim.nodes(3, |_| Local::default());
///     sim.faults(Faults::none());
///     sim.workload(async |run: Run<Local>| {
///         let history = run.history();
///         for value in 1..=5 {
///             let Some(node) = run.pick() else { continue };
///             let writing = history.write("client", "x", value);
///             if node.with(move |local, _| local.0 = value).await.is_ok() {
///                 writing.done();
///             }
///             let Some(node) = run.pick() else { continue };
///             let reading = history.read("client", "x");
///             if let Ok(value) = node.with(|local, _| local.0).await {
///                 reading.found(value);
///             }
///         }
///         Ok(())
///     });
/// });
/// let failure = failure.expect_err("the nodes do not replicate the value");
/// assert!(matches!(failure.broken(), Broken::History { .. }), "{failure}");
/// ```
#[derive(Clone, Debug)]
pub struct History {
    log: register::History,
    world: World,
}

impl History {
    pub(crate) fn new(log: register::History, world: World) -> History {
        History { log, world }
    }

    /// Records the start of a write.
    pub fn write(&self, client: impl Display, key: impl Display, value: impl Display) -> Writing {
        Writing(self.log.write(client, key, value, self.world.now()), self.world.clone())
    }

    /// Records the start of an operation that deletes the key.
    pub fn remove(&self, client: impl Display, key: impl Display) -> Writing {
        Writing(self.log.remove(client, key, self.world.now()), self.world.clone())
    }

    /// Records the start of a read.
    pub fn read(&self, client: impl Display, key: impl Display) -> Reading {
        Reading(self.log.read(client, key, self.world.now()), self.world.clone())
    }

    /// Records the start of a compare-and-set from `expected` to `new`. Pass `None` to expect that the key is
    /// absent.
    pub fn compare_and_set<V: Display>(
        &self,
        client: impl Display,
        key: impl Display,
        expected: Option<V>,
        new: V,
    ) -> Comparing {
        let call = self.log.compare_and_set(client, key, expected, new, self.world.now());
        Comparing(call, self.world.clone())
    }
}

/// A write in flight. Dropping it records an unknown outcome: the write may or may not have taken effect.
#[derive(Debug)]
#[must_use = "a dropped write counts as one with an unknown outcome"]
pub struct Writing(register::Writing, World);

impl Writing {
    /// Records that the write was acknowledged.
    pub fn done(self) {
        self.0.returned(self.1.now());
    }

    /// Records that the write was rejected and will never take effect.
    ///
    /// Do not call this after a timeout, where the outcome is unknown. Drop the `Writing` instead.
    pub fn refused(self) {
        self.0.refused(self.1.now());
    }
}

/// A read in flight. If it is dropped, the checker ignores the read.
#[derive(Debug)]
#[must_use = "a dropped read is ignored"]
pub struct Reading(register::Reading, World);

impl Reading {
    /// Records that the read returned `value`.
    pub fn found(self, value: impl Display) {
        self.0.read(self.1.now(), value);
    }

    /// Records that the read found no value for the key.
    pub fn nothing(self) {
        self.0.read_nothing(self.1.now());
    }
}

/// A compare-and-set in flight. Dropping it records an unknown outcome: it may or may not have taken effect.
#[derive(Debug)]
#[must_use = "a dropped compare-and-set counts as one with an unknown outcome"]
pub struct Comparing(register::Comparing, World);

impl Comparing {
    /// Records the response. `set` is `true` if the expected value matched and was replaced.
    pub fn done(self, set: bool) {
        self.0.returned(self.1.now(), set);
    }

    /// Records that the operation was rejected and will never take effect.
    pub fn refused(self) {
        self.0.refused(self.1.now());
    }
}
