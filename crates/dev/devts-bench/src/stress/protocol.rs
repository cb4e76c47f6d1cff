//! The messages between the benchmark and its members.

use crate::Result;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use std::time::Duration;

/// The kind of call that a cluster serves.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Workload {
    DiskMachine,
    Machine,
    /// Linearizable reads of a `Machine`.
    Read,
    /// Requests to a plain node in the next process.
    Request,
}

impl FromStr for Workload {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Workload, Self::Err> {
        match name {
            "disk-machine" => Ok(Workload::DiskMachine),
            "machine" => Ok(Workload::Machine),
            "read" => Ok(Workload::Read),
            "request" => Ok(Workload::Request),
            _ => Err("expected disk-machine, machine, read or request"),
        }
    }
}

/// How a member makes its calls. It is the argument of the member's process.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Caller {
    pub(super) workload: Workload,
    pub(super) command_bytes: usize,
    pub(super) attempts: u32,
}

/// A part of a member that can be slowed down.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Part {
    /// A command, a read closure or a handler.
    Engine,
    Fsync,
    /// A byte that is written to the disk.
    DiskByte,
    /// A byte that passes through the proxy.
    LinkByte,
}

/// A line on a member's stdin.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Order {
    Call { number: usize },
    Probe,
    SetCost(Part, Duration),
    TakeLeadership,
}

/// A line on a member's stdout.
#[derive(Serialize, Deserialize)]
pub(super) enum Report {
    Joined {
        version: String,
    },
    Completed {
        number: usize,
        outcome: Outcome,
        latency: Duration,
    },
    Probed(Probe),
    /// Follows a probe of a store. It is separate because the status waits for the peers.
    Role(Role),
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Outcome {
    Served,
    Busy,
    /// The call may have taken effect.
    Unknown,
    OtherError,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Probe {
    pub(super) can_serve: bool,
    pub(super) is_ready: bool,
    pub(super) leads: bool,
    /// The mean time that the engine has worked on a call.
    pub(super) time_per_call: Option<Duration>,
    /// The peak resident memory in bytes.
    pub(super) peak_memory: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Role {
    pub(super) term: u64,
    pub(super) votes: bool,
}
