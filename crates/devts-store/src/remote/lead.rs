//! The request with which `devts store lead` makes a node the leader.

#![allow(missing_docs, reason = "these items are public only for the `devts` command")]

use super::serving::serve;
use crate::client::Client;
use crate::server::context::Cx;
use devts::Event;
use devts::handlers::Reply;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Asks the receiver to take over the leadership of its store. It responds once it leads.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.lead", codec = "cbor", reply = (), background)]
pub struct LeadRequest {
    pub timeout: Duration,
}

impl LeadRequest {
    pub(crate) fn respond(self, reply: Reply<()>, cx: &Cx) {
        let store = Client::new(cx.handle()).within(self.timeout);
        serve(reply, cx, async move { Ok(store.take_leadership().await?) });
    }
}
