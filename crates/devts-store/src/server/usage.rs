//! Reports the usage of a store's bounds. They apply to replicated data, so every node reports the same.

use super::Server;
use super::context::Cx;
use crate::machine::timers::MAX_TIMERS;
use crate::storage::map::Namespace;
use crate::waiters::writers::MAX_BYTES;
use devts::toolkit::report_usage;

impl Server {
    pub(super) fn report_usage(&self, cx: &Cx) {
        let Some(map) = self.map_at(0) else { return };
        let report = |bound, used: usize, limit: usize, text: &str| {
            report_usage(cx, bound, used as u64, limit as u64, || text.into());
        };
        report(
            "store_map",
            map.bytes_of(Namespace::Users),
            MAX_BYTES[Namespace::Users as usize],
            "At the limit, writes that add bytes to the map fail. Delete keys, or move data to a state machine",
        );
        report(
            "store_leases",
            map.bytes_of(Namespace::Leases),
            MAX_BYTES[Namespace::Leases as usize],
            "At the limit, no new lease can be acquired. Remove unused leases with `LeaseBuilder::forget`",
        );
        if self.machine_type.is_none() || self.machine_type.is_on_disk() {
            return;
        }
        report(
            "store_state",
            map.machine.state_len(),
            self.machine_type.max_bytes,
            "At the limit, commands that add to the state machine fail. Remove data, or raise `MAX_BYTES`",
        );
        report(
            "store_timers",
            self.machine.timers().len(),
            MAX_TIMERS,
            "At the limit, no further timer can be set. Keep the deadlines in the state, and set one timer for \
             the earliest",
        );
    }
}
