//! A deterministic simulated runtime for devts, which runs a whole cluster on one thread with virtual time, a
//! simulated network and disks, and injected crashes.
//!
//! All nondeterminism is derived from one random seed, so every run can be reproduced exactly. Nodes run
//! unmodified.
//!
//! Most users should start with `devts::sim`, which builds on this crate to start nodes, check event delivery
//! and report failures. Use this crate directly for lower-level control: a [`World`] contains [`Machine`]s,
//! each with a [`Disk`], and a [`Plan`] schedules [`Fault`]s.

pub mod check;
mod disk;
mod fault;
mod generate;
mod machine;
mod net;
mod plan;
mod rng;
mod shared;
mod shrink;
mod task;
mod time;
#[doc(hidden)]
pub mod timeline;
mod trace;
mod world;

pub use disk::{Disk, DiskCounts, File};
pub use fault::{Fault, FaultError, MachineId, Nodes};
pub use generate::Faults;
pub use machine::Machine;
pub use plan::{Left, Plan, PlanError, Reason, Step, StepError};
pub use rng::Rng;
pub use shrink::shrink;
pub use trace::{Change, Difference, Line, Lines, Mode, Trace, What};
#[doc(hidden)]
pub use trace::{KEPT_LINES, NOBODY, hash_bytes};
pub use world::{Running, Settings, Stuck, Tracer, World};
