//! Sends events to the other hubs.
//!
//! A hub uses `send` rather than `emit`. An emitted event reaches every node of the cluster, so each chat
//! message would be transferred three times per instance, be written to the journal of a `Kv`, and wait for
//! the slowest of the user's nodes. A send reaches only a hub, but can be lost. Topics and presence therefore
//! number their events, and the receiver detects a loss from the numbers.

use devts::membership::Life;
use devts::toolkit::warn_throttled;
use devts::{Cluster, Context, Event, Member};

/// The kind of the [`Hub`](crate::Hub) node.
pub(crate) const KIND: &str = "hub";

/// Returns the other hubs in the view, including those that are still joining.
pub(crate) fn other_hubs(cluster: &Cluster) -> Vec<Member> {
    cluster.view().iter().filter(|member| member.kind == KIND && member.id != cluster.id()).cloned().collect()
}

/// Returns whether this process is in the view. Its last events can be handled after it has departed.
pub(crate) fn is_member(cluster: &Cluster, life: Life) -> bool {
    cluster.view().member(life.node).is_some_and(|member| member.life() == life)
}

/// Sends an event to every other hub. A hub whose buffer is full does not get it, and delays no other hub.
pub(crate) fn broadcast<N, E: Event + Clone>(cx: &mut Context<N>, event: E) {
    use devts::errors::SendError::{NotMember, Stopped};
    for hub in other_hubs(cx) {
        match cx.send(hub.id, event.clone()) {
            // One of the two hubs has just departed, and the `peer` hook deals with that.
            Ok(()) | Err(NotMember { .. } | Stopped(_)) => {}
            Err(error) => {
                let text =
                    format!("cannot send `{}` to hub {}, which will miss it: {error}", E::NAME, hub.id);
                warn_throttled(cx, "devts::hub", E::NAME, text);
            }
        }
    }
}
