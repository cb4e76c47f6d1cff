//! A load balancer that follows `can_serve`, and remembers what it has seen.

use super::service::Service;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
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

/// What the probes have shown.
#[derive(Default)]
pub(super) struct Probes {
    /// In the order in which they have started.
    pub(super) absences: Vec<Absence>,
    /// By instance and emitter, when the instance has first passed a probe without a confirmed event.
    pub(super) stale: BTreeMap<[usize; 2], Duration>,
}

#[derive(Default)]
pub(super) struct Balancer {
    probes: RefCell<Probes>,
    diverted_calls: Cell<usize>,
}

impl Balancer {
    /// Probes all instances until it is dropped.
    pub(super) async fn probe(&self, service: &Service) {
        loop {
            service.world.sleep(PROBE_INTERVAL).await;
            for instance in 0..service.size() {
                let result = service.instance(instance).probe();
                if result.is_ok() {
                    for emitter in service.instance(instance).emitters_of_missed_events() {
                        self.probes.borrow_mut().stale.entry([instance, emitter]).or_insert(service.now());
                    }
                }
                self.note(instance, result, service.now());
            }
        }
    }

    fn note(&self, instance: usize, result: Result<(), String>, now: Duration) {
        let absences = &mut self.probes.borrow_mut().absences;
        let open = absences.iter_mut().find(|absence| absence.instance == instance && absence.includes(now));
        match (open, result) {
            (Some(absence), Ok(())) => absence.returned = Some(now),
            (None, Err(reason)) => absences.push(Absence { instance, left: now, returned: None, reason }),
            _ => {}
        }
    }

    /// Returns the instance for a call. The calls of an instance that is out are spread over the others.
    pub(super) fn route(&self, preferred: usize, service: &Service) -> usize {
        let absences = &self.probes.borrow().absences;
        let serves = |instance: &usize| {
            !absences.iter().any(|absence| absence.instance == *instance && absence.returned.is_none())
        };
        let serving = Vec::from_iter((0..service.size()).filter(serves));
        if serves(&preferred) || serving.is_empty() {
            return preferred;
        }
        serving[self.diverted_calls.replace(self.diverted_calls.get() + 1) % serving.len()]
    }

    pub(super) fn into_probes(self) -> Probes {
        self.probes.into_inner()
    }
}
