//! The wire format. Each frame consists of a length, a type byte, a body and a CRC-32C checksum.
//!
//! [`Decoder`] reads [`Frame`]s from chunks of bytes. [`Frame::encode`] writes them. Any input yields
//! either a frame or a [`DecodeError`], and no allocation is sized by an unverified length from the input.

mod body;
mod decoder;
mod encode;
mod error;
mod frame;
mod frozen_texts;
mod hello;
mod hint;
mod lists;
mod outgoing;
mod parts;
mod route;

pub use decoder::Decoder;
#[doc(hidden)]
pub use encode::{OpenFrame, OpenRun, begin_data, begin_fragment, begin_run};
#[doc(hidden)]
pub use encode::{encode_data, encode_fragment, encode_run, put_fragment, put_run};
pub use error::DecodeError;
pub use frame::{Frame, LANES, RefuseCode};
#[doc(hidden)]
pub use frozen_texts::RequiredCredential;
pub use hello::Hello;
#[doc(hidden)]
pub use hello::{ASKS_FOR_DIAL_BACK, DIALS_BACK, ENCRYPTED, ID_IS_FREE};
pub(crate) use hello::{CLUSTER_ID, OVERDRAFT};
#[doc(hidden)]
pub use hello::{FOUNDS_BY_MAJORITY, SEES_MAJORITY, VOTE, cluster_hash};
pub use hint::{DialBack, Hint};
#[doc(hidden)]
pub use lists::{encode_have, encode_types, encode_welcome};
pub use outgoing::{Body, Outgoing};
#[doc(hidden)]
pub use route::{LONGEST_WAY, Piped, Route};

/// The oldest protocol version that this build supports.
pub const MIN_VERSION: u16 = 1;
/// The newest protocol version that this build supports.
pub const MAX_VERSION: u16 = 1;

/// Returns the newest version supported by both this build and a peer that supports `min..=max`.
pub fn common_version(min: u16, max: u16) -> Option<u16> {
    let newest = max.min(MAX_VERSION);
    if min <= max && newest >= min.max(MIN_VERSION) { Some(newest) } else { None }
}
