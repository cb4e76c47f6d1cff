//! Lets the calls of a [`RemoteStore`] wait at their own node, while the store's node has enough of them.

use super::RemoteStore;
use super::errors::as_sent_by;
use crate::error::StoreError;
use crate::support::gate::{Applicant, Gate, Refused, Ticket};
use crate::support::overload::Excess;
use crate::support::sync::lock;
use devts::NodeId;
use devts::errors::RequestError;
use devts::toolkit::extension;
use devts_proto::sorted::SortedMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The gate for each node with calls in progress. All clients of one node share its limit of open requests,
/// and so they share these.
#[derive(Default)]
struct Gates(Mutex<SortedMap<NodeId, Arc<Gate>>>);

impl Gates {
    fn get(&self, node: NodeId) -> Arc<Gate> {
        let mut gates = lock(&self.0);
        gates.retain(|other, gate| *other == node || Arc::strong_count(gate) > 1);
        gates.entry(node).or_default().clone()
    }
}

impl RemoteStore {
    /// Waits until a request of this size may be sent to `node`.
    pub(super) async fn admit(
        &self,
        node: NodeId,
        bytes: usize,
        started: Duration,
    ) -> Result<Ticket, RequestError> {
        // The rest is for the status, and with it for finding the leader.
        let requests = self.cluster.config().engine.requests;
        let call = Applicant { bytes, limit: requests - requests / 16, started, timeout: self.timeout };
        let gate = extension::<Gates>(&self.cluster).get(node);
        gate.enter(&self.cluster, call).await.map_err(|refused| match refused {
            Refused::Congested => {
                gate.report_refusal(&self.cluster, Excess::RemoteCalls);
                RequestError::Busy { to: node }
            }
            Refused::Stalled => as_sent_by(node, &StoreError::NoMajority),
        })
    }
}
