//! Questions to a member: which nodes it knows, why one is down, what is waiting in it. The members' drivers answer.

use crate::api::cluster::Cluster;
use crate::api::request::RequestError;
use crate::diagnostics::questions::{AskEcho, AskEvents, AskNodes, AskStats, AskWhy, Topic};
use crate::diagnostics::remote::{HandledEvent, KnownNode, StatsFrom, WhyFrom};
use crate::encode::In;
use crate::queues::command::Command;
use crate::sync::oneshot::oneshot;
use crate::{Bytes, Event};
use devts_proto::NodeId;

impl Cluster {
    /// All nodes that a member knows, itself included: its view, and nodes that failed or left.
    ///
    /// ```
    /// # use devts::{Node, Result};
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # fn main() -> Result { devts::block_on(async {
    /// let node = devts::join((), Quiet).await?;
    /// let guest = devts::join(node.address(), Quiet).guest().await?;
    /// let known = guest.nodes_of(node.id()).await?;
    /// assert!(known.iter().any(|known| known.id == node.id()));
    /// # guest.stop().await?; Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Cluster::request`]. `NoHandler` means that the member runs a release of devts without these answers, and `Busy` that it gets too
    /// many questions.
    pub async fn nodes_of(&self, member: NodeId) -> Result<Vec<KnownNode>, RequestError> {
        self.ask(member, Topic::Nodes, AskNodes {}).await
    }

    /// Explains why a node is in a member's view or not. [`Cluster::why`] is the same for this node.
    ///
    /// # Errors
    ///
    /// As [`Cluster::nodes_of`].
    pub async fn why_from(&self, member: NodeId, node: NodeId) -> Result<WhyFrom, RequestError> {
        self.ask(member, Topic::Why, AskWhy { node }).await
    }

    /// The queues, peers and counters of a member. [`Cluster::stats`] is the same for this node.
    ///
    /// # Errors
    ///
    /// As [`Cluster::nodes_of`].
    pub async fn stats_of(&self, member: NodeId) -> Result<StatsFrom, RequestError> {
        self.ask(member, Topic::Stats, AskStats {}).await
    }

    /// The events that a member handles.
    ///
    /// # Errors
    ///
    /// As [`Cluster::nodes_of`].
    pub async fn events_of(&self, member: NodeId) -> Result<Vec<HandledEvent>, RequestError> {
        self.ask(member, Topic::Events, AskEvents {}).await
    }

    /// Sends data to a member, which answers at once and runs no handler. To measure links.
    ///
    /// # Errors
    ///
    /// As [`Cluster::nodes_of`].
    pub async fn echo(&self, member: NodeId, data: Bytes) -> Result<(), RequestError> {
        self.ask(member, Topic::Echo, AskEcho { data }).await
    }

    async fn ask<E: Event>(
        &self,
        member: NodeId,
        topic: Topic,
        question: E,
    ) -> Result<E::Reply, RequestError> {
        if member != self.id() {
            return self.request(member, question).await;
        }
        let (tx, answer) = oneshot();
        let body = In(E::CODEC, &question).to_vec().map_err(RequestError::Encode)?;
        self.core.ask(Command::Ask { topic, body, tx });
        let answer = answer.await.ok_or(RequestError::Stopped)?;
        let answer = answer.map_err(|text| RequestError::Remote { to: member, text })?;
        E::CODEC.decode(&answer).map_err(|source| RequestError::Decode { to: member, source })
    }
}
