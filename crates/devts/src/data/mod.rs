//! Persistent storage: the [`Journal`], a write-ahead log in a directory, and its errors.

mod checkpoint;
pub(crate) mod copy_mark;
mod directory;
mod error;
mod first_start;
mod format;
mod journal;
pub(crate) mod log;
mod manifest;
mod names;
pub(crate) mod record;
mod recovered;
mod reserve;
mod unused;
pub(crate) mod writer;

pub use checkpoint::Checkpoint;
pub use error::{Belongs, DataError};
pub use format::{Identity, Owner};
pub use journal::{Found, Journal};
pub(crate) use recovered::Recovered;
pub(crate) use unused::when_unused;
