//! Prints membership changes as text or JSON.

use crate::access::Guest;
use crate::failure::Failure;
use crate::output::{BAD, GOOD, Lines, WARNING, one_line};
use anstyle::Style;
use devts::remote::{KnownNode, Names};
use devts::{Membership, MembershipEvent, PeerEvent};
use serde::Serialize;
use std::fmt;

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

/// Prints membership changes until the guest stops.
pub(crate) async fn follow<S>(
    guest: &Guest<S>,
    mut changes: Membership,
    lines: &Lines,
) -> Result<(), Failure> {
    while let Some(event) = changes.next().await {
        match event {
            MembershipEvent::Changed { event, .. } if event.id() != guest.id() => {
                if let Some(change) = Change::of(guest, &event).await? {
                    lines.print(&change);
                }
            }
            MembershipEvent::Lagged(_) => {
                lines.note("some membership changes were skipped; run `devts members` for the current state");
            }
            _ => {}
        }
    }
    Ok(())
}

impl Change {
    async fn of<S>(guest: &Guest<S>, event: &PeerEvent) -> Result<Option<Change>, Failure> {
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
