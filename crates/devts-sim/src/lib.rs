//! The simulated runtime of devts: virtual time, network, crashes and disks for a whole cluster on one thread.
//!
//! Everything follows from one random seed, so each run can be repeated exactly. Nodes run unchanged. `devts::sim` builds on
//! this crate: it starts nodes, checks their events and reports failures.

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
#[deprecated(note = "write the scenario as a test on `devts::sim`, with its faults in a `Plan`")]
pub mod story;
mod task;
mod time;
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
pub use trace::{Change, Difference, KEPT_LINES, Line, Lines, Mode, NOBODY, Trace, What, hash_bytes};
pub use world::{Running, Settings, Stuck, Tracer, World};
