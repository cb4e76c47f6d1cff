//! Holds a handler until the test releases it.

/// Returns a closure and a future that completes when the closure is called.
pub(crate) fn gate() -> (impl FnOnce(), impl Future<Output = ()> + Send) {
    let (abort, registration) = futures_util::future::AbortHandle::new_pair();
    let pending = futures_util::future::Abortable::new(std::future::pending::<()>(), registration);
    (move || abort.abort(), async move {
        let _ended = pending.await;
    })
}
