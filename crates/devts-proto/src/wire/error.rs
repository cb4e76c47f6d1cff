//! Decoding errors. They close the link, but do not remove the member from the view.

use super::{MAX_VERSION, MIN_VERSION};
use crate::codec::CodecError;
use core::fmt;

/// An error in the byte stream of a link, after which the link must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// The stream does not start with a devts handshake.
    NotDevts,
    /// The two nodes have no protocol version in common.
    Version {
        /// The oldest version the peer speaks.
        min: u16,
        /// The newest version the peer speaks.
        max: u16,
    },
    /// A frame announces more bytes than allowed.
    FrameTooLarge {
        /// The announced length.
        len: usize,
        /// The maximum length in the current phase of the link.
        max: usize,
    },
    /// A frame's announced length is too small for a type and a checksum.
    FrameTooShort {
        /// The announced length.
        len: usize,
    },
    /// The peer sent or announced more bytes than allowed before the handshake was complete.
    GreetingTooLong,
    /// The checksum does not match the frame.
    Checksum,
    /// The frame type is unknown and not in the range of skippable hints.
    UnknownFrame(u8),
    /// The frame's checksum is correct, but its body is invalid.
    Body {
        /// The frame's type.
        frame: u8,
        /// What is wrong with the body.
        error: CodecError,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::NotDevts => f.write_str(
                "the peer does not speak devts (is it HTTP, TLS or another protocol on a cluster port?)",
            ),
            DecodeError::Version { min, max } => write!(
                f,
                "the peer speaks protocol versions {min} to {max}, this node {MIN_VERSION} to {MAX_VERSION}"
            ),
            DecodeError::FrameTooLarge { len, max } => {
                write!(f, "frame length {len} exceeds the limit of {max} bytes")
            }
            DecodeError::FrameTooShort { len } => {
                write!(f, "frame length {len} is too short for a type and a checksum")
            }
            DecodeError::GreetingTooLong => {
                f.write_str("the peer sent too much data before its Hello was accepted")
            }
            DecodeError::Checksum => {
                f.write_str("a frame was damaged in transit: its checksum does not match")
            }
            DecodeError::UnknownFrame(frame) => {
                write!(f, "frame type {frame:#04x} is unknown (does the peer run a newer version?)")
            }
            DecodeError::Body { frame, error } => write!(f, "in a frame of type {frame:#04x}, {error}"),
        }
    }
}

impl core::error::Error for DecodeError {}
