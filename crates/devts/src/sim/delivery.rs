//! Checks the delivery guarantees: each event is handled once, in emit order, or is reported as part of a
//! gap.

use devts_proto::Life;
use devts_proto::claim::Vector;
use devts_sim::check::LifeId;
use devts_sim::check::delivery::{Delivery, Gaps, Violation};
use std::collections::{BTreeMap, BTreeSet};

/// Feeds the delivery checker, translating each incarnation to the checker's `LifeId`.
#[derive(Debug, Default)]
pub(crate) struct DeliveryCheck {
    lives: BTreeMap<Life, LifeId>,
    delivery: Delivery,
    /// Whether the machines also run nodes that are not observed, whose events cannot be checked.
    has_unobserved_nodes: bool,
}

impl DeliveryCheck {
    /// Ignores events from unknown origins, which are otherwise a violation.
    pub(crate) fn allow_unobserved_nodes(&mut self) {
        self.has_unobserved_nodes = true;
    }

    /// Records that an incarnation joined. `start` counts the starts on its machine, from 1.
    pub(crate) fn joined(
        &mut self,
        life: Life,
        (machine, start): (u16, u16),
        baseline: &Vector,
    ) -> Result<(), String> {
        let id = LifeId::new(machine, start - 1);
        self.lives.insert(life, id);
        let baseline = self.named(baseline)?;
        self.delivery.joined(id, baseline);
        self.checked()
    }

    pub(crate) fn stopped(&mut self, life: Life) {
        if let Some(id) = self.lives.get(&life) {
            self.delivery.stopped(*id);
        }
    }

    /// Returns the machine index and start number of an incarnation.
    pub(crate) fn origin_of(&self, life: Life) -> Option<(u16, u16)> {
        self.lives.get(&life).map(|id| (id.machine, id.boot + 1))
    }

    pub(crate) fn emitted(&mut self, origin: Life, seq: u64) -> Result<(), String> {
        let origin = self.id(origin)?;
        self.delivery.emitted(origin, seq);
        self.checked()
    }

    pub(crate) fn handled(
        &mut self,
        receiver: Life,
        origin: Life,
        first: u64,
        last: u64,
    ) -> Result<(), String> {
        if !self.is_checked(origin) {
            return Ok(());
        }
        let receiver = self.id(receiver)?;
        let origin = self.id(origin)?;
        self.delivery.handled(receiver, origin, first, last + 1 - first);
        self.checked()
    }

    pub(crate) fn gap(&mut self, receiver: Life, origin: Life, first: u64, last: u64) -> Result<(), String> {
        if !self.is_checked(origin) {
            return Ok(());
        }
        let receiver = self.id(receiver)?;
        let origin = self.id(origin)?;
        self.delivery.gap(receiver, origin, first, last);
        self.checked()
    }

    pub(crate) fn restored(&mut self, receiver: Life, vector: &Vector) -> Result<(), String> {
        let receiver = self.id(receiver)?;
        let vector = self.named(vector)?;
        self.delivery.restored(receiver, vector);
        self.checked()
    }

    /// Describes the events that the given incarnations have not handled. Only meaningful once no events are
    /// in flight.
    pub(crate) fn missing(&self, lives: &BTreeSet<Life>) -> Vec<String> {
        let alive: Vec<LifeId> = lives.iter().filter_map(|life| self.lives.get(life).copied()).collect();
        self.delivery.finish(&alive, Gaps::Allowed).iter().map(Violation::to_string).collect()
    }

    fn is_checked(&self, origin: Life) -> bool {
        !self.has_unobserved_nodes || self.lives.contains_key(&origin)
    }

    fn id(&self, life: Life) -> Result<LifeId, String> {
        let known = self.lives.get(&life).copied();
        known.ok_or_else(|| format!("there are events of {life}, which has not joined"))
    }

    fn named(&self, vector: &Vector) -> Result<Vec<(LifeId, u64)>, String> {
        let emitted = vector.iter().filter(|(life, seq)| **seq > 0 && self.is_checked(**life));
        emitted.map(|(life, seq)| Ok((self.id(*life)?, *seq))).collect()
    }

    fn checked(&self) -> Result<(), String> {
        self.delivery.violations().first().map_or(Ok(()), |violation| Err(violation.to_string()))
    }
}
