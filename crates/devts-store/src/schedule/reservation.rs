//! `Reservation`: keeps a node from having the same schedule twice on one lease.
//!
//! The ledger identifies a schedule by its expression and time zone. Numbering equal schedules would not do,
//! because the next holder of the lease may have spawned them in another order, and would then repeat one job
//! in place of the other.

use crate::cron::schedule::{CronSchedule, ScheduleError};
use crate::lease::LeaseClient;
use crate::support::sync::lock;
use devts::__private::is_cancelled;
use devts::operations::Task;
use devts::toolkit::extension;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// The reservations of a node, by lease and schedule.
#[derive(Default)]
struct Reservations(Mutex<BTreeMap<(String, String), Weak<Reservation>>>);

/// It lasts until it is dropped, or its task is cancelled.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    /// A cancelled task is dropped only later, and the program may create its replacement at once.
    task: OnceLock<Task>,
}

impl Reservation {
    pub(crate) fn new(lease: &LeaseClient, cron: &CronSchedule) -> Result<Arc<Reservation>, ScheduleError> {
        let reservations = extension::<Reservations>(lease.store.node());
        let mut reservations = lock(&reservations.0);
        reservations.retain(|_, reservation| reservation.strong_count() > 0);
        let entry = reservations.entry((lease.name().into(), cron.description.clone())).or_default();
        if entry.upgrade().is_some_and(|earlier| !earlier.task.get().is_some_and(is_cancelled)) {
            return Err(ScheduleError::Duplicate {
                lease: lease.name().into(),
                schedule: cron.description.clone(),
            });
        }
        let reservation = Arc::default();
        *entry = Arc::downgrade(&reservation);
        Ok(reservation)
    }

    pub(super) fn spawned(&self, task: &Task) {
        self.task.get_or_init(|| task.clone());
    }
}
