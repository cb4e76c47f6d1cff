//! Values of the user's types. A part stores and sends only their CBOR encoding, and each reader decodes it.
//! A slow or panicking `Deserialize` therefore affects only the reader.

use super::error::{PartError, VALUE_MAX, check_len};
use super::handle::{LOG_TARGET, PartHandle};
use crate::message::bytes::Bytes;
use crate::node_core::Core;
use crate::sync::lock;
use devts_codec::encode::{Cbor, Codec, CodecError, DecodeError, Decoder};
use devts_codec::schema::{self, Check};
use log::Level;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::{Any, type_name};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// The values that [`Owned`](super::Owned) and [`Broadcast`](super::Broadcast) can carry: every serde type
/// that is `Clone + Send + Sync`, and [`Encoded`].
///
/// Values are encoded in CBOR with their field names, so a rolling upgrade can add a field that is marked
/// `#[serde(default)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the value of a part",
    note = "derive `Clone`, `Serialize` and `Deserialize` for it"
)]
pub trait Value: Sized + Send + Sync + 'static {
    /// Encodes the value. See [`Encoded::new`].
    fn to_encoded(&self) -> Result<Encoded, CodecError>;

    /// Decodes a value. See [`Encoded::decode`].
    fn from_encoded(encoded: &Encoded) -> Result<Self, DecodeError>;
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Value for T {
    fn to_encoded(&self) -> Result<Encoded, CodecError> {
        Encoded::new(self)
    }

    fn from_encoded(encoded: &Encoded) -> Result<T, DecodeError> {
        encoded.decode()
    }
}

impl Value for Encoded {
    fn to_encoded(&self) -> Result<Encoded, CodecError> {
        Ok(self.clone())
    }

    fn from_encoded(encoded: &Encoded) -> Result<Encoded, DecodeError> {
        Ok(encoded.clone())
    }
}

/// A value of any type, in CBOR. Cheap to clone.
///
/// Use it as the [`Value`] of a part whose topics have different types, or to encode and decode values
/// outside of the node's turns.
///
/// # Examples
///
/// ```
/// let encoded = devts::parts::Encoded::new(&(3_u32, 4_u32))?;
/// assert_eq!(encoded.decode::<(u32, u32)>()?, (3, 4));
/// # devts::Result::Ok(())
/// ```
#[derive(Clone)]
pub struct Encoded(Arc<Shared>);

struct Shared {
    bytes: Bytes,
    /// A `Result<T, DecodeError>` for each type `T` that has been read.
    decoded: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
    /// The part and the topic that the value was read from, if any.
    source: Option<(Arc<Undecodable>, Box<str>)>,
}

impl Encoded {
    /// Encodes a value.
    ///
    /// # Errors
    ///
    /// Fails if the value cannot be encoded, or if a receiver of the same type would decode another value.
    pub fn new<T: Serialize + DeserializeOwned>(value: &T) -> Result<Encoded, CodecError> {
        let check = (schema::decodes_to_same::<T, Cbor> as _, Check::EachValue);
        let bytes = schema::encode_checked(value, Codec::Cbor, check)?.into();
        Ok(Encoded(Arc::new(Shared { bytes, decoded: Mutex::default(), source: None })))
    }

    /// Returns the encoding.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Returns the value as a `T`. It is decoded once for each type, and cloned for each reader in this
    /// process.
    ///
    /// # Errors
    ///
    /// Fails if the value is not a `T`. The part that it came from counts and logs the failure once, however
    /// many readers see it.
    pub fn decode<T: DeserializeOwned + Clone + Send + Sync + 'static>(&self) -> Result<T, DecodeError> {
        // The lock is held while decoding, so that concurrent readers wait for the result.
        let mut decoded = lock(&self.0.decoded);
        let cached = decoded.iter().find_map(|result| result.clone().downcast().ok());
        let is_first = cached.is_none();
        let result: Arc<Result<T, DecodeError>> = cached.unwrap_or_else(|| {
            let result = Arc::new(Cbor::decode(&self.0.bytes));
            decoded.push(result.clone());
            result
        });
        drop(decoded);
        if let (true, Err(error), Some((undecodable, topic))) = (is_first, &*result, &self.0.source) {
            undecodable.report(topic, type_name::<T>(), error);
        }
        (*result).clone()
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Encoded({} bytes)", self.0.bytes.len())
    }
}

/// Encodes a value that is about to be sent, and checks its size.
pub(super) fn encode(what: &'static str, value: &impl Value) -> Result<Bytes, PartError> {
    let bytes = value.to_encoded().map_err(PartError::Encode)?.0.bytes.clone();
    check_len(what, bytes.len(), VALUE_MAX).map(|()| bytes)
}

/// Counts and logs the values of one part that could not be decoded. Readers do that in their own tasks.
#[derive(Debug, Default)]
pub(super) struct Undecodable {
    count: AtomicU64,
    /// The part's name and its node. The reference is weak, so that a stored value does not keep it alive.
    part: OnceLock<(&'static str, Weak<Core>)>,
}

impl Undecodable {
    pub(super) fn start<P: 'static>(&self, handle: &PartHandle<P>) {
        self.part.get_or_init(|| (handle.name(), Arc::downgrade(&handle.core)));
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Prepares a value of `topic` for its readers.
    pub(super) fn watch(self: &Arc<Self>, topic: &str, bytes: Bytes) -> Encoded {
        Encoded(Arc::new(Shared {
            bytes,
            decoded: Mutex::default(),
            source: Some((self.clone(), topic.into())),
        }))
    }

    fn report(&self, topic: &str, type_name: &str, error: &DecodeError) {
        self.count.fetch_add(1, Relaxed);
        let Some((part, core)) = self.part.get() else { return };
        let Some(core) = core.upgrade() else { return };
        let text = format!(
            "part `{part}` cannot decode a value of topic {topic:?} as `{type_name}`: {error}; use one type \
             per topic, and mark added fields `#[serde(default)]`"
        );
        core.log_problem(Level::Warn, LOG_TARGET, type_name, text);
    }
}
