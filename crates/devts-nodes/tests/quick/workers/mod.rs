//! Running jobs: their children, rounds and fields, and the warning about a broken host.

mod children;
mod host_warning;
mod rounds;
mod unknown_fields;

use crate::common::hosts;
