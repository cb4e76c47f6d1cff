//! Stores the state in time: soon after a change without an event, and in place of a long log.
//!
//! A start repeats the turns of events. Most others only read, so the state is compared before and after them, and stored only for those that have
//! changed it.
//!
//! A stored state and its positions describe the same moment. Of the events that this node emits to itself too, some may still wait then: these are
//! known gaps of the stored state. The log has them, and the next process handles them when it repeats the log.

use super::Dispatch;
use crate::contents::{Contents, Gap};
use crate::data::log::{Handles, Mode};
use crate::data::record::{Records, StoredState, TypeTables};
use crate::node_core::turn::{Mark, guard, timed};
use crate::queues::mailbox::Item;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long a change without an event may wait until it is stored, if the state is small.
const STORE_AFTER: Duration = Duration::from_secs(1);
/// Longer states are not stored for such changes.
const SMALL_STATE: usize = 1 << 20;
/// After a longer state, how long it takes until the next one is encoded, only to see whether it has become small.
const MEASURE_AFTER: Duration = Duration::from_secs(60);
/// Storing such changes takes at most this part of the time, and so does comparing states.
const SHARE: u32 = 50;
/// So many bytes of the state are written a second, if events may explain its changes.
const RATE: u64 = 4 << 10;

/// What dispatch remembers of the data on the disk.
#[derive(Debug, Default)]
pub(super) struct OnDisk {
    /// A checksum of the last stored state and its vector, and when it was stored.
    checksum: u32,
    stored: Option<Duration>,
    /// The length of the last encoded state, how long it took to encode it, and when it may be compared again.
    len: usize,
    took: Duration,
    next: Duration,
    /// The checksum of the last encoded state, unless events may have changed it since.
    compared: Option<u32>,
    /// A turn may have changed the state without an event since then.
    pub(super) may_change: bool,
    lacks: Lacks,
    /// The state is to be stored soon if it has changed.
    planned: bool,
    /// When it is to be stored if events may explain its changes.
    deferred: Duration,
}

/// Whether the disk lacks changes of the state, which no event there repeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Lacks {
    #[default]
    Nothing,
    /// Events and turns without them have changed the state together, such as a call that emits.
    Unknown,
    Changes,
}

impl OnDisk {
    /// Compares the state with the last one.
    fn compare(&mut self, state: &[u8]) {
        let now = Some(crc32c::crc32c(state));
        let before = std::mem::replace(&mut self.compared, now);
        if std::mem::take(&mut self.may_change) && before != now {
            self.lacks = self.lacks.max(if before.is_some() { Lacks::Changes } else { Lacks::Unknown });
        }
    }

    /// When to store the state.
    fn due(&self) -> Duration {
        match self.stored {
            Some(at) if self.lacks == Lacks::Unknown => {
                at + Duration::from_millis(self.len as u64 * 1000 / RATE)
            }
            _ => Duration::ZERO,
        }
    }
}

impl Dispatch {
    /// What an item emits is written together with the events that it handles.
    pub(super) fn begin_item(&mut self, item: &Item) {
        let handles = match item {
            Item::Events { .. } => Handles::Others,
            Item::OwnEvents { .. } => Handles::Own,
            _ => Handles::NoEvents,
        };
        let is_call = matches!(item, Item::Calls { .. } | Item::Open { .. } | Item::OwnCall { .. });
        let is_other = is_call || matches!(item, Item::Job(_) | Item::Peer(_));
        let on_disk = &self.on_disk;
        if (on_disk.may_change && (is_other || handles != Handles::NoEvents))
            || (on_disk.compared.is_none() && is_other)
        {
            self.compare();
        }
        self.core.log.iter().for_each(|log| log.hold(handles));
        self.on_disk.may_change |= is_call; // hooks and closures say so themselves
    }

    /// Compares the state with the last one, if that takes little time.
    fn compare(&mut self) {
        let is_small = (1..=SMALL_STATE).contains(&self.on_disk.len);
        let is_stored = self.joined && self.core.log.is_some() && !self.core.event_sourced.load(Relaxed);
        if is_stored && is_small && self.now >= self.on_disk.next {
            self.take_state(false);
        }
    }

    /// The turns of an item have ended. If they may have changed the state without an event, or the log needs a state, it is stored.
    pub(super) async fn end_item(&mut self) {
        let Some(log) = self.core.log.clone() else { return };
        log.release();
        if log.has_repeatable_turns() {
            self.on_disk.compared = None;
        }
        if self.joined && self.on_disk.may_change {
            self.plan_store();
        }
        if self.joined && log.needs_state() {
            self.replace_log();
        }
        log.room().await;
        self.now = self.core.runtime.now();
    }

    /// A turn may have changed the state without an event, so the state is stored soon.
    fn plan_store(&mut self) {
        if !self.core.event_sourced.load(Relaxed) {
            let after = if self.on_disk.len > SMALL_STATE { MEASURE_AFTER } else { STORE_AFTER };
            if !std::mem::replace(&mut self.on_disk.planned, true) {
                self.push_after(after.max(self.on_disk.took * SHARE), Item::Store);
            }
        }
    }

    /// Adds the state to the log, if it has changed since it was last stored. A large one is stored only in place of the log.
    pub(super) fn store_changes(&mut self) {
        self.on_disk.planned = false;
        let Some(log) = self.core.log.clone() else { return };
        if log.mode() == Mode::Full || log.needs_state() {
            return; // a state replaces the log at the end of this item, or once there is room
        }
        let on_disk = &self.on_disk;
        if !on_disk.may_change && (on_disk.lacks == Lacks::Nothing || self.now < on_disk.due()) {
            return;
        }
        let Some(state) = self.take_state(false) else { return };
        if state.bytes.len() > SMALL_STATE || checksum(&state) == self.on_disk.checksum {
            return;
        }
        let due = self.on_disk.due();
        match self.on_disk.lacks {
            Lacks::Nothing => {}
            _ if self.now >= due => self.store(state, false),
            _ if self.now >= self.on_disk.deferred => {
                self.on_disk.deferred = due;
                self.push_after(due - self.now, Item::Store);
            }
            _ => {}
        }
    }

    /// Stores the state in place of the log until now. While an earlier one is still being stored, this waits: on a slow disk states would pile up.
    pub(super) fn replace_log(&mut self) {
        if let Some(log) = &self.core.log
            && (self.stopping || !log.defers_state())
            && let Some(state) = self.take_state(true)
        {
            self.store(state, true);
        }
    }

    fn store(&mut self, state: StoredState, replaces_log: bool) {
        let Some(log) = self.core.log.clone() else { return };
        self.on_disk.checksum = checksum(&state);
        (self.on_disk.stored, self.on_disk.lacks) = (Some(self.now), Lacks::Nothing);
        log.store(state, replaces_log);
    }

    /// Takes the state as it is now. If it is to replace the log, the log is cut here. After a panic that ends the node there is none, since the
    /// state may have half of a change.
    fn take_state(&mut self, replaces_log: bool) -> Option<StoredState> {
        if self.ended.is_some() {
            return None;
        }
        let contents = self.contained(replaces_log);
        let (mark, began) = (Mark::new(&self.core), self.now);
        let result = timed(&self.core, &mut self.now, "snapshot", || guard(mark, || self.node.snapshot()));
        self.on_disk.took = self.now.saturating_sub(began);
        self.on_disk.next = self.now + self.on_disk.took * SHARE;
        let why = match self.finish_turn(result) {
            Some(Ok((state, shape))) => {
                self.on_disk.len = state.len();
                self.on_disk.compare(&state);
                return Some(StoredState { contents, types: TypeTables::new(), shape, bytes: state.into() });
            }
            Some(Err(error)) => error.line(),
            None if self.ended.is_some() => return None,
            None => "`snapshot` panicked".to_owned(),
        };
        self.core.not_stored(&why);
        if replaces_log {
            let core = self.core.clone();
            self.core.tasks.spawn(async move { core.store_later().await });
        }
        None
    }

    /// The events that the state contains.
    fn contained(&self, cuts_log: bool) -> Contents {
        let (mut listed, mut gaps) = (self.contents.listed.clone(), self.contents.gaps.clone());
        let outbox = self.core.outbox(); // nothing is emitted meanwhile
        if let Some(life) = self.life {
            // A snapshot that this node restored may contain events that wait here.
            let last = listed.entry(life).or_default();
            let known = *last;
            let gap = |(first, last): (u64, u64)| Gap::between(life, known.max(first - 1), last);
            gaps.extend(outbox.waiting_events().filter_map(gap));
            *last = outbox.count().max(known);
        }
        if let Some(log) = self.core.log.as_ref().filter(|_| cuts_log) {
            log.cut(self.needed_records());
        }
        Contents { listed, gaps, ..Contents::default() }
    }

    /// The records that a state does not replace: forgotten lives, and the events that this node has emitted to itself too, and not handled yet.
    /// The caller holds the outbox.
    fn needed_records(&self) -> Records {
        let mut records = Records::default();
        self.contents.forgotten.in_order().for_each(|(origin, last)| records.forgotten(origin, last));
        let Some(life) = self.life else { return records };
        let mut add = |item: &Item| {
            if let Item::OwnEvents { first, last, events } = item {
                records.events(life, *first, (last - first + 1) as u32, events);
            }
        };
        self.held.iter().chain(self.backlog.iter()).for_each(&mut add);
        self.core.mailbox.each(add);
        records
    }
}

/// The same state after other events differs too: they would change it when they are repeated.
fn checksum(state: &StoredState) -> u32 {
    let lives = state.contents.listed.iter().map(|(origin, last)| (*origin, 0, *last));
    let gaps = state.contents.gaps.iter().map(|gap| (gap.origin, gap.first, gap.last));
    lives.chain(gaps).fold(crc32c::crc32c(&state.bytes), |sum, (origin, first, last)| {
        let numbers = [origin.node.get(), origin.boot, first, last];
        numbers.iter().fold(sum, |sum, number| crc32c::crc32c_append(sum, &number.to_le_bytes()))
    })
}
