//! Checks that a dead node is removed from at least one view in time, even if its machine sends no connection
//! resets.

use devts::membership::{Life, View};
use devts::sim::Run;
use devts::{Node, NodeHandle};
use std::collections::BTreeMap;
use std::time::Duration;

/// The deadline for detecting a failure, which is far longer than the failure detector's timeout. One node
/// can be paused or starved for this long, but not all nodes.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Tracks each node's latest incarnation and when it was last seen running.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    lives: BTreeMap<u64, (Life, Duration)>,
}

impl Silence {
    /// Returns an error if a node has been dead for [`DETECTION_TIMEOUT`] and is still in every view.
    pub(crate) fn check<N: Node>(&mut self, run: &Run<N>) -> Result<(), String> {
        let now = run.now();
        let views: Vec<View> = run.running().iter().map(|node| self.seen(node, now)).collect();
        let long = |since: Duration| now.saturating_sub(since) >= DETECTION_TIMEOUT;
        let everywhere = |life: Life| views.iter().all(|view| has(view, life));
        let mut dead = self.lives.values().filter(|(_, since)| long(*since));
        match dead.find(|(life, _)| !views.is_empty() && everywhere(*life)) {
            None => Ok(()),
            Some((life, since)) => Err(format!("n{} is gone since {since:?}", life.node.get())),
        }
    }

    fn seen<N: Node>(&mut self, node: &NodeHandle<N>, now: Duration) -> View {
        let view = node.view();
        if let Some(me) = view.member(node.id()) {
            self.lives.insert(node.id().get(), (me.life(), now));
        }
        view
    }
}

fn has(view: &View, life: Life) -> bool {
    view.member(life.node).is_some_and(|member| member.life() == life)
}
