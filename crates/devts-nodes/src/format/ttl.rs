//! Encodes the TTL of an entry as a *marker* in the list of versions of its causal context.
//!
//! A marker has the timestamp of the entry's version, no node, and the TTL in milliseconds as its `boot`. On
//! a tombstone, it holds the retention instead.

use crate::kv::version::{NO_NODE, Version};
use std::time::Duration;

/// Returns the marker for the entry with this version.
pub(crate) fn encode(entry: Version, ttl: Duration) -> Version {
    let millis = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    Version { stamp: entry.stamp, node: NO_NODE, boot: millis.max(1) }
}

/// Returns the TTL of the entry with this version, given the versions in its causal context.
pub(crate) fn decode(entry: Version, context: &[Version]) -> Option<Duration> {
    let marker = context.iter().find(|version| is_marker(**version) && version.stamp == entry.stamp)?;
    Some(Duration::from_millis(marker.boot))
}

/// Returns whether an element of a causal context is a marker. All other elements are original writes.
pub(crate) fn is_marker(version: Version) -> bool {
    version.node == NO_NODE
}
