//! Diagnostic queries to other members. The member's driver responds to them without running a handler.

use crate::api::cluster::Cluster;
use crate::api::request::RequestError;
use crate::diagnostics::queries::{EchoQuery, EventsQuery, NodesQuery, StatsQuery, Topic, WhyQuery};
use crate::diagnostics::remote::{HandledEvent, KnownNode, StatsFrom, WhyFrom};
use crate::message::bytes::Bytes;
use crate::message::event::{self, Event};
use crate::queues::command::Command;
use crate::sync::oneshot::oneshot;
use devts_codec::encode::WithCodec;
use devts_proto::NodeId;

/// # Diagnostics of other members
impl Cluster {
    /// Returns all nodes that `member` knows of: the members of its view, including itself, and nodes that
    /// have failed or left.
    ///
    /// ```
    /// # use devts::{Node, Result};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # fn main() -> Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// let guest = devts::Process::new(node.address()).join_as_guest(Quiet).await?;
    /// let known = guest.nodes_of(node.id()).await?;
    /// assert!(known.iter().any(|known| known.id == node.id()));
    /// # guest.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`Cluster::request`]. `NoHandler` means that the member runs a release
    /// of devts that does not support this query, and `Busy` that it is receiving too many queries.
    #[doc(hidden)]
    pub async fn nodes_of(&self, member: NodeId) -> Result<Vec<KnownNode>, RequestError> {
        self.query(member, Topic::Nodes, NodesQuery {}).await
    }

    /// Explains why `node` is, or is not, in the view of `member`. This is the remote version of
    /// [`Cluster::why`].
    ///
    /// # Errors
    ///
    /// See [`Cluster::nodes_of`].
    #[doc(hidden)]
    pub async fn why_from(&self, member: NodeId, node: NodeId) -> Result<WhyFrom, RequestError> {
        self.query(member, Topic::Why, WhyQuery { node }).await
    }

    /// Returns the queue lengths, peers and counters of `member`. This is the remote version of
    /// [`Cluster::stats`].
    ///
    /// # Errors
    ///
    /// See [`Cluster::nodes_of`].
    #[doc(hidden)]
    pub async fn stats_of(&self, member: NodeId) -> Result<StatsFrom, RequestError> {
        self.query(member, Topic::Stats, StatsQuery {}).await
    }

    /// Returns the events that `member` has handlers for.
    ///
    /// # Errors
    ///
    /// See [`Cluster::nodes_of`].
    #[doc(hidden)]
    pub async fn events_of(&self, member: NodeId) -> Result<Vec<HandledEvent>, RequestError> {
        self.query(member, Topic::Events, EventsQuery {}).await
    }

    /// Sends `data` to `member`, which responds immediately without running a handler. Use this to measure a
    /// link's latency or throughput.
    ///
    /// # Errors
    ///
    /// See [`Cluster::nodes_of`].
    pub async fn echo(&self, member: NodeId, data: Bytes) -> Result<(), RequestError> {
        self.query(member, Topic::Echo, EchoQuery { data }).await
    }

    pub(crate) async fn query<E: Event>(
        &self,
        member: NodeId,
        topic: Topic,
        request: E,
    ) -> Result<E::Reply, RequestError> {
        if member != self.id() {
            return self.request(member, request).await;
        }
        let (tx, answer) = oneshot();
        let body = WithCodec(E::CODEC, &request).to_vec().map_err(RequestError::Encode)?;
        self.core.command_now(Command::Query { topic, body, tx });
        let answer = answer.await.ok_or(RequestError::Stopped)?;
        let answer = answer.map_err(|text| RequestError::Remote { to: member, text })?;
        event::decode::<E, E::Reply>(&answer).map_err(|source| RequestError::Decode { to: member, source })
    }
}
