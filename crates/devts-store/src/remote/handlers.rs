//! The requests that other nodes send to a store, and their handlers.

use super::refusals::admit_write;
use super::serving::{client_of_sender, serve};
use crate::client::{Client, TIMEOUT};
use crate::error::StoreError;
use crate::format::frozen_texts;
use crate::lease::LeaseClient;
use crate::raft::message::{ClientResponse, ProposalPosition, Propose};
use crate::server::Server;
use crate::server::context::Cx;
use crate::status::leader::KnownLeader;
use crate::storage::map::{Precondition, Versioned, Write};
use crate::storage::record::Position;
use crate::support::remote::{self, PAGE_BYTES, WatchMessage};
use crate::waiters::watchers::Change;
use bytes::Bytes;
use devts::handlers::Reply;
use devts::toolkit::extension;
use devts::{Channel, Cluster, Error, Event};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Requests one entry, or a page of entries. CBOR has named fields, which keeps the request compatible across
/// releases.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.read", codec = "cbor", reply = Page, background)]
pub(crate) struct ReadRequest {
    /// The key, or the key prefix if `is_prefix` is set.
    pub(super) key: String,
    pub(super) is_prefix: bool,
    /// The last key of the previous page.
    pub(super) after: Option<String>,
    /// The timeout in milliseconds.
    #[serde(rename = "time")]
    pub(super) timeout_millis: u64,
}

/// One page of entries, sorted by key.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(super) entries: Vec<(String, Versioned)>,
    pub(super) more: bool,
}

/// Sets or deletes a key. The response is the new version, or `None` if `if_version` did not match.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.write", codec = "cbor", reply = Option<u64>, background)]
pub(crate) struct WriteRequest {
    pub(super) key: String,
    pub(super) value: Option<Bytes>,
    pub(super) if_version: Option<u64>,
    /// The timeout in milliseconds.
    #[serde(rename = "time")]
    pub(super) timeout_millis: u64,
}

/// Deletes the stored state of a lease. The response is `false` if a node holds the lease.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.forget", codec = "cbor", reply = bool, background)]
pub(crate) struct ForgetLeaseRequest {
    pub(super) name: String,
    // The two defaults are part of the schema fingerprint, although every sender sets these fields.
    /// The timeout in milliseconds.
    #[serde(default, rename = "time")]
    pub(super) timeout_millis: u64,
    /// Whether to reset only the `once` number, even if the lease is held.
    #[serde(default, rename = "numbers")]
    pub(super) only_renumber: bool,
}

/// Opens a channel that streams all later changes of keys with this prefix.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.follow", codec = "cbor", background)]
pub(crate) struct WatchRequest {
    pub(super) prefix: String,
}

impl ReadRequest {
    pub(crate) fn respond(self, reply: Reply<Page>, cx: &mut Cx) {
        let store = client_of_sender(self.timeout_millis, cx);
        serve(
            reply,
            cx,
            async move { self.page(&store).await.map_err(|error| frozen_texts::encode(&error)) },
        );
    }

    async fn page(self, store: &Client) -> Result<Page, StoreError> {
        if !self.is_prefix {
            let found = store.get(&self.key).await?;
            return Ok(Page {
                entries: found.map(|value| (self.key, value)).into_iter().collect(),
                more: false,
            });
        }
        let mut page = Page::default();
        let mut bytes = 0;
        for (key, value) in store.scan(&self.key).await? {
            if self.after.as_ref().is_some_and(|after| key <= *after) {
                continue;
            }
            if bytes >= PAGE_BYTES {
                page.more = true;
                break;
            }
            bytes += key.len() + value.value.len() + 16;
            page.entries.push((key, value));
        }
        Ok(page)
    }
}

impl WriteRequest {
    pub(crate) fn respond(self, reply: Reply<Option<u64>>, cx: &mut Cx) {
        let guard = match admit_write(cx) {
            Ok(guard) => guard,
            Err(error) => return reply.fail(frozen_texts::encode(&error)),
        };
        let store = client_of_sender(self.timeout_millis, cx);
        let precondition = self.if_version.map_or(Precondition::Always, Precondition::Version);
        let put = store.put(Write { key: self.key, value: self.value, precondition });
        serve(reply, cx, async move {
            let _guard = guard;
            match put.await {
                Ok(version) => Ok(Some(version)),
                Err(StoreError::Changed { .. }) => Ok(None),
                Err(error) => Err(frozen_texts::encode(&error)),
            }
        });
    }
}

impl ForgetLeaseRequest {
    pub(crate) fn respond(self, reply: Reply<bool>, cx: &mut Cx) {
        let lease = LeaseClient::new(Client::new(cx.handle()), &self.name);
        let forget = cx.with_timeout(Duration::from_millis(self.timeout_millis), async move {
            match self.only_renumber {
                true => lease.renumber().await.map(|()| true),
                false => lease.forget().await,
            }
        });
        serve(reply, cx, async move {
            match forget.await {
                Ok(forgotten) => forgotten.map_err(|error| frozen_texts::encode(&error)),
                Err(_) => Err(Error::msg(
                    "timed out: the last holder of the lease may still have it. Use a timeout of at least \
                     1.25 times the lease duration",
                )),
            }
        });
    }
}

impl WatchRequest {
    pub(crate) fn respond(self, server: &mut Server, channel: Channel<WatchMessage, ()>, cx: &Cx) {
        let changes = server.watch(self.prefix);
        let to_change = |Change { key, value }| remote::Change { key, value: value.map(|value| value.value) };
        cx.spawn(remote::forward_changes(Cluster::clone(cx), missing_leader, changes, channel, to_change));
    }
}

/// A replica without a leader stays in the load balancer, but cannot know whether its peers commit writes.
fn missing_leader(node: &Cluster) -> Option<&'static str> {
    extension::<KnownLeader>(node).get().is_none().then_some("it has no leader")
}

/// Handles a write that a node of this store has sent to its leader. Returns the position of the write in the
/// log.
pub(crate) fn write(
    server: &mut Server,
    write: Write,
    reply: Reply<ClientResponse>,
    cx: &mut Cx,
) -> Option<Position> {
    if reply.is_awaited() || server.would_append(&write, cx.from()) {
        return server.propose(write, reply, cx);
    }
    // A node that stops while there is no leader sends its lease releases to all peers. It cannot retry them,
    // so this node does that on its behalf.
    if matches!(write.precondition, Precondition::StartsWith(_)) {
        let client = Client::new(cx.handle());
        cx.spawn(async move { _ = client.write(write, TIMEOUT).await });
    }
    None
}

/// Like [`write()`], and also reports the position of the write to the sender.
pub(crate) fn propose(server: &mut Server, propose: Propose, reply: Reply<ClientResponse>, cx: &mut Cx) {
    if let Some(at) = write(server, propose.write, reply, cx) {
        _ = cx.send(cx.from(), ProposalPosition { id: propose.id, at });
    }
}
