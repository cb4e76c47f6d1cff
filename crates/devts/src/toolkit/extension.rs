//! Values that a node shares with all of its handles, outside of turns.

use crate::api::cluster::Cluster;
use crate::sync::lock;
use std::any::TypeId;
use std::sync::Arc;

/// Returns the node's value of type `T`, which is created on first use.
///
/// The node and all of its handles get the same value. Use it for the few things that a handle must do
/// without awaiting a turn, such as registering a subscriber. Everything else belongs in the node's state.
/// Use a private type, so that no other code can reach the value.
///
/// The value lives as long as any handle to the node, so it must not contain one. Otherwise neither is freed.
///
/// # Examples
///
/// ```
/// use devts::toolkit::extension;
/// use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
///
/// #[derive(Default)]
/// struct Visits(AtomicU64);
///
/// # struct Shop;
/// # #[devts::node("shop")] impl devts::Node for Shop {}
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Shop).await?;
/// extension::<Visits>(&node).0.fetch_add(1, Relaxed);
/// assert_eq!(node.with(|_, cx| extension::<Visits>(cx).0.load(Relaxed)).await?, 1);
/// # Ok(node.stop().await?) }) }
/// ```
pub fn extension<T: Default + Send + Sync + 'static>(cluster: &Cluster) -> Arc<T> {
    let extensions = &cluster.core.extensions;
    let existing = lock(extensions).get(&TypeId::of::<T>()).cloned();
    let value = existing.unwrap_or_else(|| {
        // `T::default` is user code, so it runs outside of the lock. If two callers race, the first one wins.
        let created = Arc::new(T::default());
        lock(extensions).entry(TypeId::of::<T>()).or_insert_with(|| created.clone()).clone()
    });
    value.downcast().expect("each value is stored under its own type")
}
