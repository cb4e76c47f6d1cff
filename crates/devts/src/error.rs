//! The general-purpose [`Error`] for handlers and `main`, and the messages that several error types share.

use devts_codec::encode::CodecError;
use std::any::Any;
use std::error::Error as StdError;
use std::{fmt, io};

/// The result type of handlers, hooks and `main`. Plain `devts::Result` is `Result<(), devts::Error>`.
///
/// Like [`std::io::Result`], it fixes the error type, so `devts::Result::Ok(())` tells the compiler what `?`
/// converts to in a closure or an async block. If a module also needs other error types, define this alias
/// instead of importing it:
///
/// ```
/// type Result<T = (), E = devts::Error> = std::result::Result<T, E>;
///
/// fn parse(text: &str) -> Result<u8, std::num::ParseIntError> {
///     text.parse()
/// }
///
/// fn main() -> Result {
///     assert_eq!(parse("7")?, 7);
///     Ok(())
/// }
/// ```
pub type Result<T = ()> = std::result::Result<T, Error>;

/// The error of handlers, hooks and `main`, which is that of [anyhow](https://docs.rs/anyhow). Any
/// `std::error::Error` converts to it with `?`.
///
/// The specific error types of devts are in the [`errors`](crate::errors) module.
///
/// ```
/// fn parse(text: &str) -> devts::Result<i64> {
///     if text.is_empty() {
///         return Err(devts::Error::msg("nothing to parse"));
///     }
///     Ok(text.parse()?)
/// }
/// assert!(parse("x").unwrap_err().downcast_ref::<std::num::ParseIntError>().is_some());
/// ```
pub type Error = anyhow::Error;

pub(crate) type Boxed = Box<dyn StdError + Send + Sync>;

/// Converts an error of the user's, which may be a string or a boxed error too. Boxing hides a type from
/// `downcast_ref`, so an [`Error`] and an `io::Error` are kept out of the box.
pub(crate) fn erase<E: Into<Boxed> + 'static>(error: E) -> Error {
    match (Box::new(error) as Box<dyn Any>).downcast::<Error>() {
        Ok(error) => *error,
        Err(other) => {
            let boxed: Boxed = (*other.downcast::<E>().expect("it has just been boxed")).into();
            boxed.downcast::<io::Error>().map_or_else(Error::from_boxed, |error| Error::new(*error))
        }
    }
}

/// The error of a `merge` hook which has found that the node's *own* state must not be used any more. The
/// node fails to join, or stops, and keeps its files.
#[derive(Debug)]
pub struct UnusableState(pub &'static str);

impl fmt::Display for UnusableState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl StdError for UnusableState {}

/// Formats an error and its sources on one line, for logs and for other nodes. Leaves out a source that the
/// previous message already quotes, as the errors of some libraries do.
pub(crate) fn line(error: &(dyn StdError + 'static)) -> String {
    let mut messages: Vec<String> = anyhow::Chain::new(error).map(ToString::to_string).collect();
    messages.dedup_by(|cause, previous| previous.ends_with(&format!(": {cause}")));
    messages.join(": ")
}

// Messages that several error types share.

pub(crate) const NO_DATA: &str = "the node has no data, and must not start empty: its cluster has not been \
    created with `devts init`, or the data is missing. `Process::can_serve` and the log say what to do";
pub(crate) const STOPPED: &str = "this node is stopping or has stopped: to continue, join again";
pub(crate) const UNSYNCED: &str =
    "this node stopped before the events were confirmed as persisted; they may reappear after a restart";
const ENCODE: &str = "cannot encode the event: its `Serialize` failed";

/// Writes the message for an encoding error.
///
/// Errors from devts' own checks are self-explanatory and are written directly. An error from serde gets a
/// generic message, and is exposed as the source by [`cause`].
pub(crate) fn encode(f: &mut fmt::Formatter<'_>, source: &CodecError) -> fmt::Result {
    if cause(source).is_some() { f.write_str(ENCODE) } else { write!(f, "{source}") }
}

pub(crate) fn cause(source: &CodecError) -> Option<&(dyn StdError + 'static)> {
    (!matches!(source, CodecError::Misread(_) | CodecError::TooDeep)).then_some(source)
}

pub(crate) fn full(f: &mut fmt::Formatter<'_>, buffer: impl fmt::Display) -> fmt::Result {
    write!(
        f,
        "{buffer} is full, and a turn cannot wait for capacity: retry in a later turn, or send from a task \
         (`Context::spawn`), which can wait"
    )
}

pub(crate) fn too_large(f: &mut fmt::Formatter<'_>, len: usize, max: usize) -> fmt::Result {
    write!(
        f,
        "the message is {len} bytes long, and the limit is {max}: split it, or send it in parts over a \
         channel (`open`)"
    )
}

pub(crate) fn bad_name(f: &mut fmt::Formatter<'_>, name: &str) -> fmt::Result {
    write!(
        f,
        "`{name}` cannot be an event name: use 1 to 64 characters from `a-z 0-9 _ . -`, without the prefix \
         `devts.`, and at most 65 535 distinct names"
    )
}

#[cfg(test)]
mod tests {
    use super::{Error, erase, line};
    use crate::config::NotLoopback;

    #[test]
    fn error_prints_source_chain_and_can_be_downcast() {
        let source = std::io::Error::other("taken");
        let error = Error::from(crate::node_core::join_error::JoinError::Bind {
            address: ([127, 0, 0, 1], 1).into(),
            source,
        });
        assert_eq!(line(&*error), "cannot listen on 127.0.0.1:1: taken");
        assert!(error.downcast_ref::<crate::node_core::join_error::JoinError>().is_some());
        assert!(error.downcast_ref::<NotLoopback>().is_none());
    }

    #[test]
    fn failed_hook_is_named_once() {
        let hook = Error::msg("no socket").context("cannot connect");
        let error = Error::from(crate::errors::JoinError::Hook(hook));
        assert_eq!(format!("{error:#}"), "cannot start the node: cannot connect: no socket");
    }

    #[test]
    fn erased_errors_keep_their_type_or_their_text() {
        assert!(erase(std::io::Error::other("taken")).is::<std::io::Error>());
        assert!(erase(Error::new(std::fmt::Error).context("outer")).is::<std::fmt::Error>());
        assert_eq!(erase("plain").to_string(), "plain");
    }
}
