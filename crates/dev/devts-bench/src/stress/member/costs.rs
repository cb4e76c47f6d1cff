//! How long the parts of this process take. The costs are global, because the store creates a `Machine`
//! itself.

use crate::stress::protocol::Part;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

static NANOS: [AtomicU64; 4] = [const { AtomicU64::new(0) }; 4];

pub(super) fn set(part: Part, cost: Duration) {
    NANOS[part as usize].store(cost.as_nanos() as u64, Relaxed);
}

pub(super) fn get(part: Part) -> Duration {
    Duration::from_nanos(NANOS[part as usize].load(Relaxed))
}
