//! Queries what the local server knows about itself and its store.

use super::Client;
use crate::error::StoreError;
use crate::server::Server;
use crate::server::context::Cx;
use crate::status::Status;
use crate::status::voter::Voter;
use futures_util::future::BoxFuture;

impl Client {
    pub(crate) fn local_status(&self) -> BoxFuture<'_, Result<Status, StoreError>> {
        Box::pin(self.inspect(|server, cx| {
            let mut status = server.status(cx);
            status.add_runs(server.runs());
            status
        }))
    }

    pub(crate) fn voters(&self) -> BoxFuture<'_, Result<Vec<Voter>, StoreError>> {
        Box::pin(self.inspect(Server::voters))
    }

    async fn inspect<T: Send + 'static>(&self, query: fn(&Server, &Cx) -> T) -> Result<T, StoreError> {
        let turn = self.node.with(move |server, cx| query(server, cx));
        Ok(self.node.with_timeout(self.call_timeout, turn).await.map_err(|_| StoreError::Busy)??)
    }
}
