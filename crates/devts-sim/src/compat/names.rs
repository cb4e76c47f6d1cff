//! Former public names.

use crate::check::register::Linearizability;

/// The former name of [`Linearizability`].
#[deprecated(note = "renamed to `Linearizability`")]
pub type Verdict = Linearizability;
