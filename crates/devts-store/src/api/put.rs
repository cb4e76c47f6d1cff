//! `Put`: a write to the map of a store, with an optional precondition.

use crate::client::Client;
use crate::error::StoreError;
use crate::machine::Machine;
use crate::storage::map::{Precondition, Write};
use bytes::Bytes;
use std::marker::PhantomData;
use std::pin::Pin;

/// A write that is performed when it is awaited. Created by [`put`](crate::StoreHandle::put) and
/// [`delete`](crate::StoreHandle::delete).
#[must_use = "a write does nothing until it is awaited"]
#[derive(Clone, Debug)]
pub struct Put<M: Machine = ()> {
    client: Client,
    write: Write,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Put<M> {
    /// Without a value, the write deletes the key.
    pub(super) fn new(client: Client, key: String, value: Option<Bytes>) -> Put<M> {
        Put { client, write: Write { key, value, precondition: Precondition::Always }, machine: PhantomData }
    }

    /// Makes the write a compare-and-swap: it is applied only if the key has this
    /// [version](crate::Versioned::version), and fails with [`StoreError::Changed`] otherwise. Version 0
    /// means that the key must not exist.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(store: devts_store::StoreHandle) -> devts::Result {
    /// use devts_store::StoreError;
    ///
    /// match store.put("users/ada", "ada@example.com").if_version(0).await {
    ///     Ok(_) => println!("registered"),
    ///     Err(StoreError::Changed { .. }) => println!("the name is taken"),
    ///     Err(error) => return Err(error.into()),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn if_version(mut self, version: u64) -> Put<M> {
        self.write.precondition = Precondition::Version(version);
        self
    }
}

impl<M: Machine> IntoFuture for Put<M> {
    type Output = Result<u64, StoreError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        self.client.put(self.write)
    }
}
