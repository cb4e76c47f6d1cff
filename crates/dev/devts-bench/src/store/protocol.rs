//! The messages between the benchmark and its members.

use crate::rounds::Spread;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The line that asks whether the member is the leader. Any other line is a [`Load`].
pub(super) const LEADS: &str = "leads";

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Side {
    Floor,
    Machine,
    DiskMachine,
    /// The map of a store, with one key for each caller.
    Map,
}

impl Side {
    /// The floor comes first.
    pub(super) const ALL: [Side; 4] = [Side::Floor, Side::Machine, Side::DiskMachine, Side::Map];

    pub(super) fn name(self) -> &'static str {
        match self {
            Side::Floor => "floor",
            Side::Machine => "Machine",
            Side::DiskMachine => "DiskMachine",
            Side::Map => "map",
        }
    }
}

/// The argument of a member.
#[derive(Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) side: Side,
    /// The shortest time of an fsync.
    pub(super) fsync: Duration,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Call {
    Write {
        bytes: usize,
    },
    /// `read`, `barrier` or `get`.
    Read,
    ReadLocal,
    /// Reads a number behind a plain mutex.
    ReadMutex,
}

pub(super) const WRITE: Call = Call::Write { bytes: 128 };

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Load {
    /// This many callers, each of which has one call in flight.
    Callers(usize, Call),
    /// This many calls per second, whether or not the earlier ones have completed.
    Rate(u32, Call),
    /// One caller that writes, while other tasks wait for changes.
    WriterBeside(Waiters),
}

/// What those tasks wait for.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Waiters {
    None,
    /// Indexes that the store does not reach, a different one for each task.
    LaterIndexes,
    NextIndex,
    /// A channel of the runtime, to which one task passes each index. It shows what the wake-ups alone cost.
    Floor,
    Leader,
    /// A projection of the state that does not change.
    Constant,
    State,
    OtherKeysOfState,
    KeyOfState,
    OtherKeysOfMap,
    KeyOfMap,
    OtherKeysOfEvents,
    KeyOfEvents,
}

/// The result of a load.
#[derive(Serialize, Deserialize)]
pub(super) struct Sample {
    /// Calls per second.
    pub(super) rate: f64,
    pub(super) median_micros: f64,
    pub(super) p99_micros: f64,
    /// The CPU time of the caller's process, per call.
    pub(super) cpu_micros: f64,
    /// The wake-ups of all [`Waiters`], per call.
    pub(super) wake_ups: f64,
}

pub(super) fn median(samples: &[Sample], figure: fn(&Sample) -> f64) -> f64 {
    Spread::of(samples.iter().map(figure)).median
}

/// Returns the median ratio of the rates in the same round.
pub(super) fn ratio(samples: &[Sample], base: &[Sample]) -> f64 {
    Spread::of(samples.iter().zip(base).map(|(sample, base)| sample.rate / base.rate)).median
}
