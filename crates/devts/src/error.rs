//! The general-purpose [`Error`] for handlers and `main`, and the messages that several error types share.

use devts_codec::encode::CodecError;
use std::error::Error as StdError;
use std::fmt;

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

/// A type-erased error with its chain of sources. Any `std::error::Error` converts to it with `?`.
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
///
/// # With anyhow
///
/// Enable the feature `anyhow` of devts, and `?` converts this type to `anyhow::Error`. Like that type, it
/// does not implement `std::error::Error`, so convert it before you call `.context(..)`. The specific error
/// types need no conversion. For the other direction, use [`Error::from_boxed`].
///
/// ```no_run
/// use anyhow::Context;
///
/// #[tokio::main]
/// async fn main() -> anyhow::Result<()> {
///     let process = devts::Process::from_env().context("cannot read the settings")?;
///     let disk = process.disk("data").map_err(anyhow::Error::from).context("cannot open the disk")?;
///     // Join the nodes here.
///     process.run_until(serve()).await?;
///     Ok(())
/// }
///
/// async fn serve() -> anyhow::Result<()> {
///     std::future::pending().await
/// }
/// ```
pub struct Error(Box<dyn StdError + Send + Sync>);

impl Error {
    /// Creates an error from a message.
    pub fn msg(text: impl fmt::Display) -> Error {
        Error(text.to_string().into())
    }

    /// Wraps an error that `?` cannot convert, such as a boxed error or an `anyhow::Error`. Its sources are
    /// preserved.
    ///
    /// ```
    /// fn parse(text: &str) -> Result<i64, Box<dyn std::error::Error + Send + Sync>> {
    ///     Ok(text.parse()?)
    /// }
    /// let result: devts::Result<i64> = parse("x").map_err(devts::Error::from_boxed);
    /// assert!(result.is_err());
    /// ```
    pub fn from_boxed(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Error {
        Error(error.into())
    }

    /// Returns the wrapped error if it is of type `T`.
    pub fn downcast_ref<T: StdError + 'static>(&self) -> Option<&T> {
        self.0.downcast_ref()
    }

    /// Returns an iterator over the error and its sources, outermost first.
    pub fn chain(&self) -> impl Iterator<Item = &(dyn StdError + 'static)> {
        chain(&*self.0)
    }

    /// Formats the error and its sources on one line. This is how errors are sent to other nodes.
    pub(crate) fn line(&self) -> String {
        line(&*self.0)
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

/// Formats an error and its sources on one line, for logging.
pub(crate) fn line(error: &(dyn StdError + 'static)) -> String {
    messages(error).join(": ")
}

/// Returns the messages of an error and its sources, except those that the previous message already quotes.
fn messages(error: &(dyn StdError + 'static)) -> Vec<String> {
    let mut messages: Vec<String> = chain(error).map(ToString::to_string).collect();
    messages.dedup_by(|cause, previous| previous.ends_with(&format!(": {cause}")));
    messages
}

fn chain<'a>(first: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    fn cause<'a>(error: &&'a (dyn StdError + 'static)) -> Option<&'a (dyn StdError + 'static)> {
        let error: &'a (dyn StdError + 'static) = *error;
        error.source()
    }
    std::iter::successors(Some(first), cause)
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Prints the error, followed by each source on its own line. This is the output when `main` returns an
/// error.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&messages(&*self.0).join("\n  caused by: "))
    }
}

impl<E: StdError + Send + Sync + 'static> From<E> for Error {
    fn from(error: E) -> Error {
        Error(Box::new(error))
    }
}

impl From<Error> for Box<dyn StdError + Send + Sync> {
    fn from(error: Error) -> Self {
        error.0
    }
}

impl From<Error> for Box<dyn StdError> {
    fn from(error: Error) -> Self {
        error.0
    }
}

#[cfg(feature = "anyhow")]
impl From<Error> for anyhow::Error {
    fn from(error: Error) -> Self {
        anyhow::Error::from_boxed(error.0)
    }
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
    use super::Error;
    use crate::config::NotLoopback;

    #[test]
    fn error_prints_source_chain_and_can_be_downcast() {
        let source = std::io::Error::other("taken");
        let error = Error::from(crate::node_core::join_error::JoinError::Bind {
            address: ([127, 0, 0, 1], 1).into(),
            source,
        });
        assert_eq!(format!("{error:?}"), "cannot listen on 127.0.0.1:1\n  caused by: taken");
        assert_eq!(error.line(), "cannot listen on 127.0.0.1:1: taken");
        assert!(error.downcast_ref::<crate::node_core::join_error::JoinError>().is_some());
        assert!(error.downcast_ref::<NotLoopback>().is_none());
        assert_eq!(Error::msg("one").line(), "one");
    }
}
