//! Parses a test scenario from text into a [`Story`]. This module is only a parser: devts does not run these
//! scenarios.
//!
//! ```text
//! nodes 3
//! lasts 1m
//! every 200ms everybody emits
//! at 10s  cut n3 from n1,n2
//! by 16s  n1,n2 see n3 failed
//! never anybody is told gap
//! at the end every event was handled once by everybody
//! ```
//!
//! Each line is a [`Setting`], a [`Step`] or an [`Expectation`]. Faults, times and machines are written as in
//! a [`Plan`](crate::Plan).

mod check;
mod contradict;
mod error;
mod line;
mod parts;
mod presence;

pub use error::{Reason, StoryError};
pub use parts::{Action, Condition, Expectation, Line, Much, Seed, Seen, Setting, Step, Story, Told, Who};
