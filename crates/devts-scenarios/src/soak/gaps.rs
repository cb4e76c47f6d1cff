//! Checks that gaps name only events that no member of the view has had for some time.
//!
//! While histories are not full, each node keeps all events for members that lack them, however long these were away.

use super::nodes::Note;
use devts::{Gap, Life, View};
use devts_sim::check::LifeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A member that has an event for a shorter time may have been asked before it had it.
const A_WHILE: Duration = Duration::from_secs(8);

/// The gaps of one run, and the notes that each node has.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    lives: BTreeMap<Life, LifeId>,
    /// Lives that started another cluster, or joined one. Events from before these clusters merged do not count.
    apart: BTreeSet<LifeId>,
    /// When each receiver got each note, by receiver, emitter and number.
    heard: BTreeMap<(LifeId, LifeId, u64), Duration>,
    now: Duration,
    /// Gaps that are not checked yet: the receiver, the gap and the receiver's view.
    told: Vec<(LifeId, Gap, View)>,
}

impl Gaps {
    /// Records that a life joined, with its first view.
    pub(crate) fn joined(&mut self, me: LifeId, life: Life, view: &View) {
        self.lives.insert(life, me);
        let others =
            || view.iter().filter_map(|member| self.lives.get(&member.life())).filter(|other| **other != me);
        let founder = view.len() == 1 && me != LifeId::new(0, 0);
        if founder || others().any(|other| self.apart.contains(other)) {
            self.apart.insert(me);
        }
    }

    /// Records a received or emitted note. Its number is that of its event.
    pub(crate) fn heard(&mut self, me: LifeId, note: &Note) {
        let by = LifeId::new(note.by.0, note.by.1);
        self.heard.insert((me, by, note.number), self.now);
    }

    /// Records a gap.
    pub(crate) fn told(&mut self, me: LifeId, gap: Gap, view: View) {
        self.told.push((me, gap, view));
    }

    /// Describes the first wrong gap. Called after each handler.
    pub(crate) fn wrong(&mut self, now: Duration, lives: impl Fn(Life) -> bool) -> Result<(), String> {
        self.now = now;
        for (me, gap, view) in std::mem::take(&mut self.told) {
            let Some(origin) = self.lives.get(&gap.origin) else { continue };
            let has = |life: &Life| lives(*life) && self.has(*life, *origin, (gap.first, gap.last));
            let holder = view.iter().map(devts::Member::life).find(has);
            let apart = self.apart.contains(&me) || self.apart.contains(origin);
            if let Some(holder) = holder.filter(|_| !apart) {
                let (first, last, holder) = (gap.first, gap.last, &self.lives[&holder]);
                return Err(format!(
                    "{me} got a gap for {first} to {last} of {origin}, of which {holder} has some"
                ));
            }
        }
        Ok(())
    }

    /// Whether the life has had one of these events for some time.
    fn has(&self, life: Life, origin: LifeId, (first, last): (u64, u64)) -> bool {
        let Some(life) = self.lives.get(&life) else { return false };
        let mut heard = self.heard.range((*life, origin, first)..=(*life, origin, last));
        heard.any(|(_, at)| *at + A_WHILE <= self.now)
    }
}
