//! Disk I/O that does not block the node's handlers.

use crate::api::cluster::Cluster;
use crate::data::DataError;
use devts_rt::Disk;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Runs blocking disk I/O on the runtime's disk threads, and returns its result.
///
/// Unlike [`Context::unblock`](crate::Context::unblock), the work does not queue behind other blocking work,
/// so a long computation cannot delay an fsync. The future does not borrow `cluster`, so a handler can pass
/// it to [`Context::then`](crate::Context::then).
///
/// # Panics
///
/// The future panics if `work` panics.
///
/// # Cancel safety
///
/// Once the future has been polled, dropping it does not cancel `work`. Only the result is discarded.
///
/// # Examples
///
/// ```
/// use devts::Cluster;
/// use devts::data::Journal;
/// use devts::toolkit::unblock_disk;
///
/// async fn commit(cluster: &Cluster, mut journal: Journal) -> std::io::Result<Journal> {
///     unblock_disk(cluster, move || journal.commit().map(|()| journal)).await
/// }
/// ```
pub fn unblock_disk<T, W>(cluster: &Cluster, work: W) -> impl Future<Output = T> + Send + use<T, W>
where
    T: Send + 'static,
    W: FnOnce() -> T + Send + 'static,
{
    crate::sync::on_disk(cluster.core.runtime.clone(), work)
}

/// Restarts the join timeout, for a `joined` hook that is loading data and watches its own progress.
pub fn extend_join(cluster: &Cluster) {
    *crate::sync::lock(&cluster.core.joining.extended_at) = Some(cluster.core.runtime.now());
}

/// # Files of your own
impl Cluster {
    /// Opens a directory on the node's runtime, and creates it if necessary. In a simulation, it is on the
    /// simulated disk. This method blocks, so call it within [`unblock_disk`].
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created.
    pub fn open_directory(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        self.core.runtime.disk(path)
    }

    /// Opens a data directory, and retries while another node holds its lock.
    ///
    /// During a restart the previous process may still be shutting down. Call this in the `joined` hook to
    /// wait for it, as [`Builder::data`](crate::Builder::data) does. `open` runs on the disk threads, and is
    /// retried every 100 ms while it returns [`DataError::InUse`]. `path` names the directory in the warning
    /// that is logged meanwhile.
    ///
    /// # Errors
    ///
    /// Returns any other error of `open` immediately. Returns [`DataError::InUse`] after half of
    /// [`Config::join_timeout`](crate::Config::join_timeout), early enough for `join` to report this error
    /// rather than its own timeout.
    ///
    /// # Examples
    ///
    /// ```
    /// use devts::Cluster;
    /// use devts::data::{Found, Identity, Journal, Owner};
    /// use std::path::PathBuf;
    ///
    /// async fn open(cluster: Cluster, path: PathBuf, new: Identity) -> devts::Result<(Journal, Found)> {
    ///     let disk = devts::rt::directory(&path)?;
    ///     let owner = Owner { cluster: "shop".into(), kind: "orders".into(), node: None };
    ///     let open = move || Journal::open(disk.clone(), &owner, new);
    ///     Ok(cluster.open_when_unlocked(path, open).await?)
    /// }
    /// ```
    pub fn open_when_unlocked<T, F>(
        &self,
        path: PathBuf,
        open: F,
    ) -> impl Future<Output = Result<T, DataError>> + Send + use<T, F>
    where
        T: Send + 'static,
        F: Fn() -> Result<T, DataError> + Clone + Send + 'static,
    {
        let runtime = self.core.runtime.clone();
        let timeout = self.core.config.join_timeout / 2;
        async move { crate::data::when_unused(&runtime, &path, timeout, open).await }
    }
}
