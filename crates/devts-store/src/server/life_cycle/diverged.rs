//! The notice with which a replica that differs from a majority stops, so that the status of its peers says
//! why it is missing.

use super::known::Known;
use crate::server::context::Cx;
use crate::storage::record::DiskId;
use devts::Event;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

/// The sender is stopping, because its state differs from a majority's.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.diverged", codec = "cbor", reply = (), background)]
pub(crate) struct DivergenceNotice {
    pub(in crate::server) disk: DiskId,
}

pub(super) fn notify_peers(known: &Known, cx: &Cx) -> impl Future<Output = ()> + Send + use<> {
    let node = cx.handle();
    let disk = known.me;
    let peers: Vec<_> = known.members.nodes().collect();
    async move {
        join_all(
            peers.iter().map(|peer| node.request(*peer, DivergenceNotice { disk }).timeout(NOTICE_TIMEOUT)),
        )
        .await;
    }
}
