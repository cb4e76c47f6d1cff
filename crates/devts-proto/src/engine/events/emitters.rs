//! Remembers what each origin has emitted, for longer than its events, its types and its membership record.
//!
//! A node that has missed an origin altogether can then tell whether those events concerned it, and whether
//! they followed its first join. A joiner gets these summaries from its sponsor, and all links carry them
//! with the expired positions. So the cluster keeps them when all its members are replaced. A summary does
//! not mean that its holder has had the events.

use super::EventDelivery;
use crate::emitter::Emitter;
use crate::engine::env::link::Link;
use crate::history::{Forgotten, LAST_SEQUENCE};
use crate::id::Life;
use crate::sorted::SortedMap;
use crate::time::Instant;
use crate::wire::Hint;
use alloc::vec::Vec;
use core::time::Duration;

/// Beyond this many summaries, the one whose last event is oldest is evicted.
const MAX_EMITTERS: usize = Forgotten::MAX;
/// Keeps frames small, because on a slow link a whole frame must arrive before this node counts as silent.
const PER_FRAME: usize = 64;

/// The most complete summary that this node has of each origin.
#[derive(Debug)]
pub(crate) struct Emitters {
    /// Each summary, with the length of the type table from which this node has made it, or else 0.
    summaries: SortedMap<Life, (Emitter, usize)>,
    /// A time on the engine's clock, and the wall-clock time at that moment in microseconds.
    clock: (Instant, u64),
}

impl Emitters {
    pub(super) fn new(now: Instant, me: Life) -> Emitters {
        Emitters { summaries: SortedMap::new(), clock: (now, me.boot) }
    }

    /// The boot number is only the first estimate, because the clock may have been wrong at the start.
    pub(crate) fn set_wall_clock(&mut self, now: Instant, wall: Duration) {
        self.clock = (now, micros(wall));
    }

    pub(crate) fn get(&self, origin: Life) -> Option<&Emitter> {
        self.summaries.get(&origin).map(|(emitter, _)| emitter)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Emitter> {
        self.summaries.values().map(|(emitter, _)| emitter)
    }

    /// Returns the summaries whose last event was emitted at least `age` ago.
    pub(super) fn older_than(&self, now: Instant, age: Duration) -> impl Iterator<Item = &Emitter> {
        let limit = self.wall_clock(now).saturating_sub(micros(age));
        self.iter().filter(move |emitter| emitter.time <= limit)
    }

    /// Adopts the summaries of a peer or of a previous process, where they cover more events.
    pub(crate) fn learn(&mut self, emitters: Vec<Emitter>) {
        for emitter in emitters {
            let known = self.get(emitter.origin).map_or(0, |known| known.last);
            if (known + 1..=LAST_SEQUENCE).contains(&emitter.last) {
                self.insert(emitter, 0);
            }
        }
    }

    /// Queues all summaries on a link. The caller must request a write.
    pub(crate) fn send(&self, link: &mut Link) {
        let emitters: Vec<Emitter> = self.iter().cloned().collect();
        emitters.chunks(PER_FRAME).for_each(|chunk| link.push_hint(&Hint::Emitters(chunk.to_vec())));
    }

    fn insert(&mut self, emitter: Emitter, table_len: usize) {
        self.summaries.insert(emitter.origin, (emitter, table_len));
        if self.summaries.len() > MAX_EMITTERS
            && let Some(oldest) = self.iter().min_by_key(|emitter| emitter.time).map(|oldest| oldest.origin)
        {
            self.summaries.remove(&oldest);
        }
    }

    fn wall_clock(&self, now: Instant) -> u64 {
        let (set_at, wall) = self.clock;
        wall.saturating_add(micros(now.since(set_at)))
    }
}

impl EventDelivery {
    /// Extends the summary of `origin` to the event `last`.
    ///
    /// This node's copy of the origin's type table must be complete up to that event. It is if the event, or
    /// the origin's own skip, has arrived on a link. It need not be after a join, a gap or a snapshot.
    pub(crate) fn summarize(&mut self, now: Instant, origin: Life, last: u64) {
        let Some(table) = self.types.get(&origin) else { return };
        let time = self.emitters.wall_clock(now);
        match self.emitters.summaries.get_mut(&origin) {
            Some((emitter, _)) if emitter.last >= last => {}
            Some((emitter, table_len)) if *table_len == table.len() => {
                emitter.last = last;
                emitter.time = time;
            }
            _ => {
                if let Some(emitter) = Emitter::from_table(origin, last, time, table).filter(|_| last > 0) {
                    self.emitters.insert(emitter, table.len());
                }
            }
        }
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Emitter, Emitters, MAX_EMITTERS};
    use crate::{Instant, Life, NodeId};
    use core::time::Duration;

    fn emitter(boot: u64, last: u64) -> Emitter {
        let origin = Life { node: NodeId::new(1).unwrap(), boot };
        Emitter { origin, last, time: boot, kind: 0, names: Vec::new() }
    }

    fn learned(summaries: impl IntoIterator<Item = Emitter>) -> Vec<Emitter> {
        let mut emitters = Emitters::new(Instant::from_origin(Duration::ZERO), emitter(0, 0).origin);
        emitters.learn(summaries.into_iter().collect());
        emitters.iter().cloned().collect()
    }

    #[test]
    fn summary_that_covers_the_most_events_is_kept() {
        assert_eq!(learned([3, 5, 4, u64::MAX].map(|last| emitter(1, last))), [emitter(1, 5)]);
    }

    #[test]
    fn oldest_summary_is_evicted() {
        let kept = learned((0..=MAX_EMITTERS as u64).rev().map(|boot| emitter(boot, 1)));
        assert_eq!((kept.len(), &kept[0]), (MAX_EMITTERS, &emitter(1, 1)));
    }
}
