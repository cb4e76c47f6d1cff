//! Encodes the messages between a benchmark and its processes, as lines of postcard in hexadecimal.

use crate::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) fn encode(message: &impl Serialize) -> String {
    let bytes = postcard::to_allocvec(message).expect("all messages are serializable");
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn decode<T: DeserializeOwned>(line: &str) -> Result<T> {
    let bytes = line.as_bytes().chunks(2).map(|digits| Ok(u8::from_str_radix(str::from_utf8(digits)?, 16)?));
    Ok(postcard::from_bytes(&bytes.collect::<Result<Vec<u8>>>()?)?)
}
