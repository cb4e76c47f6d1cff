//! `Target`: the queue that a push goes to, in a local replica or behind a node of the store.

use super::fingerprint::Fingerprint;
use crate::queue::capacity::{Capacity, Usage};
use crate::queue::error::QueueError;
use crate::queue::header::Lane;
use crate::queue::logging;
use crate::queue::machine::Queues;
use crate::queue::machine::command::{Batch, Command, Operation, PushReply, Response};
use crate::queue::machine::inspect::Query;
use bytes::Bytes;
use devts::Cluster;
use devts::codecs::Codec;
use devts::toolkit::to_cbor_unchecked;
use devts_store::__private::{Effect, call_machine};
use devts_store::{Machine, RemoteStore, StoreError, StoreHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Display;

pub(crate) enum Access {
    Local(StoreHandle<Queues>),
    Remote(RemoteStore),
}

pub(crate) struct Target {
    pub(crate) access: Access,
    pub(crate) queue: String,
    /// The caller's setting.
    pub(crate) capacity: Option<Capacity>,
    pub(crate) fingerprint: Fingerprint,
}

impl Target {
    pub(super) fn node(&self) -> &Cluster {
        match &self.access {
            Access::Local(store) => store.node(),
            Access::Remote(store) => store.cluster(),
        }
    }

    /// Returns what the queue holds. The result can be slightly out of date.
    pub(super) async fn usage(&self, lane: Option<Lane>) -> Result<Usage, QueueError> {
        let queue = self.queue.clone();
        match &self.access {
            Access::Local(store) => {
                Ok(store.read_local(move |queues| queues.usage_with_lane(&queue, lane)).await?)
            }
            Access::Remote(store) => {
                let response =
                    call_remotely(store, Effect::Read, encode(&Query::Usage { queue, lane })).await?;
                Codec::Cbor.decode(&response).map_err(|error| unreadable(error, false))
            }
        }
    }

    pub(super) async fn push(&self, batch: Batch) -> Result<PushReply, QueueError> {
        let operation = Operation::PushAll { queue: self.queue.clone(), batch };
        match &self.access {
            Access::Local(store) => match store.apply(Command(operation)).await?.0 {
                Response::Pushed(reply) => Ok(reply),
                Response::Claims(_) | Response::Count(_) => unreachable!("not a response to a push"),
            },
            Access::Remote(store) => {
                let reply = apply_remotely(store, &operation).await?;
                Codec::Cbor.decode(&reply).map_err(|error| unreadable(error, true))
            }
        }
    }

    /// Applies a command whose reply is not needed.
    pub(super) async fn apply(&self, operation: Operation) -> Result<(), QueueError> {
        match &self.access {
            Access::Local(store) => Ok(store.apply(Command(operation)).await.map(drop)?),
            Access::Remote(store) => apply_remotely(store, &operation).await.map(drop),
        }
    }

    /// Logs a warning about this queue, throttled separately for each `topic`.
    pub(super) fn warn(&self, topic: &str, text: impl Display) {
        logging::warn(self.node(), module_path!(), &self.queue, topic, text);
    }
}

fn encode(message: &(impl Serialize + DeserializeOwned)) -> Bytes {
    to_cbor_unchecked(message).expect("strings, bytes and numbers always encode").into()
}

async fn apply_remotely(store: &RemoteStore, operation: &Operation) -> Result<Bytes, QueueError> {
    call_remotely(store, Effect::Write, encode(operation)).await
}

async fn call_remotely(store: &RemoteStore, effect: Effect, payload: Bytes) -> Result<Bytes, QueueError> {
    call_machine(store, Queues::NAME, effect, payload).await.map_err(|error| match error {
        StoreError::NotYet { .. } | StoreError::Busy => QueueError::Store(error),
        error => {
            let may_be_queued = effect == Effect::Write && RemoteStore::may_have_happened(&error);
            QueueError::Remote { reason: error.to_string(), may_be_queued }
        }
    })
}

fn unreadable(error: impl Display, may_be_queued: bool) -> QueueError {
    let reason = format!("the instance runs another release, whose response cannot be decoded: {error}");
    QueueError::Remote { reason, may_be_queued }
}
