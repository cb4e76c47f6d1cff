//! Prints membership changes as text or JSON, and merges those of one instance into one line of text.

use crate::access::Guest;
use crate::failure::Failure;
use crate::instances::has_shared_address;
use crate::kinds;
use crate::output::{BAD, GOOD, Lines, WARNING, one_line};
use anstyle::Style;
use devts::membership::{Membership, MembershipEvent, PeerEvent};
use devts::remote::{KnownNode, Names};
use futures_util::future::{Either, select};
use serde::Serialize;
use std::fmt;
use std::pin::pin;
use std::time::Duration;

/// How long a change is held back, so that the other nodes of its instance can be reported in the same line.
const MERGE_WINDOW: Duration = Duration::from_millis(500);
/// The number of held lines at which they are printed early.
const MAX_HELD: usize = 1024;

/// A change in the membership of one node.
#[derive(Serialize)]
struct Change {
    change: &'static str,
    node: KnownNode,
    /// For a failed node, the most recent fact that the guest recorded about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
    #[serde(skip)]
    style: Style,
}

/// The same change of one or more nodes at one address.
#[derive(Serialize)]
#[serde(transparent)]
struct Merged(Vec<Change>);

/// Prints membership changes until the guest stops.
///
/// With `by_node`, or as long as no instance has had several nodes, each change is printed immediately.
pub(crate) async fn follow(
    guest: &Guest,
    mut changes: Membership,
    lines: &Lines,
    by_node: bool,
) -> Result<(), Failure> {
    // The flag is never cleared: when a failure is reported, the instance may already be out of the view.
    let mut merges = false;
    while let Some(event) = changes.next().await {
        merges = merges || (!by_node && has_shared_address(&guest.view()));
        let Some(change) = receive(guest, event, lines).await? else { continue };
        if !merges {
            lines.print(&change);
            continue;
        }
        let mut held = vec![Merged(vec![change])];
        let mut window = pin!(guest.sleep(MERGE_WINDOW));
        while held.len() < MAX_HELD {
            let Either::Right((Some(event), _)) = select(window.as_mut(), pin!(changes.next())).await else {
                break;
            };
            if let Some(change) = receive(guest, event, lines).await? {
                merge(&mut held, change);
            }
        }
        held.iter().for_each(|merged| lines.print(merged));
    }
    Ok(())
}

/// Returns the change to print for an event, if any.
async fn receive(guest: &Guest, event: MembershipEvent, lines: &Lines) -> Result<Option<Change>, Failure> {
    match event {
        MembershipEvent::Changed { event, .. } if event.id() != guest.id() => Change::of(guest, &event).await,
        MembershipEvent::Lagged(_) => {
            lines.note("some membership changes were skipped; run `devts members` for the current state");
            Ok(None)
        }
        _ => Ok(None),
    }
}

/// Adds `change` to a line with the same change at the same address, or else appends a line.
///
/// A change never moves in front of an earlier one of its kind. Otherwise, a node that failed, returned and
/// failed again would seem to be running.
fn merge(held: &mut Vec<Merged>, change: Change) {
    let node = &change.node;
    let at_address = held.iter_mut().rev().filter(|line| line.0[0].node.address == node.address);
    let mut candidates =
        at_address.take_while(|line| line.0.iter().all(|other| other.node.kind != node.kind));
    match candidates.find(|line| line.0[0].change == change.change) {
        Some(line) => line.0.push(change),
        None => held.push(Merged(vec![change])),
    }
}

impl Change {
    async fn of(guest: &Guest, event: &PeerEvent) -> Result<Option<Change>, Failure> {
        let (change, style, member) = match event {
            PeerEvent::Joined(member) => ("joined", GOOD, member),
            PeerEvent::Rejoined(member) => ("returned", GOOD, member),
            PeerEvent::Updated(member) => ("updated", WARNING, member),
            PeerEvent::Left(member) => ("left", WARNING, member),
            PeerEvent::Failed(member) => ("failed", BAD, member),
            _ => return Ok(None),
        };
        let why = match event {
            PeerEvent::Failed(_) => guest.why_from(guest.id(), member.id).await?.facts.pop(),
            _ => None,
        };
        Ok(Some(Change { change, node: member.into(), why: why.map(|fact| fact.text), style }))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Change { change, node, why, style } = self;
        let name = Names::among([node.id]).of(node.id);
        write!(f, "{style}{change}{style:#} {name} {} {}", one_line(&node.kind), node.address)?;
        why.iter().try_for_each(|why| write!(f, ": {}", one_line(why)))
    }
}

impl fmt::Display for Merged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [change] = &self.0[..] {
            return change.fmt(f);
        }
        let Change { change, node, why, style } = &self.0[0];
        let kinds = kinds::abridge(self.0.iter().map(|change| &*change.node.kind));
        write!(f, "{style}{change}{style:#} instance {} ({})", node.address, one_line(&kinds))?;
        why.iter().try_for_each(|why| write!(f, ": {}", one_line(why)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, merge};
    use crate::instances::tests::node;
    use anstyle::Style;

    #[test]
    fn merging_preserves_the_order_of_changes_of_each_kind() {
        let mut held = Vec::new();
        for (change, id, port, kind) in [
            ("failed", 1, 1, "kv"),
            ("failed", 3, 2, "chat"),
            ("returned", 1, 1, "kv"),
            ("failed", 2, 1, "chat"),
            ("failed", 1, 1, "kv"),
        ] {
            let node = node(id, port, kind, "member");
            merge(&mut held, Change { change, node, why: None, style: Style::new() });
        }
        let expected = [
            "failed instance 127.0.0.1:1 (chat, kv)",
            "failed n3 chat 127.0.0.1:2",
            "returned n1 kv 127.0.0.1:1",
            "failed n1 kv 127.0.0.1:1",
        ];
        assert_eq!(held.iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
    }
}
