//! The error type of the CBOR deserializer.

use cbor4ii::core::dec::Error as ReadError;
use cbor4ii::serde::DecodeError;
use std::convert::Infallible;
use std::fmt;

/// A decoding error. It is boxed because derived code moves an error at every field, and a pointer keeps that
/// code small.
pub(super) struct Error(pub(super) Box<DecodeError<Infallible>>);

impl From<ReadError<Infallible>> for Error {
    #[cold]
    fn from(error: ReadError<Infallible>) -> Error {
        Error(Box::new(DecodeError::Core(error)))
    }
}

impl serde::de::Error for Error {
    #[cold]
    fn custom<T: fmt::Display>(message: T) -> Error {
        Error(Box::new(DecodeError::custom(message)))
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl std::error::Error for Error {}
