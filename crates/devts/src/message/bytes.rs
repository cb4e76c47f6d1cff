//! [`Bytes`], a byte buffer that is serialized in one piece and, if it is large, deserialized without
//! copying.

use serde::Serialize;
use serde::de::{Deserialize, Deserializer, SeqAccess, Visitor};
use std::cell::RefCell;
use std::fmt;
use std::ops::Deref;

/// A cheaply cloneable byte buffer for use in events.
///
/// Prefer it to `Vec<u8>`, which serde encodes and decodes one byte at a time. For 64 KiB that takes about 60
/// µs, compared with about 2 µs for this type.
///
/// If the buffer makes up at least half of an event larger than 64 KiB, the receiver shares the event's
/// memory instead of copying it. Smaller buffers are copied, so that they do not keep a large allocation
/// alive.
///
/// ```
/// # use serde::{Serialize, Deserialize};
/// #[derive(Serialize, Deserialize, devts::Event)]
/// #[event("picture")]
/// struct Picture { png: devts::Bytes }
///
/// let picture = Picture { png: vec![0x89, b'P', b'N', b'G'].into() };
/// assert_eq!(picture.png.len(), 4);
/// ```
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct Bytes(bytes::Bytes);

impl Bytes {
    /// Creates a buffer from a static slice, without copying.
    pub const fn from_static(bytes: &'static [u8]) -> Bytes {
        Bytes(bytes::Bytes::from_static(bytes))
    }

    /// Copies the bytes to a vector.
    pub fn to_vec(&self) -> Vec<u8> {
        self.0.to_vec()
    }
}

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Bytes {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Bytes {
        Bytes(bytes.into())
    }
}

impl From<String> for Bytes {
    fn from(text: String) -> Bytes {
        Bytes(text.into())
    }
}

impl From<&[u8]> for Bytes {
    fn from(bytes: &[u8]) -> Bytes {
        Bytes(bytes::Bytes::copy_from_slice(bytes))
    }
}

impl From<bytes::Bytes> for Bytes {
    fn from(bytes: bytes::Bytes) -> Bytes {
        Bytes(bytes)
    }
}

impl From<Bytes> for bytes::Bytes {
    fn from(bytes: Bytes) -> bytes::Bytes {
        bytes.0
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

thread_local! {
    /// The buffer that is being decoded on this thread, if decoded values may share its memory.
    static SOURCE: RefCell<bytes::Bytes> = const { RefCell::new(bytes::Bytes::new()) };
}

/// Runs `decode`, letting large [`Bytes`] in the result share the memory of `source`.
pub(crate) fn with_shared_source<T>(source: &bytes::Bytes, decode: impl FnOnce() -> T) -> T {
    /// Restores the previous source on drop, even if `decode` panics.
    struct RestoreSource(bytes::Bytes);
    impl Drop for RestoreSource {
        fn drop(&mut self) {
            SOURCE.set(std::mem::take(&mut self.0));
        }
    }
    let _restore = RestoreSource(SOURCE.replace(source.clone()));
    decode()
}

/// Returns a zero-copy slice for `bytes`, if they lie within the buffer being decoded and cover at least half
/// of it.
fn shared(bytes: &[u8]) -> Option<bytes::Bytes> {
    SOURCE.with_borrow(|source| {
        let all = source.as_ptr_range();
        let part = bytes.as_ptr_range();
        let within = !bytes.is_empty() && all.start <= part.start && part.end <= all.end;
        (within && bytes.len() >= source.len() / 2).then(|| source.slice_ref(bytes))
    })
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        from.deserialize_byte_buf(BytesVisitor)
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(shared(bytes).map_or_else(|| Bytes::from(bytes), Bytes))
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Bytes, E> {
        Ok(bytes.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Bytes, E> {
        Ok(text.as_bytes().into())
    }

    /// Supports formats that have no native byte string type.
    fn visit_seq<A: SeqAccess<'de>>(self, mut numbers: A) -> Result<Bytes, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = numbers.next_element()? {
            bytes.push(byte);
        }
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, with_shared_source};

    #[test]
    fn bytes_are_encoded_with_length_prefix() {
        let encoded = postcard::to_vec(&Bytes::from_static(&[1, 200])).unwrap();
        assert_eq!(encoded, [2, 1, 200]);
        assert_eq!(postcard::from_bytes::<Bytes>(&encoded).unwrap(), Bytes::from(vec![1, 200]));
    }

    #[test]
    fn large_parts_of_a_buffer_are_not_copied() {
        let source = bytes::Bytes::from(postcard::to_vec(&(vec![7u8; 20], vec![8u8; 9])).unwrap());
        let decode = || postcard::from_bytes::<(Bytes, Bytes)>(&source).unwrap();
        let (large, small) = with_shared_source(&source, decode);
        assert!(large.as_ptr() == source[1..].as_ptr() && large[..] == [7; 20]);
        assert!(!source.as_ptr_range().contains(&small.as_ptr()) && small[..] == [8; 9]);
        assert_ne!(decode().0.as_ptr(), large.as_ptr(), "memory is only shared inside `sharing`");
    }

    #[test]
    fn both_codecs_accept_the_type() {
        use devts_codec::encode::{Cbor, Codec, Postcard, WithCodec};
        use devts_codec::schema::of_event;

        assert_eq!(of_event::<Bytes, (), Postcard>().fault, None);
        assert_eq!(of_event::<Bytes, (), Cbor>().fault, None);
        let bytes = Bytes::from(vec![1, 200]);
        let encoded = WithCodec(Codec::Cbor, &bytes).to_vec().unwrap();
        assert_eq!(Codec::Cbor.decode(&encoded), Ok(bytes));
        let announces_huge_length = [0x5b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
        assert!(Codec::Cbor.decode::<Bytes>(&announces_huge_length).is_err());
    }
}
