//! Commits a worker's exchange, also while some instance runs a release that does not know all of it.

use super::context::Context;
use crate::queue::machine::command::{
    Command, Exchange, Operation, Outcome, Response, RunLimits, WorkerClaims,
};
use devts_store::StoreError;

pub(super) async fn commit(context: &Context, exchange: Exchange) -> Result<WorkerClaims, StoreError> {
    let queue = context.queue.clone();
    let limits = context.policy.queue.run_limits;
    let operation = match limits == RunLimits::default() {
        true => Operation::Exchange { queue, exchange: exchange.clone() },
        false => Operation::LimitedExchange { queue, exchange: exchange.clone(), limits },
    };
    let reply = match context.store.apply(Command(operation)).await {
        Err(StoreError::NotYet { .. }) => {
            let exchange = for_older_release(context, exchange).await?;
            context
                .store
                .apply(Command(Operation::Exchange { queue: context.queue.clone(), exchange }))
                .await?
        }
        reply => reply?,
    };
    let Response::Claims(claims) = reply.0 else { unreachable!("not a response to an exchange") };
    Ok(claims)
}

/// Returns the closest exchange that every release can apply. Waiting for the upgrade instead would cost the
/// worker its claims.
async fn for_older_release(context: &Context, mut exchange: Exchange) -> Result<Exchange, StoreError> {
    for report in &mut exchange.reports {
        // This is the only older outcome that has a delay and uses no attempt.
        if let Outcome::Postponed { delay } = report.outcome {
            report.outcome =
                Outcome::Undecodable { error: "its handler postponed it".into(), retry: Some(delay) };
            let text = "some instance runs an older release, so the statistics and alerts count each postponement \
                        as a failure, although it uses no attempt. This ends with the upgrade";
            context.warn("postponements", text);
        }
    }
    let limits = context.policy.queue.run_limits;
    if limits != RunLimits::default() {
        let text = "some instance runs an older release, so more jobs can run than `cluster_concurrency` and \
                    `concurrency_per_key` allow. This ends with the upgrade";
        context.warn("limits", text);
    }
    if let Some(limit) = limits.per_queue {
        let queue = context.queue.clone();
        let worker = exchange.worker;
        let elsewhere =
            context.store.read_local(move |queues| queues.running_elsewhere(&queue, worker)).await?;
        exchange.limit = exchange.limit.min(limit.saturating_sub(elsewhere));
    }
    Ok(exchange)
}
