//! The policies that a `Kv` needs for the keys of sessions.
//!
//! They do not depend on the feature `sessions`. An instance that serves no requests replicates the sessions
//! too, and would otherwise count them against its map and make every login wait for its fsync.

pub(crate) mod eviction;
pub(crate) mod running;

use crate::kv::map::quota::Quota;
use crate::kv::node::Kv;
use crate::limits::Limits;

/// The prefix of all sessions.
pub(crate) const PREFIX: &str = "session/";
/// The prefix of the keys that the session store needs besides the sessions.
const RECORD_PREFIX: &str = "sessions/";
/// The prefix of the records that all sessions of a user were ended.
pub(crate) const ENDING_PREFIX: &str = "sessions/ended/";

/// The settings of the sessions on one node.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct SessionPolicy {
    /// Defaults to the limits of the map.
    pub(crate) capacity: Option<Limits>,
}

impl SessionPolicy {
    /// Enters the settings that differ from `previous` into the policy table of `kv`. Setting an unchanged
    /// quota would index all sessions again.
    pub(crate) fn install(&self, kv: &mut Kv, previous: Option<&SessionPolicy>) {
        // A full map must not refuse these keys, and endings must not evict the few others.
        for prefix in [RECORD_PREFIX, ENDING_PREFIX] {
            if kv.store().quota_usage(prefix).is_none() {
                kv.set_quota(Quota::new(prefix, Limits::default()));
            }
        }
        if previous.is_none_or(|previous| previous.capacity != self.capacity) {
            let limits = self.capacity.as_ref().unwrap_or(kv.store().limits()).clone();
            kv.set_quota(Quota::new(PREFIX, limits).classify(eviction::classify));
        }
        if previous.is_none() {
            kv.reserve_prefix(PREFIX);
            kv.reserve_prefix(RECORD_PREFIX);
            // Only the instance that responds to a login or a change fsyncs it at once.
            kv.set_deferred_fsync(PREFIX, true);
        }
    }
}
