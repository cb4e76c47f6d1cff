//! Commits a worker's exchange.

use super::context::Context;
use crate::queue::machine::command::{Command, Exchange, Operation, Response, WorkerClaims};
use devts_store::StoreError;

pub(super) async fn commit(context: &Context, exchange: Exchange) -> Result<WorkerClaims, StoreError> {
    let queue = context.queue.clone();
    let limits = context.policy.queue.run_limits;
    let reply = context.store.apply(Command(Operation::LimitedExchange { queue, exchange, limits })).await?;
    let Response::Claims(claims) = reply.0 else { unreachable!("not a response to an exchange") };
    Ok(claims)
}
