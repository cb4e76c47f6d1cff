//! Encodes the messages between a benchmark and its processes, as lines of postcard in hexadecimal.

use crate::Result;
use devts_harness::Child;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) fn encode(message: &impl Serialize) -> String {
    let bytes = postcard::to_vec(message).expect("all messages are serializable");
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Prints a message for the parent process.
pub(crate) fn print(message: &impl Serialize) {
    println!("{}", encode(message));
}

/// Waits for the next message of a process.
pub(crate) fn receive<T: DeserializeOwned>(process: &Child) -> Result<T> {
    decode(&process.stdout().next_line()?)
}

/// Sends a message to a process, and waits for its response.
pub(crate) fn query<T: DeserializeOwned>(process: &Child, message: &impl Serialize) -> Result<T> {
    decode(&process.query(encode(message))?)
}

pub(crate) fn decode<T: DeserializeOwned>(line: &str) -> Result<T> {
    let bytes = line.as_bytes().chunks(2).map(|digits| Ok(u8::from_str_radix(str::from_utf8(digits)?, 16)?));
    Ok(postcard::from_bytes(&bytes.collect::<Result<Vec<u8>>>()?)?)
}
