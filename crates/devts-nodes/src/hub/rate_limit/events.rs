//! The request with which a hub checks a key at its owner.

use devts::{Bytes, Event};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Takes one permit from a key's bucket.
///
/// The request carries the rate, so an owner needs no configuration, and can decide for a limiter that only
/// a newer version of the application has.
#[derive(Clone, Debug, Hash, Serialize, Deserialize, Event)]
#[event("hub.rate_limit.check", codec = "cbor", reply = Verdict)]
pub(crate) struct Check {
    pub(crate) limiter: String,
    pub(crate) limit: u32,
    pub(crate) period: Duration,
    pub(crate) key: Bytes,
}

/// The owner's response to a [`Check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    Allowed { remaining: u32 },
    Denied { retry_after: Duration },
    TooManyKeys,
}
