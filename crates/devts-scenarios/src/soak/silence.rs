//! Checks that a dead node is removed from some view in time, even if its machine is silent.

use devts::sim::Run;
use devts::{Life, Node, NodeHandle, View};
use std::collections::BTreeMap;
use std::time::Duration;

/// Much longer than a member can be silent. A single node can be suspended or overloaded for as long, but not all of them.
const MISSED: Duration = Duration::from_secs(30);

/// The end of each machine's last life.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    lives: BTreeMap<u64, (Life, Duration)>,
}

impl Silence {
    /// Describes a dead node that all views still contain after [`MISSED`].
    pub(crate) fn wrong<N: Node>(&mut self, run: &Run<N>) -> Result<(), String> {
        let now = run.now();
        let views: Vec<View> = run.running().iter().map(|node| self.seen(node, now)).collect();
        let long = |since: Duration| now.saturating_sub(since) >= MISSED;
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
