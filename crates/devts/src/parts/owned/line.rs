//! [`Line`], in which the readers of a large topic decode their rosters one after another.
//!
//! If a thousand readers decoded at once, every other task of the runtime would wait for a thousand slices
//! each time it is woken, and all their partial rosters would be in memory together. A mutex is not enough,
//! because a reader can stop being polled while it is first, and must not block the others then.

use crate::sync::lock;
use crate::sync::oneshot::{Sender, oneshot};
use devts_rt::Runtime;
use futures_util::FutureExt;
use futures_util::future::select;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Mutex;
use std::time::Duration;

/// How long the first reader may make no progress before another takes its place.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Line(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The ticket of the reader that is decoding.
    first: Option<u64>,
    waiting: BTreeMap<u64, Sender<()>>,
    last_ticket: u64,
    /// Increases with every decoded slice, and whenever another reader becomes the first.
    progress: u64,
}

/// A reader's place in a [`Line`]. Dropping it lets the next reader start.
pub(super) struct Place<'a> {
    line: &'a Line,
    ticket: u64,
}

impl Line {
    /// Waits until the readers that came earlier have finished, or until the first of them stalls.
    pub(super) async fn enter(&self, runtime: &dyn Runtime) -> Place<'_> {
        let (start, mut started) = oneshot();
        let place = Place { line: self, ticket: lock(&self.0).join(start) };
        let mut seen = None;
        while !lock(&self.0).may_start(place.ticket, &mut seen) {
            // The mutex is never contended. It only makes the future `Sync`.
            let timeout = Mutex::new(runtime.sleep(STALL_TIMEOUT));
            select(&mut started, poll_fn(|cx| lock(&timeout).poll_unpin(cx))).await;
        }
        place
    }
}

impl State {
    fn join(&mut self, start: Sender<()>) -> u64 {
        self.last_ticket += 1;
        self.waiting.insert(self.last_ticket, start);
        self.last_ticket
    }

    /// `seen` is the progress at the reader's previous call.
    fn may_start(&mut self, ticket: u64, seen: &mut Option<u64>) -> bool {
        let has_stalled = seen.replace(self.progress) == Some(self.progress);
        if (self.first.is_none() || has_stalled) && self.waiting.remove(&ticket).is_some() {
            self.first = Some(ticket);
            self.progress += 1;
        }
        !self.waiting.contains_key(&ticket)
    }
}

impl Place<'_> {
    pub(super) fn report_progress(&self) {
        lock(&self.line.0).progress += 1;
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.line.0);
        state.waiting.remove(&self.ticket);
        if state.first == Some(self.ticket) {
            let next = state.waiting.pop_first();
            state.first = next.as_ref().map(|(ticket, _)| *ticket);
            state.progress += 1;
            drop(state);
            next.into_iter().for_each(|(_, start)| start.send(()));
        }
    }
}
