//! Reads what a node reports: its gauges, the items of its feeds and its errors.

use devts::{Cluster, Error};
use futures_util::{FutureExt, Stream, StreamExt};

/// Returns the value of a gauge, or `None` if the node has not set it.
pub async fn gauge(node: &Cluster, name: &str) -> Option<u64> {
    let gauges = node.stats().await.unwrap().gauges;
    gauges.iter().find(|gauge| gauge.name == name).map(|gauge| gauge.value)
}

/// Returns the items that are ready, without waiting.
pub fn drain<S: Stream + Unpin>(stream: &mut S) -> Vec<S::Item> {
    std::iter::from_fn(|| stream.next().now_or_never().flatten()).collect()
}

/// Returns the messages of an error and of all its causes.
pub fn error_chain(error: impl Into<Error>) -> String {
    error.into().chain().map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
