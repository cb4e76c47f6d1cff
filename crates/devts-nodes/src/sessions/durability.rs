//! Whether logins and changes are confirmed before their fsync, which is a setting of the `Kv`.

use super::keys::PREFIX;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// The durability of the sessions on one node.
#[derive(Default)]
pub(super) struct Durability {
    always_fsyncs: AtomicBool,
    /// Whether the node defers the fsyncs of sessions now. Only turns change it.
    is_deferring: AtomicBool,
}

impl Durability {
    pub(super) fn always_fsync(&self) {
        self.always_fsyncs.store(true, SeqCst);
    }

    /// Gives the node the setting, unless it has the current one.
    pub(super) async fn apply(self: &Arc<Self>, kv: &KvHandle) -> Result<(), KvError> {
        if self.is_deferring.load(SeqCst) != self.always_fsyncs.load(SeqCst) {
            return Ok(());
        }
        let durability = self.clone();
        let applied = kv.node().with(move |kv, _| {
            let is_deferred = !durability.always_fsyncs.load(SeqCst);
            kv.set_deferred_fsync(PREFIX, is_deferred);
            durability.is_deferring.store(is_deferred, SeqCst);
        });
        Ok(applied.await?)
    }
}
