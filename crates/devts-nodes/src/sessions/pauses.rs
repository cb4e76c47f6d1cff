//! Notices that the process has been paused, for example by `SIGSTOP` or the migration of a virtual machine.
//!
//! The other replicas may have removed the node in the meantime, and completed logins without it. The node
//! learns that only after it resumes, while it already serves the requests that have waited for it.

use devts::Cluster;
use devts::toolkit::extension;
use devts_store::__private::sync::lock;
use std::sync::Mutex;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(500);
/// A longer time between two ticks is a pause. By default, a node is not removed for a shorter silence.
const MAX_GAP: Duration = Duration::from_millis(1500);
/// How long a node may need after a pause to reconnect, and to find out whether it is behind.
const RECOVERY: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Ticks {
    last: Option<Duration>,
    recovers_at: Duration,
}

/// Ticks until the node stops.
pub(super) async fn watch(node: Cluster) {
    loop {
        tick(&node);
        node.sleep(TICK).await;
    }
}

/// Returns whether the node may not know yet what it has missed during a pause.
pub(super) fn has_just_resumed(node: &Cluster) -> bool {
    // After a pause, the caller can run before the task that watches.
    node.now() < tick(node)
}

/// Records that the process runs, and returns when it recovers from its last pause.
fn tick(node: &Cluster) -> Duration {
    let ticks = extension::<Mutex<Ticks>>(node);
    let mut ticks = lock(&ticks);
    let now = node.now();
    if ticks.last.replace(now).is_some_and(|last| now > last + MAX_GAP) {
        ticks.recovers_at = now + RECOVERY;
    }
    ticks.recovers_at
}
