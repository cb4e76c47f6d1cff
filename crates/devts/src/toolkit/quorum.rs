//! A request to several nodes that completes at a quorum of replies.

use super::lazy::Lazy;
use super::requests::is_leaving;
use crate::api::cluster::Cluster;
use crate::api::request::{Request, RequestError};
use crate::message::event::Event;
use crate::node_core::turn;
use crate::sync::oneshot::{Sender, oneshot};
use devts_proto::NodeId;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use log::Level;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// # Requests to a quorum
impl Cluster {
    /// Sends a request to all `nodes` in parallel, and returns as soon as `quorum` of them have replied. The
    /// result has the replies so far, each with its node.
    ///
    /// The list may include this node, and a node that is listed twice counts once. Nothing is retried.
    ///
    /// The remaining requests continue in the background until their [timeout](RequestQuorum::timeout), so a
    /// write normally reaches every replica. A node that cannot keep up refuses them in favour of this
    /// node's other requests, and one whose outgoing buffer is still full when this call returns is left
    /// out. Each request that misses its node is logged and counted in
    /// [`quorum_misses`](crate::stats::NodeCounters::quorum_misses). Your store has to repair such replicas.
    ///
    /// # Errors
    ///
    /// * [`RequestError::NoQuorum`] as soon as the quorum is out of reach. The error of a handler counts as a
    ///   failure, not as a reply. Nothing is rolled back on the nodes that have succeeded.
    /// * [`RequestError::Deadlock`] if a turn awaits the call and lists its own node. Pass the future to
    ///   [`Context::then`](crate::Context::then) instead.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the handlers may still run.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts::{Cluster, NodeId};
    /// # use serde::{Deserialize, Serialize};
    /// #[derive(Clone, Serialize, Deserialize, devts::Event)]
    /// #[event("notes.version", reply = u64)]
    /// struct Version(String);
    ///
    /// async fn newest(node: &Cluster, replicas: [NodeId; 3], key: &str) -> devts::Result<u64> {
    ///     let replies = node.request_quorum(replicas, 2, Version(key.into())).await?;
    ///     Ok(replies.into_iter().map(|(_node, version)| version).max().unwrap_or(0))
    /// }
    /// ```
    pub fn request_quorum<E: Event + Clone>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        quorum: usize,
        event: E,
    ) -> RequestQuorum<E> {
        RequestQuorum(Lazy::new(Round::new(self, nodes.into_iter().collect(), quorum), event))
    }
}

/// The future returned by [`Cluster::request_quorum`]. It does not borrow the node.
#[must_use = "the requests are not sent until this is awaited"]
pub struct RequestQuorum<E: Event>(Lazy<Round, E, Vec<(NodeId, E::Reply)>>);

impl<E: Event> RequestQuorum<E> {
    /// Sets how long each node may take to reply. The default is `Config::request_timeout`.
    pub fn timeout(mut self, timeout: Duration) -> RequestQuorum<E> {
        self.0.settings.timeout = timeout;
        self
    }
}

impl<E: Event + Clone> Future for RequestQuorum<E> {
    type Output = Result<Vec<(NodeId, E::Reply)>, RequestError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(cx, |round, event| Box::pin(round.run(event)))
    }
}

impl<E: Event> fmt::Debug for RequestQuorum<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestQuorum {{ {} to {:?} }}", E::NAME, self.0.settings.nodes)
    }
}

type Verdict<E> = Result<Vec<(NodeId, <E as Event>::Reply)>, RequestError>;

#[derive(Clone)]
struct Round {
    cluster: Cluster,
    nodes: Vec<NodeId>,
    quorum: usize,
    timeout: Duration,
}

impl Round {
    fn new(cluster: &Cluster, mut nodes: Vec<NodeId>, quorum: usize) -> Round {
        nodes.sort_unstable();
        nodes.dedup();
        Round { cluster: cluster.clone(), nodes, quorum, timeout: cluster.core.config.request_timeout }
    }

    fn no_quorum(&self, errors: Vec<RequestError>) -> RequestError {
        RequestError::NoQuorum { quorum: self.quorum, nodes: self.nodes.len(), errors }
    }

    /// The requests start in the caller's task, which keeps them in order with its other calls. They then
    /// move to a task of their own, because dropping a request would withdraw it.
    async fn run<E: Event + Clone>(self, event: E) -> Verdict<E> {
        let core = self.cluster.core.clone();
        if self.nodes.len() < self.quorum {
            return Err(self.no_quorum(Vec::new()));
        }
        if self.nodes.contains(&core.node) && turn::blocks_node(&core) {
            return Err(RequestError::Deadlock { to: core.node, name: E::NAME });
        }
        let (sender, verdict) = oneshot();
        let verdict = match select(self.request_all(event, sender).boxed(), verdict).await {
            Either::Left(((), verdict)) => verdict.await,
            Either::Right((verdict, remaining)) => {
                core.spawn(remaining);
                verdict
            }
        };
        verdict.expect("the verdict is sent before the requests complete")
    }

    async fn request_all<E: Event + Clone>(self, event: E, verdict: Sender<Verdict<E>>) {
        let cluster = &self.cluster;
        let request =
            move |to: &NodeId| (*to, cluster.request(*to, event.clone()).timeout(self.timeout).of_quorum());
        let mut pending: Vec<_> = self.nodes.iter().map(request).collect();
        let (replies, errors) = self.decide(&mut pending).await;
        // In a turn, a request does not wait for a full buffer.
        for (node, _) in errors.iter().filter(|(_, error)| matches!(error, RequestError::Full { .. })) {
            cluster.core.report_overload_of(*node);
        }
        // No caller waits for the rest, so only the outbox keeps them from piling up behind a slow node.
        let unsent = pending.extract_if(.., |(_, request)| request.is_unsent());
        let left_out: Vec<NodeId> = unsent.map(|(node, _)| node).collect();
        left_out.iter().for_each(|node| cluster.core.report_overload_of(*node));
        pending.iter_mut().for_each(|(_, request)| request.leave_behind());

        let has_quorum = replies.len() >= self.quorum;
        if has_quorum {
            errors.iter().for_each(|(node, error)| self.report_miss(E::NAME, *node, error));
            left_out.iter().for_each(|&to| self.report_miss(E::NAME, to, &RequestError::Full { to }));
            verdict.send(Ok(replies));
        } else {
            verdict.send(Err(self.no_quorum(errors.into_iter().map(|(_, error)| error).collect())));
        }
        for (node, request) in pending {
            // After `NoQuorum`, the caller knows that the write is incomplete.
            if let Err(error) = request.await
                && has_quorum
            {
                self.report_miss(E::NAME, node, &error);
            }
        }
    }

    /// Waits until the quorum is reached or out of reach, and returns the replies and the errors so far.
    /// Their requests are removed from `pending`.
    async fn decide<E: Event>(
        &self,
        pending: &mut Vec<(NodeId, Request<'_, E>)>,
    ) -> (Vec<(NodeId, E::Reply)>, Vec<(NodeId, RequestError)>) {
        let mut replies = Vec::new();
        let mut errors = Vec::new();
        poll_fn(|cx| {
            pending.retain_mut(|(node, request)| {
                match request.poll_unpin(cx) {
                    Poll::Ready(Ok(reply)) => replies.push((*node, reply)),
                    Poll::Ready(Err(error)) => errors.push((*node, error)),
                    Poll::Pending => return true,
                }
                false
            });
            let is_decided = replies.len() >= self.quorum || replies.len() + pending.len() < self.quorum;
            if is_decided { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        (replies, errors)
    }

    /// Counts and logs the failure of a request that no caller learns of.
    fn report_miss(&self, name: &str, node: NodeId, error: &RequestError) {
        // The request has arrived, and its handler has run.
        if matches!(error, RequestError::Remote { .. } | RequestError::Decode { .. }) {
            return;
        }
        let core = &self.cluster.core;
        core.counted().quorum_misses += 1;
        // A departure is part of every deployment, and has a log line of its own.
        let level = if is_leaving(&self.cluster, node) { Level::Info } else { Level::Warn };
        let text = format!("`{name}` has reached its quorum, but node {node} may have missed it: {error}");
        core.log_problem(level, "devts::node", &format!("quorum miss {name} {level}"), text);
    }
}
