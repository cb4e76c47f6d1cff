//! Runs the call of another node in a task, for as long as that node waits for it.

use crate::client::Client;
use crate::error::StoreError;
use crate::format::frozen_texts;
use crate::server::context::Cx;
use devts::Cluster;
use devts::handlers::Reply;
use futures_util::future::{Either, select};
use serde::Serialize;
use std::pin::pin;
use std::time::Duration;

/// How often a call checks whether its client still waits.
const POLL: Duration = Duration::from_millis(250);

/// Returns the client that makes the calls for the sender of the current request.
pub(super) fn client_of_sender(timeout_millis: u64, cx: &Cx) -> Client {
    Client::new(cx.handle()).within(Duration::from_millis(timeout_millis)).on_behalf_of(cx.from())
}

/// Responds with the result of `call`, or drops the call once its result is no longer awaited.
pub(super) fn serve<R: Serialize + 'static>(
    reply: Reply<R>,
    cx: &Cx,
    call: impl Future<Output = devts::Result<R>> + Send + 'static,
) {
    let node = Cluster::clone(cx);
    cx.spawn(async move {
        let result = match select(pin!(call), pin!(abandoned(&reply, &node))).await {
            Either::Left((result, _)) => result,
            // A write may be in the Raft log already. If the client does get this response, for example after
            // a partition, it must not send the write again.
            Either::Right(_) => Err(frozen_texts::encode(&StoreError::Unknown)),
        };
        match result {
            Ok(response) => reply.send(response),
            Err(error) => reply.fail(error),
        }
    });
}

async fn abandoned<R: Serialize>(reply: &Reply<R>, node: &Cluster) {
    loop {
        node.sleep(POLL).await;
        if !reply.is_awaited() {
            return;
        }
    }
}
