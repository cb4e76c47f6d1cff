//! The life of a deployment of `Services`, in virtual time: its first start, its stops, and a platform that
//! replaces its instances.

mod availability;
mod bootstrap;
mod handover;
mod old_copies;
mod replacement;
mod reports;
mod scripts;
mod second_release;
mod stopping;

use crate::common::fleet;
