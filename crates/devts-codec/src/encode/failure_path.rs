//! Collects the names of the fields and variants around a value that cannot be encoded or decoded.
//!
//! serde's errors cannot carry them, so each level notes its name while the error passes through. That costs
//! nothing on success. The names are those in the program, so a path never reveals the key of a map.

use std::cell::RefCell;

thread_local! {
    /// The names so far, innermost first, or `None` if no caller wants them.
    static NAMES: RefCell<Option<Vec<&'static str>>> = const { RefCell::new(None) };
}

/// Notes that the value of this field or variant has failed.
#[cold]
#[doc(hidden)]
pub fn note_failure_in(name: &'static str) {
    // `try_with`, because the destructor of another thread-local may encode after ours was destroyed.
    _ = NAMES.try_with(|names| names.borrow_mut().iter_mut().for_each(|names| names.push(name)));
}

/// Calls a closure. Also returns the names that it has noted, outermost first.
#[doc(hidden)]
pub fn with_failure_path<R>(call: impl FnOnce() -> R) -> (R, Vec<&'static str>) {
    /// Restores the names of the outer call, even if the closure panics.
    struct Restore(Option<Vec<&'static str>>);

    impl Drop for Restore {
        fn drop(&mut self) {
            NAMES.set(self.0.take());
        }
    }

    let _restore = Restore(NAMES.replace(Some(Vec::new())));
    let result = call();
    let mut path = NAMES.take().unwrap_or_default();
    path.reverse();
    (result, path)
}
