//! The error type of this crate.

use std::{fmt, io};

/// The result of an operation of this crate.
pub type Result<T = ()> = std::result::Result<T, Error>;

/// A message that says what failed. If a child process is involved, it ends with the child's latest output.
pub struct Error(pub(crate) String);

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// `unwrap` and failing tests print this format, and a derived one would escape the line breaks of a log.
impl fmt::Debug for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::other(error)
    }
}
