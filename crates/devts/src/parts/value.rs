//! Values of the user's types. A part stores and sends only their CBOR encoding, and each reader decodes it.
//! A slow or panicking `Deserialize` therefore affects only the reader.

use super::error::{PartError, VALUE_MAX, check_len};
use super::handle::{LOG_TARGET, PartHandle};
use super::owned::stored::StoredEntry;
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
pub struct Encoded(Form);

#[derive(Clone)]
enum Form {
    /// A value whose readers share the result of decoding it.
    Shared(Arc<Shared>),
    /// The value of an entry in a roster. A cached result would take more memory than the entry itself.
    Listed(Arc<StoredEntry>),
}

struct Shared {
    content: Content,
    /// A `Result<T, DecodeError>` for each type `T` that has been read.
    decoded: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
}

enum Content {
    New(Bytes),
    Message(Bytes, Source),
    Change(Arc<StoredEntry>),
}

/// The part and the topic that a value was read from.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) undecodable: Arc<Undecodable>,
    pub(super) topic: Arc<str>,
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
        Ok(Encoded::shared(Content::New(bytes)))
    }

    fn shared(content: Content) -> Encoded {
        Encoded(Form::Shared(Arc::new(Shared { content, decoded: Mutex::default() })))
    }

    pub(super) fn changed(entry: Arc<StoredEntry>) -> Encoded {
        Encoded::shared(Content::Change(entry))
    }

    pub(super) fn listed(entry: Arc<StoredEntry>) -> Encoded {
        Encoded(Form::Listed(entry))
    }

    /// Returns the encoding.
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Form::Shared(shared) => shared.content.bytes(),
            Form::Listed(entry) => entry.value(),
        }
    }

    /// Returns the value as a `T`. A message or a change is decoded once for each type, and cloned for each
    /// reader in this process. The values of a roster are decoded by each reader.
    ///
    /// # Errors
    ///
    /// Fails if the value is not a `T`. The part that it came from counts and logs the failure once, however
    /// many readers see it.
    pub fn decode<T: DeserializeOwned + Clone + Send + Sync + 'static>(&self) -> Result<T, DecodeError> {
        match &self.0 {
            Form::Shared(shared) => shared.decode(),
            Form::Listed(entry) => {
                Cbor::decode(entry.value()).inspect_err(|error| report_entry(entry, type_name::<T>(), error))
            }
        }
    }

    fn to_bytes(&self) -> Bytes {
        if let Form::Shared(shared) = &self.0
            && let Content::New(bytes) | Content::Message(bytes, _) = &shared.content
        {
            return bytes.clone();
        }
        self.as_bytes().into()
    }
}

impl Shared {
    fn decode<T: DeserializeOwned + Clone + Send + Sync + 'static>(&self) -> Result<T, DecodeError> {
        // The lock is held while decoding, so that concurrent readers wait for the result.
        let mut decoded = lock(&self.decoded);
        let cached = decoded.iter().find_map(|result| result.clone().downcast().ok());
        let is_first = cached.is_none();
        let result: Arc<Result<T, DecodeError>> = cached.unwrap_or_else(|| {
            let result = Arc::new(Cbor::decode(self.content.bytes()));
            decoded.push(result.clone());
            result
        });
        drop(decoded);
        if let (true, Err(error)) = (is_first, &*result) {
            self.content.report(type_name::<T>(), error);
        }
        (*result).clone()
    }
}

impl Content {
    fn bytes(&self) -> &[u8] {
        match self {
            Content::New(bytes) | Content::Message(bytes, _) => bytes,
            Content::Change(entry) => entry.value(),
        }
    }

    fn report(&self, type_name: &str, error: &DecodeError) {
        match self {
            Content::New(_) => {}
            Content::Message(_, source) => source.undecodable.report(&source.topic, type_name, error),
            Content::Change(entry) => report_entry(entry, type_name, error),
        }
    }
}

fn report_entry(entry: &StoredEntry, type_name: &str, error: &DecodeError) {
    if !entry.is_reported.swap(true, Relaxed) {
        entry.source.undecodable.report(&entry.source.topic, type_name, error);
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Encoded({} bytes)", self.as_bytes().len())
    }
}

/// Encodes a value that is about to be sent, and checks its size.
pub(super) fn encode(what: &'static str, value: &impl Value) -> Result<Bytes, PartError> {
    let bytes = value.to_encoded().map_err(PartError::Encode)?.to_bytes();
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

    /// Prepares a message of `topic` for its readers.
    pub(super) fn watch(self: &Arc<Self>, topic: &str, bytes: Bytes) -> Encoded {
        Encoded::shared(Content::Message(bytes, Source { undecodable: self.clone(), topic: topic.into() }))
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
