//! What the three parts of a hub have in common.

pub(crate) mod error;
pub(crate) mod payload;
pub(crate) mod peers;
pub(crate) mod subscribers;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, ignoring poison. The only code that can panic under a lock of the hub is a user's
/// `Deserialize`, which runs before the protected value is changed.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
