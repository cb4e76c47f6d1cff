//! Defines `Release`, through which the simulator starts a user's program, writes to it and reads from it.

use crate::error::{Error, Result};
use crate::process::Process;
use devts_rt::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One release of your program, for [`Sim::releases`](crate::sim::Sim::releases), which has an example.
///
/// A value of this type is a running instance, and holds the handles of its nodes. All methods run on the
/// instance's machine, so a crash cancels them.
///
/// # What a run does
///
/// Each run starts on the old release, goes through some of these deployments in random order, and ends on
/// the new release:
///
/// | Deployment | What happens |
/// |---|---|
/// | Rolling upgrade, rollback | One instance at a time restarts with its disk. Some are reversed half-way |
/// | Replacement | Instances with new addresses and empty disks take over, one at a time or all together. This can also be the upgrade, but never a rollback |
///
/// The simulated platform sends SIGTERM only while all instances pass `can_serve()`, and SIGKILL 30 s later.
/// The usual faults occur meanwhile, and in a third of the runs all machines are short of CPU time
/// throughout. A fault of `n1` also affects its replacements, which are `n4`, `n7` and so on if there are
/// three instances.
///
/// | A run fails if | Except |
/// |---|---|
/// | An instance exits unasked | After a full disk, a retryable error of a join, `Minority` or `ClockSetBack`. It is then restarted |
/// | A stop returns an error, or needs SIGKILL | During or just after an outage, such as a partition or a crash. A busy machine is no outage |
/// | A deployment stalls, or an instance accepts no write in the end | |
/// | After a rollback, a key from before the first deployment is missing | If the old release has no `read` |
/// | An acknowledged write is missing or has changed, or the replicas differ | |
///
/// An outage can keep a stopping instance from handing over its data. The simulator then keeps the disk,
/// restarts the instance, and replaces it after the outage. Your platform may delete the disk instead.
///
/// In a failure report, `seen` lists the deployments, and `notes` the last starts and stops.
pub trait Release: Sized + Send + Sync + 'static {
    /// Whether the previous release can return after all instances have run this one.
    ///
    /// Set it to `false` if [`write`](Release::write) uses a new command of a store. Upgrades are then only
    /// rolled back before they have reached the last instance.
    const CAN_ROLL_BACK: bool = true;

    /// Joins the program's nodes, as its `main` does before [`Process::run_until`].
    ///
    /// # Errors
    ///
    /// An error fails the run, unless the disk is full or it is a
    /// [retryable](crate::errors::JoinError::is_retryable) error of a join.
    fn start(process: &Process) -> impl Future<Output = Result<Self>> + Send;

    /// Stores something under `key`, which no other write uses. Returns the value that the new release must
    /// [`read`](Release::read) for this key at the end of the run.
    ///
    /// # Errors
    ///
    /// An error means that the write was not acknowledged. It may then end up on all replicas or on none.
    fn write(&self, key: u64) -> impl Future<Output = Result<String>> + Send;

    /// Returns the keys and values in this instance's replica. The new release must implement it.
    ///
    /// If the old release does too, a rollback must bring back the keys from before the first deployment.
    ///
    /// # Errors
    ///
    /// After an error, the read is retried.
    fn read(&self) -> impl Future<Output = Result<BTreeMap<u64, String>>> + Send {
        async { Err(Error::msg(NO_READ)) }
    }
}

pub(super) const NO_READ: &str = "the new release must implement `Release::read`";

pub(super) type Replica = BTreeMap<u64, String>;

/// A running instance of either release.
pub(super) trait Program: Send + Sync {
    fn write(self: Arc<Self>, key: u64) -> BoxFuture<Result<String>>;
    fn read(self: Arc<Self>) -> BoxFuture<Result<Replica>>;
}

impl<R: Release> Program for R {
    fn write(self: Arc<Self>, key: u64) -> BoxFuture<Result<String>> {
        Box::pin(async move { Release::write(&*self, key).await })
    }

    fn read(self: Arc<Self>) -> BoxFuture<Result<Replica>> {
        Box::pin(async move { Release::read(&*self).await })
    }
}

pub(super) type Start = fn(Process) -> BoxFuture<Result<Arc<dyn Program>>>;

pub(super) fn start<R: Release>(process: Process) -> BoxFuture<Result<Arc<dyn Program>>> {
    Box::pin(async move { Ok(Arc::new(R::start(&process).await?) as Arc<dyn Program>) })
}
