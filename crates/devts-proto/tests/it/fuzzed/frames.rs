//! Fuzzes the frame decoder. The input is either used as a raw byte stream, or split into frame bodies that
//! get valid lengths and checksums.

use super::Input;
use bytes::Bytes;
use devts_proto::wire::{DecodeError, Decoder, Frame};

/// A constant checksum, so that corrupted bodies reach the parser. `wire_properties` tests the real checksum.
fn no_checksum(_: u32, _: &[u8]) -> u32 {
    0
}

pub fn play(data: &[u8]) {
    let mut input = Input(data);
    let mode = input.byte();
    let pieces = 1 + usize::from(input.byte());
    let after_handshake = mode & 1 == 0;
    let stream = if mode & 2 == 0 { sealed(input) } else { input.0.to_vec() };
    let whole = decode(after_handshake, [&stream[..]]);
    let split = decode(after_handshake, stream.chunks(pieces));
    assert_eq!(whole.0, split.0, "the frames must not depend on how the input is split");
    assert_eq!(whole.1.is_some(), split.1.is_some(), "{:?} {:?}", whole.1, split.1);
    for frame in whole.0 {
        check_encoding(frame);
    }
}

/// Asserts that a decoded frame survives a round trip through the encoder.
fn check_encoding(frame: Frame) {
    let mut bytes = Vec::new();
    frame.encode(no_checksum, &mut bytes);
    let expected = if matches!(frame, Frame::Skipped(_)) { vec![] } else { vec![frame] };
    assert_eq!(decode(true, [&bytes[..]]), (expected, None));
}

/// Converts the input into a framed stream. Each frame is read from the input as a type byte, a two-byte
/// length and a body.
fn sealed(mut input: Input<'_>) -> Vec<u8> {
    let mut stream = Vec::new();
    while !input.is_empty() {
        let tag = input.byte();
        let len = usize::from(input.byte()) | usize::from(input.byte()) << 8;
        let body = input.take(len);
        stream.extend_from_slice(&(body.len() as u32 + 5).to_le_bytes());
        stream.push(tag);
        stream.extend_from_slice(body);
        stream.extend_from_slice(&[0; 4]);
    }
    stream
}

fn decode<'a>(
    after_handshake: bool,
    chunks: impl IntoIterator<Item = &'a [u8]>,
) -> (Vec<Frame>, Option<DecodeError>) {
    let mut decoder = Decoder::new(no_checksum);
    if after_handshake {
        decoder.greeted();
    }
    let mut frames = Vec::new();
    for chunk in chunks {
        decoder.push(Bytes::copy_from_slice(chunk));
        loop {
            match decoder.next() {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => {
                    assert!(!error.to_string().is_empty());
                    return (frames, Some(error));
                }
            }
        }
    }
    (frames, None)
}
