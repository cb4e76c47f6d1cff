//! Repeats the requests of a long transfer while the link to their node is away.

use devts::Cluster;
use devts::errors::RequestError;
use std::time::Duration;

/// How long a request is repeated after its first failure. A node keeps its side of a transfer for 30 s, and
/// the failure itself takes some of that time to show.
const MAX_OUTAGE: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_millis(250);

/// Returns whether the same process may respond once the network has recovered.
pub fn is_outage(error: &RequestError) -> bool {
    error.is_retryable() || matches!(error, RequestError::Timeout { .. } | RequestError::PeerDown { .. })
}

/// Sends a request that is safe to repeat.
///
/// # Errors
///
/// Returns the first error if the outage lasts.
pub async fn through_outage<T, F: Future<Output = Result<T, RequestError>>>(
    node: &Cluster,
    request: impl Fn() -> F,
) -> Result<T, RequestError> {
    let first = match request().await {
        Err(error) if is_outage(&error) => error,
        result => return result,
    };
    let deadline = node.now() + MAX_OUTAGE;
    while node.now() < deadline {
        node.sleep(RETRY).await;
        match request().await {
            Err(error) if is_outage(&error) => {}
            result => return result,
        }
    }
    Err(first)
}
