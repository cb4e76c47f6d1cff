//! Checks whether a cluster has settled, and lists the missing members and unhandled events if it has not.

use super::cluster::SimCluster;
use super::recorder::Recorder;
use crate::api::node::Node;
use crate::members::member::Member;
use crate::members::views::View;
use devts_proto::Life;
use devts_proto::claim::GUEST;
use std::collections::BTreeSet;
use std::time::Duration;

/// The polling interval while waiting for a condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for the first node to bootstrap the cluster before starting the other nodes.
const FOUNDING: Duration = Duration::from_secs(1);
/// The maximum number of unmet conditions that a report lists.
const MAX_LINES: usize = 12;

impl<N: Node> SimCluster<N> {
    /// Forms the cluster: starts the first node, joins the other nodes through it, and waits until all views
    /// are complete.
    ///
    /// If the first node [expects](crate::Builder::expect) other nodes, it cannot bootstrap the cluster
    /// alone. The other nodes then start after one second.
    ///
    /// # Errors
    ///
    /// Returns the unmet conditions if the cluster has not formed after `within`.
    pub async fn form(&self, within: Duration) -> Result<(), Vec<String>> {
        self.launch(0);
        let founded_at = self.world().now() + FOUNDING.min(within);
        while self.node(0).is_none() && self.world().now() < founded_at {
            self.world().sleep(CHECK_INTERVAL).await;
        }
        (1..self.len()).for_each(|node| self.launch(node));
        let ended = || if self.broken().is_some() { self.ended() } else { Vec::new() };
        self.until(within, || ended().into_iter().chain(self.missing()).collect()).await
    }

    /// Describes the nodes that have stopped or failed to start.
    pub(crate) fn ended(&self) -> Vec<String> {
        let ended = self.absent().into_iter().filter(|(_, since)| since.is_none());
        ended.map(|(node, _)| format!("n{} has stopped by itself", node + 1)).collect()
    }

    /// Describes what keeps the running nodes from being one settled cluster. Returns an empty list if they
    /// are.
    ///
    /// The list covers nodes that are still joining, members that are missing from a view, and events that
    /// have not been handled. Stopped nodes are ignored.
    pub fn missing(&self) -> Vec<String> {
        let mut missing: Vec<String> =
            self.absent().into_iter().filter_map(|(node, since)| self.joining_since(node, since)).collect();
        let running = self.lives();
        let lives: BTreeSet<Life> = running.iter().map(|(_, life, _)| *life).collect();
        for (node, _, handle) in &running {
            let mut view = handle.view();
            if self.process(*node).is_some() {
                // The other nodes of each process are not tracked.
                let observed = view.iter().filter(|member| member.kind == handle.core.kind);
                view = View::new(view.version(), observed.cloned().collect());
            }
            missing.extend(view_difference(self.recorder(), *node, &view, &lives));
        }
        missing.extend(self.recorder().missing(&lives));
        shorten(missing)
    }

    /// Describes the events that any of the given processes has neither handled nor reported as a gap.
    ///
    /// Processes that have exited count only as emitters: all other processes must have handled the same
    /// events from them.
    ///
    /// Use this instead of [`SimCluster::missing`] when only a subset of the nodes is expected to receive
    /// every event.
    pub fn unhandled(&self, lives: impl IntoIterator<Item = Life>) -> Vec<String> {
        shorten(self.recorder().missing(&lives.into_iter().collect()))
    }

    fn joining_since(&self, node: usize, since: Option<Duration>) -> Option<String> {
        let waits = self.world().now().saturating_sub(since?);
        Some(format!("n{} has been joining for {waits:?}", node + 1))
    }

    /// Waits until [`SimCluster::missing`] is empty.
    ///
    /// # Errors
    ///
    /// Returns the unmet conditions if the cluster has not settled after `within`.
    pub async fn settled(&self, within: Duration) -> Result<(), Vec<String>> {
        self.until(within, || self.missing()).await
    }

    /// Polls `missing` until it returns an empty list. On timeout, returns its last result as the error.
    pub(crate) async fn until(
        &self,
        within: Duration,
        mut missing: impl FnMut() -> Vec<String>,
    ) -> Result<(), Vec<String>> {
        let end = self.world().now().saturating_add(within);
        loop {
            let missing = missing();
            if missing.is_empty() || self.world().now() >= end {
                return if missing.is_empty() { Ok(()) } else { Err(missing) };
            }
            self.world().sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Describes how a node's view differs from the set of running nodes, or returns `None` if they match.
fn view_difference(recorder: &Recorder, node: usize, view: &View, lives: &BTreeSet<Life>) -> Option<String> {
    // Fast path: both are sorted, so compare them pairwise. With a thousand nodes, each check compares a
    // million members.
    let ready = |member: &Member| member.ready || member.kind == GUEST; // guests need no state transfer
    let same = |(member, life): (&Member, &Life)| ready(member) && member.life() == *life;
    if view.len() == lives.len() && view.iter().zip(lives).all(same) {
        return None;
    }
    let name = |life: &Life| recorder.name_of(life.node);
    let known = |life: &Life| view.iter().any(|member| member.life() == *life);
    let absent: Vec<String> = lives.iter().filter(|life| !known(life)).map(name).collect();
    let stale = view.iter().filter(|member| !lives.contains(&member.life()));
    let stale: Vec<String> =
        stale.map(|member| format!("an earlier process of {}", name(&member.life()))).collect();
    let unready = view.iter().filter(|member| lives.contains(&member.life()) && !ready(member));
    let unready: Vec<String> = unready.map(|member| name(&member.life())).collect();
    let parts = [("lacks", absent), ("still has", stale), ("waits for the state of", unready)];
    let parts: Vec<String> = parts
        .into_iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(word, names)| format!("{word} {}", names.join(", ")))
        .collect();
    let me = node + 1;
    (!parts.is_empty()).then(|| format!("n{me} sees {} of {}: {}", view.len(), lives.len(), parts.join("; ")))
}

fn shorten(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > MAX_LINES {
        let more = lines.len() - MAX_LINES;
        lines.truncate(MAX_LINES);
        lines.push(format!("and {more} more"));
    }
    lines
}
