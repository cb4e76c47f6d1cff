//! Changes the [`SessionPolicy`] of a node that is already running.
//!
//! Only a turn can edit the policy table, but the constructor and the setters of a session store cannot await
//! one. A task therefore installs their change, and a write that overtakes the task installs it first.

use super::SessionPolicy;
use crate::kv::error::KvError;
use crate::kv::handle::KvHandle;
use devts::Cluster;
use devts::toolkit::extension;
use devts::traces::untraced;
use devts_store::__private::sync::lock;
use std::sync::Mutex;

#[derive(Default)]
struct State {
    wanted: SessionPolicy,
    installed: Option<SessionPolicy>,
}

fn with_state<T>(node: &Cluster, access: impl FnOnce(&mut State) -> T) -> T {
    access(&mut lock(&extension::<Mutex<State>>(node)))
}

fn is_pending(node: &Cluster) -> bool {
    with_state(node, |state| state.installed.as_ref() != Some(&state.wanted))
}

/// Records the policy with which a node has joined, so that the default does not replace it.
pub(crate) fn record_policy(node: &Cluster, policy: SessionPolicy) {
    with_state(node, |state| *state = State { wanted: policy.clone(), installed: Some(policy) });
}

/// Changes the policy of a node in the background. A node without a policy starts from the default.
#[cfg(feature = "sessions")]
pub(crate) fn edit_policy(kv: &KvHandle, change: impl FnOnce(&mut SessionPolicy)) {
    with_state(kv.node(), |state| change(&mut state.wanted));
    ensure_policy(kv);
}

/// Installs the policy in the background, unless the node already has it.
pub(crate) fn ensure_policy(kv: &KvHandle) {
    if is_pending(kv.node()) {
        let handle = kv.clone();
        // The turn fails only if the node is stopping.
        untraced(|| kv.node().spawn(async move { _ = flush_policy(&handle).await }));
    }
}

/// Ensures that the node has a policy with all earlier changes. Call this before a write.
pub(crate) async fn flush_policy(kv: &KvHandle) -> Result<(), KvError> {
    if !is_pending(kv.node()) {
        return Ok(());
    }
    // The policy is read inside the turn, so that concurrent calls cannot install an outdated one.
    let installed = kv.node().with(|kv, cx| {
        let wanted = with_state(cx, |state| state.wanted.clone());
        let previous = with_state(cx, |state| state.installed.replace(wanted.clone()));
        wanted.install(kv, previous.as_ref());
    });
    Ok(installed.await?)
}
