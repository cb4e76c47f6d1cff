//! Forwards frames for other nodes' tunnels.
//!
//! Each frame carries its whole path, so a relay keeps no per-tunnel state, only a
//! [`ForwardQueue`](crate::engine::env::forward_queue::ForwardQueue) per link. A frame that cannot be
//! forwarded is answered with `End`.

use crate::engine::env::Env;
use crate::id::{LinkId, NodeId};
use crate::wire::{Frame, Hint, Piped, Route};
use core::net::SocketAddr;

/// Forwards a frame to the next hop on a direct link. A new tunnel is not opened across a silent link.
pub(crate) fn forward(env: &mut Env, route: &Route, next: Route, what: Piped) {
    let opens = matches!(what, Piped::Bytes { offset: 0, .. });
    // Never answer an `End` with an `End`, which could bounce forever.
    let is_answerable = !matches!(what, Piped::End { .. });
    let bytes = if let Piped::Bytes { bytes, .. } = &what { bytes.len() } else { 0 };
    let to = next.receiver().filter(|node| !opens || env.has_healthy_direct_link(*node));
    if to.is_some_and(|to| queue_for(env, to, next, what)) {
        env.counters.frames_relayed += 1;
        env.counters.bytes_relayed += bytes as u64;
        if opens {
            send_observed_address(env, &route.way);
        }
    } else if is_answerable {
        env.counters.pipes_broken += 1;
        send_back(env, route, Piped::End { broken: Some(route.at) });
    }
}

/// Sends the node that opened a tunnel the address from which the tunnel's other end connected to this relay.
///
/// The other end may advertise a wrong address. If it is reachable at the observed address, the two nodes can
/// replace the tunnel with a direct link.
fn send_observed_address(env: &mut Env, path: &[NodeId]) {
    // A relay has a direct link to both endpoints only if it is the only relay on the path.
    let [dialler, _, dialled] = path else { return };
    let link = env.direct_link_to(*dialled).and_then(|link| env.links.get(&link));
    // The source address is informative only if the other end dialled this node.
    let Some(from) = link.filter(|link| !link.dialled).and_then(|link| link.remote) else { return };
    let Some(advertised) = env.members.alive(*dialled).map(|claim| claim.address) else { return };
    // The source port is ephemeral, so combine the observed IP address with the advertised port.
    let hint = Hint::SeenAt { node: *dialled, address: SocketAddr::new(from.ip(), advertised.port()) };
    if from.ip() != advertised.ip()
        && let Some(id) = env.direct_link_to(*dialler)
        && let Some(link) = env.links.get_mut(&id)
    {
        link.push_hint(&hint);
        env.request_control_write(id);
    }
}

/// Sends a frame back along the path on which another frame arrived.
pub(crate) fn send_back(env: &mut Env, route: &Route, what: Piped) {
    if let Some(back) = route.reversed()
        && let Some(to) = back.receiver()
    {
        // Best effort. If the return path is broken too, the endpoint times out.
        queue_for(env, to, back, what);
    }
}

/// Queues a tunnel frame on the direct link to `to`. Returns `false` if there is no such link or the frame's
/// source has used up its share of the queue.
pub(crate) fn queue_for(env: &mut Env, to: NodeId, route: Route, what: Piped) -> bool {
    let Some(id) = env.direct_link_to(to) else { return false };
    let checksum = env.config.checksum;
    let Some(link) = env.links.get_mut(&id) else { return false };
    let source = if route.back { route.way[route.way.len() - 1] } else { route.way[0] };
    if !link.forward_queue.push(checksum, source, &Frame::Pipe { route, what }) {
        env.counters.frames_dropped += 1;
        return false;
    }
    env.request_write(id);
    true
}

/// Moves a link's forwarding queue to the link that replaces it. The queue is dropped if the new link is a
/// tunnel.
pub(crate) fn move_queue(env: &mut Env, old: LinkId, new: LinkId) {
    let Some(old) = env.links.get_mut(&old) else { return };
    let queue = core::mem::take(&mut old.forward_queue);
    if let Some(new) = env.links.get_mut(&new).filter(|new| !new.relayed) {
        new.forward_queue = queue;
    }
}
