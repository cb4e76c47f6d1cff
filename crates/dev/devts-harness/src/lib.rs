//! Support for the tests, rigs and benchmarks that run real processes. Every wait has a deadline.
//!
//! | Task | Use |
//! |---|---|
//! | Start a process, write to it, read its output and send it signals | [`Child`] |
//! | Start, call, stop and replace the processes of a cluster | [`Fleet`] |
//! | Run a process to completion | [`run()`] |
//! | Find a program that cargo has built | [`example`], [`binary`] |
//! | Reserve ports | [`free_port`], [`free_ports`] |
//! | Send HTTP requests | [`http`] |
//! | Delay connections | [`proxy`] |
//! | Poll a condition | [`wait_until`], [`wait_for`] |
//! | Store temporary files | [`Directory`] |
//! | Plot the results of a benchmark | [`chart`] |
//! | Run a large simulation on huge pages | [`huge_pages`] |

pub mod chart;
mod child;
mod directory;
mod error;
mod fleet;
pub mod http;
pub mod huge_pages;
mod output;
mod ports;
mod programs;
pub mod proxy;
mod run;
mod signal;
mod wait;

pub use child::Child;
pub use directory::Directory;
pub use error::{Error, Result};
pub use fleet::{Fleet, Logs};
pub use output::Output;
pub use ports::{free_port, free_ports, reserve_port};
pub use programs::{binary, example};
pub use run::{run, run_with};
pub use signal::send_signal;
pub use wait::{TIMEOUT, wait_for, wait_until, wait_within};
