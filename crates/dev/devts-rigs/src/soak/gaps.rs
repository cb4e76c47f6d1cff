//! Checks that a gap is only reported for events that could not have been fetched from a member of the view.
//!
//! As long as event histories are not full, each node retains all events for members that are missing them,
//! no matter how long those members were away.

use super::nodes::Note;
use devts::handlers::Gap;
use devts::membership::{Life, View};
use devts_sim::check::LifeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a member must have had an event before a gap counts as wrong. A member that received it more
/// recently may have been queried too early.
const GRACE_PERIOD: Duration = Duration::from_secs(8);

/// Tracks the gaps of one run and the notes that each node has received.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    lives: BTreeMap<Life, LifeId>,
    /// Incarnations that founded or joined a separate cluster. They are exempt, because they need not receive
    /// events from before the merge.
    apart: BTreeSet<LifeId>,
    /// The time at which each note was received, keyed by receiver, emitter and note number.
    received: BTreeMap<(LifeId, LifeId, u64), Duration>,
    now: Duration,
    /// The gaps that have not been checked yet, each with its receiver and the receiver's view.
    reported: Vec<(LifeId, Gap, View)>,
}

impl Gaps {
    /// Records that an incarnation joined, with its initial view.
    pub(crate) fn joined(&mut self, me: LifeId, life: Life, view: &View) {
        self.lives.insert(life, me);
        let others =
            || view.iter().filter_map(|member| self.lives.get(&member.life())).filter(|other| **other != me);
        let founder = view.len() == 1 && me != LifeId::new(0, 0);
        if founder || others().any(|other| self.apart.contains(other)) {
            self.apart.insert(me);
        }
    }

    /// Records a received or emitted note. A note's number equals the sequence number of its event.
    pub(crate) fn received(&mut self, me: LifeId, note: &Note) {
        let by = LifeId::new(note.by.0, note.by.1);
        self.received.insert((me, by, note.number), self.now);
    }

    /// Records a gap.
    pub(crate) fn reported(&mut self, me: LifeId, gap: Gap, view: View) {
        self.reported.push((me, gap, view));
    }

    /// Returns an error for the first new gap that a member could have repaired. Called after each turn.
    pub(crate) fn check(&mut self, now: Duration, lives: impl Fn(Life) -> bool) -> Result<(), String> {
        self.now = now;
        for (me, gap, view) in std::mem::take(&mut self.reported) {
            let Some(origin) = self.lives.get(&gap.origin) else { continue };
            let has = |life: &Life| lives(*life) && self.has(*life, *origin, (gap.first, gap.last));
            let holder = view.iter().map(devts::Member::life).find(has);
            let apart = self.apart.contains(&me) || self.apart.contains(origin);
            if let Some(holder) = holder.filter(|_| !apart) {
                let first = gap.first;
                let last = gap.last;
                let holder = &self.lives[&holder];
                return Err(format!(
                    "{me} got a gap for {first} to {last} of {origin}, of which {holder} has some"
                ));
            }
        }
        Ok(())
    }

    /// Returns whether the incarnation has had any of these events for at least `GRACE_PERIOD`.
    fn has(&self, life: Life, origin: LifeId, (first, last): (u64, u64)) -> bool {
        let Some(life) = self.lives.get(&life) else { return false };
        let mut received = self.received.range((*life, origin, first)..=(*life, origin, last));
        received.any(|(_, at)| *at + GRACE_PERIOD <= self.now)
    }
}
