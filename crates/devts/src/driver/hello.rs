//! Reads the first frame of a connection to a shared port, which names the node that the peer wants.

use devts_proto::wire::Decoder;

/// Reads the first frame of an accepted connection, to learn which node the peer wants.
#[derive(Debug)]
pub(super) struct HelloReader {
    pub(super) decoder: Decoder,
    /// The decoder fails on an oversized first frame, which bounds this buffer.
    pub(super) received: Vec<u8>,
}

impl HelloReader {
    pub(super) fn new() -> HelloReader {
        HelloReader { decoder: Decoder::new(crc32c::crc32c_append), received: Vec::new() }
    }
}
