//! A load balancer that follows `can_serve`, and remembers what it has seen.

use super::service::Service;
use std::cell::{Cell, RefCell};
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// A period in which an instance has failed each probe.
#[derive(Clone, Debug)]
pub(super) struct Absence {
    pub(super) instance: usize,
    pub(super) left: Duration,
    pub(super) returned: Option<Duration>,
    /// The reason of the first failed probe.
    pub(super) reason: String,
}

impl Absence {
    pub(super) fn includes(&self, time: Duration) -> bool {
        self.left <= time && self.returned.is_none_or(|returned| time < returned)
    }
}

#[derive(Default)]
pub(super) struct Balancer {
    /// In the order in which they have started.
    absences: RefCell<Vec<Absence>>,
    diverted_calls: Cell<usize>,
}

impl Balancer {
    /// Probes all instances until it is dropped.
    pub(super) async fn probe(&self, service: &Service) {
        loop {
            service.world.sleep(PROBE_INTERVAL).await;
            for instance in 0..service.size() {
                let result = service.instance(instance).process.can_serve();
                self.note(instance, result.map_err(|reason| reason.to_string()), service.now());
            }
        }
    }

    fn note(&self, instance: usize, result: Result<(), String>, now: Duration) {
        let mut absences = self.absences.borrow_mut();
        let open = absences.iter_mut().find(|absence| absence.instance == instance && absence.includes(now));
        match (open, result) {
            (Some(absence), Ok(())) => absence.returned = Some(now),
            (None, Err(reason)) => absences.push(Absence { instance, left: now, returned: None, reason }),
            _ => {}
        }
    }

    /// Returns the instance for a call. The calls of an instance that is out are spread over the others.
    pub(super) fn route(&self, preferred: usize, service: &Service) -> usize {
        let absences = self.absences.borrow();
        let serves = |instance: &usize| {
            !absences.iter().any(|absence| absence.instance == *instance && absence.returned.is_none())
        };
        let serving = Vec::from_iter((0..service.size()).filter(serves));
        if serves(&preferred) || serving.is_empty() {
            return preferred;
        }
        serving[self.diverted_calls.replace(self.diverted_calls.get() + 1) % serving.len()]
    }

    pub(super) fn into_absences(self) -> Vec<Absence> {
        self.absences.into_inner()
    }
}
