//! Running jobs: their children, rounds and fields.

mod children;
mod rounds;
mod unknown_fields;

use crate::common::hosts;
