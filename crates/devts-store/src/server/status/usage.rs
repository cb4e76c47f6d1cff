//! Reports the usage of a store's bounds. They apply to replicated data, so every node reports the same.

use crate::machine::erased::MachineType;
use crate::machine::running::RunningMachine;
use crate::machine::timers::MAX_TIMERS;
use crate::server::context::Cx;
use crate::storage::map::{Map, Namespace};
use crate::waiters::writers::MAX_BYTES;
use devts::toolkit::report_usage;

pub(super) fn report_map_usage(map: &Map, cx: &Cx) {
    let report = |bound, namespace: Namespace, text: &str| {
        let limit = MAX_BYTES[namespace as usize];
        report_usage(cx, bound, map.bytes_of(namespace) as u64, limit as u64, || text.into());
    };
    report(
        "store_map",
        Namespace::Users,
        "At the limit, writes that add bytes to the map fail. Delete keys, or move data to a state machine",
    );
    report(
        "store_leases",
        Namespace::Leases,
        "At the limit, no new lease can be acquired. Remove unused leases with `LeaseBuilder::forget`",
    );
}

/// Reports on a state machine in memory.
pub(in crate::server) fn report_machine_usage(
    map: &Map,
    machine_type: MachineType,
    machine: &RunningMachine,
    cx: &Cx,
) {
    let report = |bound, used: usize, limit: usize, text: &str| {
        report_usage(cx, bound, used as u64, limit as u64, || text.into());
    };
    report(
        "store_state",
        map.machine.state_len(),
        machine_type.max_bytes,
        "At the limit, commands that add to the state machine fail. Remove data, or raise `MAX_BYTES`",
    );
    let text = "1 if the state of the machine cannot be stored, so that its commands pile up";
    cx.set_gauge("devts_store_state_unstorable", text, machine.storage_problem().is_some().into());
    report(
        "store_timers",
        machine.timers().len(),
        MAX_TIMERS,
        "At the limit, no further timer can be set. Keep the deadlines in the state, and set one timer for the \
         earliest",
    );
}
