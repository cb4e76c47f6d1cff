//! `Resumption`: notices that one request resumes several subscriptions from its one cursor.
//!
//! A browser keeps only the id of the last event. If a response merges subscriptions, that id records the
//! progress of one of them, and the others may have been behind it. The text of a cursor does not say which,
//! so all of them must report `Lagged`.

use super::cursor::Cursor;
use devts_store::__private::sync::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

/// By request. Each entry has a subscription.
static RESUMPTIONS: Mutex<BTreeMap<u64, Weak<Resumption>>> = Mutex::new(BTreeMap::new());

/// Shared by the subscriptions that start at the cursor of one request.
pub(super) struct Resumption {
    request: u64,
}

impl Resumption {
    /// Returns `None` if the cursor is not from a request, or is a sentinel, which records no progress.
    pub(super) fn of(Cursor { store, request, .. }: Cursor) -> Option<Arc<Resumption>> {
        if request == 0 || store == 0 {
            return None;
        }
        let mut resumptions = lock(&RESUMPTIONS);
        let entry = resumptions.entry(request).or_default();
        let resumption = entry.upgrade().unwrap_or_else(|| Arc::new(Resumption { request }));
        *entry = Arc::downgrade(&resumption);
        Some(resumption)
    }

    pub(super) fn is_shared(self: &Arc<Resumption>) -> bool {
        Arc::strong_count(self) > 1
    }
}

impl Drop for Resumption {
    fn drop(&mut self) {
        let mut resumptions = lock(&RESUMPTIONS);
        // Another thread may have replaced the entry in the meantime.
        if resumptions.get(&self.request).is_some_and(|entry| entry.strong_count() == 0) {
            resumptions.remove(&self.request);
        }
    }
}
