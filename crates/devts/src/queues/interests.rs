//! The unanswered requests at this node that their callers have cancelled or left behind.
//!
//! The driver adds the requests of peers, and removes them when it sends their replies. Requests of this node
//! to itself are added and removed by their futures.

use crate::sync::lock;
use devts_proto::engine::Interest;
use devts_proto::{Life, RequestId};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The caller's process, which is `None` for this node itself, and the request.
type Key = (Option<Life>, RequestId);

/// The interest of callers in their requests.
#[derive(Debug, Default)]
pub(crate) struct Interests {
    unawaited: Mutex<BTreeMap<Key, Interest>>,
    /// Saves the lock while all requests are awaited.
    has_unawaited: AtomicBool,
}

impl Interests {
    #[inline]
    pub(crate) fn get(&self, from: Option<Life>, request: RequestId) -> Interest {
        if self.has_unawaited.load(Relaxed) { self.look_up((from, request)) } else { Interest::Awaited }
    }

    #[cold]
    fn look_up(&self, key: Key) -> Interest {
        lock(&self.unawaited).get(&key).copied().unwrap_or(Interest::Awaited)
    }

    pub(crate) fn set(&self, from: Option<Life>, request: RequestId, interest: Interest) {
        let mut unawaited = lock(&self.unawaited);
        unawaited.insert((from, request), interest);
        self.has_unawaited.store(true, Relaxed);
    }

    #[inline]
    pub(crate) fn remove(&self, from: Option<Life>, request: RequestId) {
        if self.has_unawaited.load(Relaxed) {
            self.remove_key((from, request));
        }
    }

    #[cold]
    fn remove_key(&self, key: Key) {
        let mut unawaited = lock(&self.unawaited);
        unawaited.remove(&key);
        self.has_unawaited.store(!unawaited.is_empty(), Relaxed);
    }
}
