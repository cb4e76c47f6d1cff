//! Runs a scripted workload on a simulated store.

use devts::Result;
use devts::sim::{Faults, Run, Shared, Sim};
use devts_store::{Machine, Store};
use std::time::Duration;

/// Runs a workload without random faults, and fails the test unless it completes within `seconds`.
pub(crate) fn completes_within<M, F, W>(sim: &mut Sim<Store<M>>, seconds: u64, work: W)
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
