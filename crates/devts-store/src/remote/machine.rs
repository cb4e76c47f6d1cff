//! Commands and queries that nodes of other kinds send to a state machine.

use super::RemoteStore;
use super::errors::{for_caller, is_outdated, typed};
use super::refusals::admit_write;
use super::route::Effect;
use super::serving::{client_of_sender, serve};
use crate::client::Client;
use crate::error::StoreError;
use crate::error::invalid::{OTHER_MACHINE, UNKNOWN_QUERY};
use crate::format::frozen_texts;
use crate::machine::erased::MachineType;
use crate::server::context::Cx;
use bytes::Bytes;
use devts::__private::ErasedFuture;
use devts::Event;
use devts::errors::RequestError;
use devts::handlers::Reply;
use serde::{Deserialize, Serialize};

/// A command or a query for the state machine. The response is in the machine's own encoding.
#[derive(Debug, Serialize, Deserialize, Event)]
#[event("raft-store.machine", codec = "cbor", reply = Bytes, background)]
pub(crate) struct MachineRequest {
    /// The name of the machine. Another machine might decode the payload by accident.
    name: String,
    is_command: bool,
    payload: Bytes,
    /// The timeout in milliseconds.
    #[serde(rename = "time")]
    timeout_millis: u64,
}

impl MachineRequest {
    pub(crate) fn respond(self, machine_type: MachineType, reply: Reply<Bytes>, cx: &mut Cx) {
        let store = client_of_sender(self.timeout_millis, cx);
        let guard = match self.is_command.then(|| admit_write(cx)).transpose() {
            Ok(guard) => guard,
            Err(error) => return reply.fail(frozen_texts::encode(&error)),
        };
        serve(reply, cx, async move {
            let _guard = guard;
            match self.execute(machine_type, &store).await {
                Ok(response) => Ok(response.into()),
                Err(error) => Err(frozen_texts::encode(&error)),
            }
        });
    }

    async fn execute(self, machine_type: MachineType, store: &Client) -> Result<Vec<u8>, StoreError> {
        if machine_type.is_none() || self.name != machine_type.name {
            return Err(OTHER_MACHINE);
        }
        if !self.is_command {
            let time = store.time().await?;
            let response = store.read(move |state| state.query(&self.payload, time)).await?;
            return response.ok_or(UNKNOWN_QUERY);
        }
        let makes_room = (machine_type.makes_room)(&self.payload);
        let makes_room = makes_room.ok_or(StoreError::NotYet { node: store.node().id() })?;
        let reply = store
            .submit(machine_type.name, machine_type.max_command_bytes, Ok(self.payload), makes_room)?
            .await?;
        Ok((machine_type.encode_reply)(reply))
    }
}

#[allow(clippy::missing_errors_doc, reason = "errors are documented on the type")]
impl RemoteStore {
    /// Returns the node from which this client sends its requests.
    pub fn cluster(&self) -> &devts::Cluster {
        &self.cluster
    }

    /// Applies a command to the state machine with this [name](crate::Machine::NAME), and returns the
    /// result of [`Machine::encode_reply`](crate::Machine::encode_reply).
    ///
    /// `command` is the CBOR encoding of a [`Machine::Command`](crate::Machine::Command). Unlike those of a
    /// [`StoreHandle`](crate::StoreHandle), concurrent commands are applied in any order.
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::RemoteStore) -> devts::Result {
    /// let command = devts::toolkit::to_cbor(&5_u64)?;
    /// store.apply("counter", command.into()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn apply(&self, machine: &str, command: Bytes) -> Result<Bytes, StoreError> {
        self.request_machine(machine, Effect::Write, command)
            .await
            .map_err(|error| for_caller(Effect::Write, error))
    }

    /// Returns the response of [`Machine::query`](crate::Machine::query) of the state machine with
    /// this [name](crate::Machine::NAME). The read is linearizable.
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::RemoteStore) -> devts::Result {
    /// let total = store.query("counter", "total".into()).await?;
    /// # Ok(()) }
    /// ```
    pub async fn query(&self, machine: &str, query: Bytes) -> Result<Bytes, StoreError> {
        self.request_machine(machine, Effect::Read, query).await.map_err(typed)
    }

    #[inline(never)]
    fn request_machine<'a>(
        &'a self,
        name: &'a str,
        effect: Effect,
        payload: Bytes,
    ) -> ErasedFuture<'a, Result<Bytes, RequestError>> {
        ErasedFuture::new(async move {
            let request = |timeout_millis| MachineRequest {
                name: name.into(),
                is_command: effect == Effect::Write,
                payload: payload.clone(),
                timeout_millis,
            };
            self.exchange(effect, payload.len(), request).await
        })
    }
}

/// Like [`RemoteStore::apply`] or [`RemoteStore::query`], but a query that the node does not know fails with
/// [`StoreError::NotYet`], which names that node. A failed request keeps its cause, even if the command may
/// have been applied.
///
/// # Errors
///
/// See [`RemoteStore`].
pub async fn call_machine(
    store: &RemoteStore,
    machine: &str,
    effect: Effect,
    payload: Bytes,
) -> Result<Bytes, StoreError> {
    store.request_machine(machine, effect, payload).await.map_err(|error| match error {
        RequestError::Remote { to, .. } if is_outdated(&error) => StoreError::NotYet { node: to },
        error => typed(error),
    })
}
