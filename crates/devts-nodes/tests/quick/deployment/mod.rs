//! The builder of `Services`, and the probes of a deployment.

mod builder;
mod probes;

use crate::common::fleet;
