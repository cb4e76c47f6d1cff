//! Errors that are no `std::error::Error`, such as `anyhow::Error`, in what a node's methods return. Only for code that `#[devts::node]` writes.
//!
//! They convert to a boxed error, but no impl of [`IntoReply`] can accept that too: the compiler must assume that they could implement
//! `std::error::Error` one day. So the generated code calls `value`, and the compiler takes the first of the three below that fits the type.

use crate::{Error, IntoReply};
use std::error::Error as StdError;
use std::marker::PhantomData;

type Boxed = Box<dyn StdError + Send + Sync>;

/// What the handler of an event with the reply `R` has returned.
#[derive(Debug)]
pub struct Returned<R, T>(Option<T>, PhantomData<fn() -> R>);

impl<R, T> Returned<R, T> {
    /// Wraps the value, so that `value` can convert it.
    pub fn new(wanted: PhantomData<fn() -> R>, value: T) -> Returned<R, T> {
        Returned(Some(value), wanted)
    }
}

/// First: a value that is an answer.
impl<R, T: IntoReply<R>> Returned<R, T> {
    /// The value itself.
    pub fn value(self) -> T {
        self.0.expect("it is taken once")
    }
}

/// Second: a result with another error.
pub trait Fallible {
    /// The result with [`Error`].
    type Value;
    /// Converts the error.
    fn value(self) -> Self::Value;
}

impl<R, T, E: Into<Boxed>> Fallible for Returned<R, Result<T, E>> {
    type Value = Result<T, Error>;

    fn value(self) -> Result<T, Error> {
        self.0.expect("it is taken once").map_err(Error::from_boxed)
    }
}

/// Last: anything else. The compiler reports that it is no answer.
pub trait Other {
    /// Its type.
    type Value;
    /// The value itself.
    fn value(self) -> Self::Value;
}

impl<R, T> Other for &mut Returned<R, T> {
    type Value = T;

    fn value(self) -> T {
        self.0.take().expect("it is taken once")
    }
}
