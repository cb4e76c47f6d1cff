//! Old public names. Each is re-exported at the path that it had. Our own code and docs use the new names.

use crate::kv::map::KvMap;

#[doc(hidden)]
#[allow(deprecated, reason = "re-exported for source compatibility")]
pub use super::kv::clock::Clock;
pub use super::kv::clock::ClockTooFarAhead;
#[doc(hidden)]
pub use crate::kv::context::CausalContext as Saw;
#[doc(hidden)]
pub use devts::FeedItem as Fed;

/// The map of a `Kv` node.
#[doc(hidden)]
#[deprecated = "renamed to `KvMap`. For the Raft-based store, use `devts_nodes::store::Store`"]
pub type Store = KvMap;
