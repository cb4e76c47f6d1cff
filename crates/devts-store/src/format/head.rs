//! The head of a stored state, which holds its metadata in CBOR.
//!
//! In old data, the head also embeds the state itself, and does not say how the state uses its fields.

use crate::storage::blob::Blob;
use crate::storage::encoded::BaseState;
use bytes::Bytes;
use devts::codecs::Codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A head as it is stored. `F` describes how the state uses its fields.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head<F> {
    /// The embedded state. It is still read, but always written empty.
    pub(crate) state: Bytes,
    pub(crate) time: Duration,
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    pub(crate) fields: Option<F>,
}

impl<F> Head<F> {
    pub(crate) fn new(time: Duration, fields: F) -> Head<F> {
        Head { state: Bytes::new(), time, fields: Some(fields) }
    }
}

/// The contents of a [`BaseState`], wherever they were stored.
pub(crate) struct BaseContents<F> {
    /// The encoded state.
    pub(crate) state: Blob,
    /// The time of the last command.
    pub(crate) time: Duration,
    /// `None` in old data.
    pub(crate) fields: Option<F>,
}

/// Decodes the head of a base, and locates its state.
pub(crate) fn read<F: DeserializeOwned>(base: &BaseState) -> Result<BaseContents<F>, String> {
    let Head { state, time, fields } = Codec::Cbor.decode(&base.head).map_err(|error| error.to_string())?;
    let state = if state.is_empty() { base.state.clone() } else { state.into() };
    Ok(BaseContents { state, time, fields })
}
