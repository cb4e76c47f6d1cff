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
