//! Waits for another node to release a directory.

use super::DataError;
use crate::sync::on_disk;
use devts_rt::{Runtime, is_locked_by_this_process};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How often to retry the lock.
const RETRY: Duration = Duration::from_millis(100);

/// Opens a directory. While another node uses it, this retries for at most `timeout`.
pub(crate) async fn when_unused<T: Send + 'static>(
    runtime: &Arc<dyn Runtime>,
    path: &Path,
    timeout: Duration,
    open: impl Fn() -> Result<T, DataError> + Clone + Send + 'static,
) -> Result<T, DataError> {
    let deadline = runtime.now().saturating_add(timeout);
    let mut has_warned = false;
    loop {
        match on_disk(runtime.clone(), open.clone()).await {
            Err(DataError::InUse) if runtime.now() < deadline => {
                if !std::mem::replace(&mut has_warned, true) {
                    warn_in_use(runtime, path, timeout).await;
                }
                runtime.sleep(RETRY).await;
            }
            result => return result,
        }
    }
}

async fn warn_in_use(runtime: &Arc<dyn Runtime>, path: &Path, timeout: Duration) {
    let directory = path.to_path_buf();
    let is_here = on_disk(runtime.clone(), move || is_locked_by_this_process(&directory)).await;
    let (holder, advice) = match is_here {
        true => ("another node in this process", ". Each node needs its own directory"),
        false => ("another node", ""),
    };
    log::warn!(
        target: "devts",
        "{holder} uses {}: waiting for it to stop and release the lock, for up to {timeout:?}{advice}",
        path.display()
    );
}
