//! Runs a scripted workload on a simulated store, and classifies the results of its calls.

use super::stores::checked;
use crate::load::Outcome;
use devts::sim::{Faults, Place, Run, Shared, Sim, seeds};
use devts::{Builder, Result};
use devts_store::{Machine, RemoteStore, Store, StoreError};
use std::time::Duration;

/// Runs a workload without random faults, and fails the test unless it completes within `seconds`.
pub fn completes_within<M, F, W>(sim: &mut Sim<Store<M>>, seconds: u64, work: W)
where
    M: Machine,
    W: FnOnce(Run<Store<M>>) -> F + Send + 'static,
    F: Future<Output = Result> + Send + 'static,
{
    sim.faults(Faults::none());
    sim.lasting(Duration::from_secs(seconds));
    let ends = Shared::<bool>::default();
    let is_over = ends.clone();
    sim.eventually("the workload has completed", Duration::ZERO, move || is_over.get());
    sim.workload(async move |run| {
        work(run).await?;
        ends.set(true);
        Ok(())
    });
}

/// A simulation that consists only of the nodes of a store and one workload for [`completes_within`].
#[must_use]
pub struct Scripted<M: Machine> {
    seeds: u64,
    add_nodes: Box<AddNodes<M>>,
}

type AddNodes<M> = dyn Fn(&mut Sim<Store<M>>) + Sync;

impl<M: Machine> Scripted<M> {
    /// Prepares a run with one random seed, on nodes that `start` creates.
    pub fn on(nodes: usize, start: fn(&Place) -> Builder<Store<M>>) -> Scripted<M> {
        Scripted { seeds: 1, add_nodes: Box::new(move |sim| _ = sim.joining(nodes, start)) }
    }

    /// Prepares a run with one random seed, on nodes that are [`checked`].
    pub fn checked(nodes: usize) -> Scripted<M> {
        Scripted { seeds: 1, add_nodes: Box::new(move |sim| _ = checked(sim, nodes)) }
    }

    pub fn seeds(self, seeds: u64) -> Scripted<M> {
        Scripted { seeds, ..self }
    }

    #[track_caller]
    pub fn within<F, W>(self, seconds: u64, work: W)
    where
        W: FnOnce(Run<Store<M>>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Result> + Send + 'static,
    {
        seeds(self.seeds).check(|sim| {
            (self.add_nodes)(sim);
            completes_within(sim, seconds, work.clone());
        });
    }
}

pub fn outcome<T>(result: std::result::Result<T, StoreError>) -> Outcome {
    match result {
        Ok(_) => Outcome::Served,
        Err(StoreError::Busy) => Outcome::Busy,
        Err(StoreError::Unknown | StoreError::Stopped) => Outcome::Unknown,
        Err(_) => Outcome::OtherError,
    }
}

/// Like [`outcome`], for a call of a [`RemoteStore`].
pub fn remote_outcome<T>(result: std::result::Result<T, StoreError>) -> Outcome {
    match result {
        Ok(_) => Outcome::Served,
        Err(StoreError::Busy) => Outcome::Busy,
        Err(error) if RemoteStore::may_have_happened(&error) => Outcome::Unknown,
        Err(_) => Outcome::OtherError,
    }
}
