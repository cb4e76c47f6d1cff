//! Records the activity of the nodes in a run: writes the trace, updates the counters, and checks the
//! delivery guarantees and the invariants.

use super::delivery::DeliveryCheck;
use super::failure::Broken;
use super::first_failure::FirstFailure;
use super::invariants::Invariants;
use super::panics;
use crate::diagnostics::monitor::Observer;
use crate::members::member::PeerEvent;
use crate::sync::lock;
use devts_proto::claim::Vector;
use devts_proto::engine::Undeliverable;
use devts_proto::{Life, NodeId};
use devts_sim::{Change, NOBODY, Tracer, What};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

/// Counters for one run, or their totals over several runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// The number of events emitted.
    pub emitted: u64,
    /// The number of events handled, summed over all receivers other than the emitter.
    pub handled: u64,
    /// The number of gaps reported.
    pub gaps: u64,
    /// The number of snapshots that nodes restored or merged.
    pub restored: u64,
    /// The number of view changes, summed over all nodes.
    pub views: u64,
    /// The number of sends that were reported as undeliverable.
    pub undeliverable: u64,
    /// The number of node starts, including each node's first.
    pub starts: u64,
    /// The number of faults applied, including `start` steps.
    pub faults: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.emitted += other.emitted;
        self.handled += other.handled;
        self.gaps += other.gaps;
        self.restored += other.restored;
        self.views += other.views;
        self.undeliverable += other.undeliverable;
        self.starts += other.starts;
        self.faults += other.faults;
    }
}

/// Collects everything that is observed in one run.
pub(crate) struct Recorder {
    tracer: Tracer,
    pub(crate) first_failure: FirstFailure,
    records: Mutex<Records>,
    invariants: Mutex<Invariants>,
    /// Whether invariants are being checked. Set once the cluster has formed.
    checking: AtomicBool,
    settings: Mutex<Allowed>,
}

/// Conditions that the test tolerates instead of failing the run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowed {
    pub(crate) gaps: bool,
    pub(crate) panics: bool,
}

#[derive(Default)]
struct Records {
    delivery: DeliveryCheck,
    counts: Counts,
    notes: Vec<String>,
    /// The machine on which each observed node has last started.
    machines: BTreeMap<NodeId, u16>,
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Recorder").field(&self.counts()).finish()
    }
}

impl Recorder {
    pub(crate) fn new(tracer: Tracer) -> Arc<Recorder> {
        Arc::new(Recorder {
            tracer,
            first_failure: FirstFailure::default(),
            records: Mutex::default(),
            invariants: Mutex::default(),
            checking: AtomicBool::new(false),
            settings: Mutex::new(Allowed { gaps: true, panics: false }),
        })
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        lock(&self.records)
    }

    pub(crate) fn invariants(&self) -> MutexGuard<'_, Invariants> {
        lock(&self.invariants)
    }

    pub(crate) fn allowed(&self) -> MutexGuard<'_, Allowed> {
        lock(&self.settings)
    }

    /// Limits the delivery check to the events that observed nodes emit.
    pub(crate) fn allow_unobserved_nodes(&self) {
        self.records().delivery.allow_unobserved_nodes();
    }

    /// An id without an observed node is taken to be a [default id](id_of).
    pub(crate) fn machine_of(&self, id: NodeId) -> u16 {
        let known = self.records().machines.get(&id).copied();
        known.or_else(|| u16::try_from(id.get() - 1).ok()).unwrap_or(NOBODY)
    }

    /// Returns the name of a node's machine, or its id if the machine is not known.
    pub(crate) fn name_of(&self, id: NodeId) -> String {
        match self.machine_of(id) {
            NOBODY => id.to_string(),
            machine => format!("n{}", machine + 1),
        }
    }

    pub(crate) fn counts(&self) -> Counts {
        self.records().counts
    }

    pub(crate) fn count(&self, count: impl FnOnce(&mut Counts)) {
        count(&mut self.records().counts);
    }

    /// Fails the run. Only the first failure is stored and written to the trace.
    pub(crate) fn fail(&self, broken: Broken) {
        let text = broken.to_string();
        if self.first_failure.set(self.tracer.now(), broken) {
            self.tracer.record(What::Failed(text.into()));
        }
    }

    /// Adds a note from the workload to the trace and the report.
    pub(crate) fn note(&self, text: &str) {
        let at = self.tracer.now().as_secs_f64();
        self.records().notes.push(format!("at {at:.3} s: {text}"));
        self.tracer.record(What::Note { machine: NOBODY, text: text.into() });
    }

    pub(crate) fn notes(&self) -> Vec<String> {
        self.records().notes.clone()
    }

    /// Checks the invariants. Called after each turn and whenever a node starts or stops.
    ///
    /// Re-entrant calls, made from inside an invariant, are ignored.
    pub(crate) fn check_invariants(&self) {
        self.panicked();
        if !self.checking.load(Relaxed) || self.first_failure.get().is_some() {
            return;
        }
        let verdict = match self.invariants.try_lock() {
            Ok(mut invariants) => invariants.check_now(),
            Err(_) => return,
        };
        if let Err(broken) = verdict {
            self.fail(broken);
        }
    }

    /// Enables invariant checking and runs the first check.
    pub(crate) fn start_checking(&self) {
        self.checking.store(true, Relaxed);
        self.check_invariants();
    }

    /// Fails the run and returns `true` if a panic was captured and the test does not allow panics.
    pub(crate) fn panicked(&self) -> bool {
        let texts = panics::take();
        let counts = !texts.is_empty() && !self.allowed().panics;
        if counts {
            self.fail(Broken::Panicked { text: texts.join("; then ") });
        }
        counts
    }

    /// Drops the invariants at the end of the run.
    pub(crate) fn close(&self) {
        let invariants = std::mem::take(&mut *self.invariants());
        drop(invariants);
    }

    /// Describes the events that the given incarnations have not handled yet.
    pub(crate) fn missing(&self, lives: &BTreeSet<Life>) -> Vec<String> {
        self.records().delivery.missing(lives)
    }

    /// Passes an observation to the delivery checker, and fails the run on a violation.
    fn check_delivery(&self, fact: impl FnOnce(&mut DeliveryCheck) -> Result<(), String>) {
        let verdict = fact(&mut self.records().delivery);
        if let Err(found) = verdict {
            self.fail(Broken::Delivery { found });
        }
    }
}

/// Observes one process on one machine.
#[derive(Debug)]
pub(crate) struct ProcessObserver {
    recorder: Arc<Recorder>,
    machine: u16,
    /// The start number, which identifies this incarnation in the trace.
    start: u16,
    life: Mutex<Option<Life>>,
}

impl ProcessObserver {
    pub(crate) fn new(recorder: Arc<Recorder>, machine: u16, start: u16) -> Arc<ProcessObserver> {
        Arc::new(ProcessObserver { recorder, machine, start, life: Mutex::new(None) })
    }

    pub(crate) fn life(&self) -> Option<Life> {
        *lock(&self.life)
    }

    /// Records that the process exited. Idempotent.
    pub(crate) fn close(&self) {
        let life = lock(&self.life).take();
        if let Some(life) = life {
            self.record(What::Stopped { machine: self.machine, boot: self.start });
            self.recorder.records().delivery.stopped(life);
        }
    }

    fn record(&self, what: What) {
        self.recorder.tracer.record(what);
    }

    /// Returns the machine index and start number of an origin.
    fn origin(&self, origin: Life) -> (u16, u16) {
        self.recorder.records().delivery.origin_of(origin).unwrap_or((NOBODY, 0))
    }

    fn lost(
        &self,
        (origin, first, last): (Life, u64, u64),
        check: impl FnOnce(&mut DeliveryCheck) -> Result<(), String>,
    ) {
        let machine = self.machine;
        let (origin_machine, origin_boot) = self.origin(origin);
        let what = What::Gap { machine, origin: origin_machine, origin_boot, first, last };
        let found = what.to_string();
        self.record(what);
        self.recorder.count(|counts| counts.gaps += 1);
        self.recorder.check_delivery(check);
        if !self.recorder.allowed().gaps {
            self.recorder.fail(Broken::Gap { found });
        }
    }
}

impl Observer for ProcessObserver {
    fn starting(&self, id: NodeId) {
        self.recorder.records().machines.insert(id, self.machine);
    }

    fn joined(&self, life: Life, baseline: &Vector) {
        *lock(&self.life) = Some(life);
        self.record(What::Joined { machine: self.machine, boot: self.start });
        self.recorder.check_delivery(|delivery| delivery.joined(life, (self.machine, self.start), baseline));
    }

    fn emitted(&self, seq: u64) {
        let Some(life) = self.life() else { return };
        self.record(What::Emitted { machine: self.machine, boot: self.start, seq });
        self.recorder.count(|counts| counts.emitted += 1);
        self.recorder.check_delivery(|delivery| delivery.emitted(life, seq));
    }

    fn handled(&self, origin: Life, first: u64, last: u64) {
        let Some(life) = self.life() else { return };
        let (machine, (origin_machine, origin_boot)) = (self.machine, self.origin(origin));
        let count = u32::try_from(last + 1 - first).unwrap_or(u32::MAX);
        self.record(What::Handled { machine, origin: origin_machine, origin_boot, first, count });
        self.recorder.count(|counts| counts.handled += u64::from(count));
        self.recorder.check_delivery(|delivery| delivery.handled(life, origin, first, last));
    }

    fn gap(&self, origin: Life, first: u64, last: u64) {
        let Some(life) = self.life() else { return };
        self.lost((origin, first, last), |delivery| delivery.gap(life, origin, first, last));
    }

    fn state_gap(&self, origin: Life, first: u64, last: u64) {
        self.lost((origin, first, last), |_| Ok(()));
    }

    fn skipped(&self, origin: Life, last: u64) {
        let Some(life) = self.life() else { return };
        self.recorder.check_delivery(|delivery| delivery.restored(life, &[(origin, last)].into()));
    }

    fn restored(&self, vector: &Vector) {
        let Some(life) = self.life() else { return };
        self.record(What::Note { machine: self.machine, text: "took another's state".into() });
        self.recorder.count(|counts| counts.restored += 1);
        self.recorder.check_delivery(|delivery| delivery.restored(life, vector));
    }

    fn member(&self, event: &PeerEvent) {
        let change = match event {
            PeerEvent::Joined(_) => Change::Joined,
            PeerEvent::Left(_) => Change::Left,
            PeerEvent::Failed(_) => Change::Failed,
            PeerEvent::Rejoined(_) => Change::Rejoined,
            PeerEvent::Updated(_) => Change::Updated,
            PeerEvent::Incompatible(_) | PeerEvent::DuplicateId { .. } => return,
        };
        self.recorder.count(|counts| counts.views += 1);
        self.record(What::Member {
            machine: self.machine,
            about: self.recorder.machine_of(event.id()),
            change,
        });
    }

    fn undeliverable(&self, to: NodeId, name: &str, why: Undeliverable) {
        self.recorder.count(|counts| counts.undeliverable += 1);
        let reason = crate::message::rejected::reason(why);
        let text = format!("{name} cannot be delivered to {}: {reason}", self.recorder.name_of(to));
        self.record(What::Note { machine: self.machine, text: text.into() });
    }

    fn stopped(&self) {
        self.close();
    }
}

/// Returns the default id of the node on a machine: 1 for `n1`, and so on.
pub(crate) fn id_of(machine: usize) -> NodeId {
    NodeId::new(machine as u64 + 1).expect("the id is nonzero")
}
