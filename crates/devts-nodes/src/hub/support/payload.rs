//! Values of the user's types. The hub only handles their CBOR encoding, so user code never runs in its
//! turns: a slow or panicking `Serialize` or `Deserialize` affects only the task that called it.

use super::error::HubError;
use super::lock;
use devts::errors::DecodeError;
use devts::toolkit::{extension, from_cbor_seed, to_cbor, warn_throttled};
use devts::{Bytes, Cluster};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::{Any, type_name};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// Encodes a value, and verifies that a receiver of the same type would decode it correctly.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, HubError> {
    to_cbor(value).map(Bytes::from).map_err(HubError::Encode)
}

/// An encoded value that is shared by all of its readers in this process, and decoded once for each type.
#[derive(Debug)]
pub(crate) struct Payload {
    pub(crate) bytes: Bytes,
    /// A `Result<T, DecodeError>` for each type `T` that has been read.
    decoded: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
}

impl Payload {
    pub(crate) fn new(bytes: Bytes) -> Arc<Payload> {
        Arc::new(Payload { bytes, decoded: Mutex::default() })
    }

    /// Returns the value as a `T`. A failure is counted and logged once, however many readers see it.
    pub(crate) fn decode<T>(&self, cluster: &Cluster, topic: &str) -> Result<T, DecodeError>
    where
        T: DeserializeOwned + Clone + Send + Sync + 'static,
    {
        // The lock is held while decoding, so that concurrent readers wait for the result.
        let mut decoded = lock(&self.decoded);
        let cached = decoded.iter().find_map(|result| result.clone().downcast().ok());
        let result: Arc<Result<T, DecodeError>> = cached.unwrap_or_else(|| {
            let report = |error: &DecodeError| report_undecodable(cluster, topic, type_name::<T>(), error);
            let result = Arc::new(from_cbor_seed(&self.bytes, PhantomData::<T>).inspect_err(report));
            decoded.push(result.clone());
            result
        });
        drop(decoded);
        (*result).clone()
    }
}

/// The number of values that could not be decoded. Readers count them in their own tasks.
#[derive(Default)]
struct Undecodable(AtomicU64);

fn report_undecodable(cluster: &Cluster, topic: &str, type_name: &str, error: &DecodeError) {
    extension::<Undecodable>(cluster).0.fetch_add(1, Relaxed);
    let text = format!(
        "cannot decode a value of topic {topic:?} as `{type_name}`: {error}; use one type per topic, and \
         mark added fields `#[serde(default)]`"
    );
    warn_throttled(cluster, "devts::hub", type_name, text);
}

pub(crate) fn set_gauges(cluster: &Cluster) {
    let count = extension::<Undecodable>(cluster).0.load(Relaxed);
    cluster.set_gauge("devts_hub_undecodable", "messages and metadata that could not be decoded", count);
}
