//! Small files beside the journal, which a node can do without if they are damaged.
//!
//! Such a file has its format number in one byte, the CRC-32C of the rest (4 bytes), and a value in CBOR.

use devts::codecs::Codec;
use devts::data::DataError;
use devts::rt::Disk;
use devts::toolkit::to_cbor_unchecked;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::ErrorKind;

/// Returns `None` if the file is missing, is damaged or has another format. This blocks.
pub(crate) fn read<T: DeserializeOwned>(
    disk: &dyn Disk,
    name: &str,
    format: u8,
) -> Result<Option<T>, DataError> {
    _ = disk.make_private(name); // a copy may have opened it to other users
    match disk.read(name) {
        Ok(file) => Ok(decode(format, &file)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(DataError::Io { file: name.into(), source }),
    }
}

pub(crate) fn decode<T: DeserializeOwned>(format: u8, file: &[u8]) -> Option<T> {
    let (checksum, body) = file.strip_prefix(&[format])?.split_first_chunk()?;
    Codec::Cbor.decode(body).ok().filter(|_| crc32c::crc32c(body).to_le_bytes() == *checksum)
}

pub(crate) fn encode<T: Serialize + DeserializeOwned>(format: u8, value: &T) -> Vec<u8> {
    let body = to_cbor_unchecked(value).expect("numbers and names always encode");
    [&[format][..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat()
}
