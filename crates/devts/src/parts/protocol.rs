//! The heartbeat and the handshake of [`Owned`] and [`Broadcast`], and the [`Part`] impls built on them.
//!
//! Both use `send` rather than `emit`. An emitted event is written to journals and waits for the slowest
//! receiver. A send does neither, but can be lost. Both therefore number their events, and a receiver detects
//! a loss from the numbers. The two share one protocol, in which a part leaves the other's fields empty.

use super::broadcast::Broadcast;
use super::broadcast::router::{Published, Router};
use super::broadcast::skipped::Skipped;
use super::handle::PartHandle;
use super::owned::events::{Delta, Fetch, Snapshot};
use super::owned::{Entries, Owned};
use super::pacing::Probe;
use super::part::{Part, PartEvents};
use super::value::Value;
use crate::api::cluster::Cluster;
use crate::error::Result;
use crate::members::member::PeerEvent;
use crate::message::event::Event;
use devts_codec::encode::Codec;
use devts_proto::Life;
use devts_proto::claim::GUEST;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a joining member waits for its peers. The heartbeats of a slower peer bring it up to date later.
/// A guest gets no heartbeats, so it waits this long for each page.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports how far the sender has numbered its events, so that a receiver notices if the last ones were lost.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Heartbeat {
    published: u64,
    presence_version: u64,
    /// Whether the sender is stopping, and will publish nothing more.
    is_final: bool,
    #[serde(default)]
    skipped: Option<Skipped>,
}

impl Event for Heartbeat {
    const NAME: &'static str = "heartbeat";
    const CODEC: Codec = Codec::Cbor;
    const BACKGROUND: bool = true;
    type Reply = ();
}

/// The request of a joining member for the point at which it starts.
#[derive(Debug, Serialize, Deserialize)]
struct Hello {
    /// Requests one page of the entries, as in [`Fetch`].
    #[serde(default)]
    after: u64,
}

impl Event for Hello {
    const NAME: &'static str = "hello";
    const CODEC: Codec = Codec::Cbor;
    type Reply = Welcome;
}

#[derive(Debug, Serialize, Deserialize)]
struct Welcome {
    published: u64,
    presence: Snapshot,
}

/// An [`Owned`] and a [`Broadcast`] that are registered as one part, so that they share their heartbeat and
/// their handshake. They are otherwise independent.
///
/// # Examples
///
/// ```
/// use devts::parts::Combined;
///
/// #[derive(Default)]
/// struct Chat {
///     rooms: Combined<(), String>,
/// }
///
/// #[devts::node("chat", parts(rooms = "chat.rooms"))]
/// impl devts::Node for Chat {}
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Chat::default()).await?;
/// let _online = node.with(|chat, _| chat.rooms.owned.insert("lobby", "ada", &())).await??;
/// node.with(|chat, _| chat.rooms.broadcast.publish("lobby", &"hello".into())).await??;
/// # Ok(node.stop().await?) }) }
/// ```
#[derive(Debug)]
pub struct Combined<S, M> {
    /// The entries, with values of type `S`.
    pub owned: Owned<S>,
    /// The messages, of type `M`.
    pub broadcast: Broadcast<M>,
}

impl<S, M> Default for Combined<S, M> {
    fn default() -> Combined<S, M> {
        Combined { owned: Owned::default(), broadcast: Broadcast::default() }
    }
}

/// Finds a field of type `F` in a part of type `P`, if `P` has one.
type Field<P, F> = Option<fn(&mut P) -> &mut F>;

/// A part that speaks this protocol.
trait Numbered: Send + 'static {
    const ENTRIES: Field<Self, Entries>;
    const ROUTER: Field<Self, Router>;

    fn entries(&mut self) -> Option<&mut Entries> {
        Self::ENTRIES.map(|field| field(self))
    }

    fn router(&mut self) -> Option<&mut Router> {
        Self::ROUTER.map(|field| field(self))
    }
}

macro_rules! numbered_part {
    ($part:ident<$($value:ident),+>, $entries:expr, $router:expr) => {
        impl<$($value: Value),+> Numbered for $part<$($value),+> {
            const ENTRIES: Field<Self, Entries> = $entries;
            const ROUTER: Field<Self, Router> = $router;
        }

        impl<$($value: Value),+> Part for $part<$($value),+> {
            fn events(on: &mut impl PartEvents<Self>) {
                events(on);
            }

            fn starting(&mut self, cluster: &Cluster) {
                self.router().into_iter().for_each(|router| router.cluster = Some(cluster.clone()));
            }

            async fn joined(&mut self, handle: &PartHandle<Self>) -> Result {
                joined(self, handle).await;
                Ok(())
            }

            fn peer(&mut self, event: &PeerEvent, handle: &PartHandle<Self>) {
                peer(self, event, handle);
            }

            fn tick(&mut self, handle: &PartHandle<Self>) {
                tick(self, handle);
            }

            fn stopping(&mut self, handle: &PartHandle<Self>) {
                self.router().into_iter().for_each(Router::finish);
                let heartbeat = Heartbeat { is_final: true, ..next_heartbeat(self) };
                send_heartbeats(self, &heartbeat, handle);
                handle.flush_backlogs();
            }
        }
    };
}

numbered_part!(Owned<T>, Some(|part| &mut part.entries), None);
numbered_part!(Broadcast<T>, None, Some(|part| &mut part.router));
numbered_part!(Combined<S, M>, Some(|part| &mut part.owned.entries), Some(|part| &mut part.broadcast.router));

fn events<P: Numbered>(on: &mut impl PartEvents<P>) {
    on.event(|part, heartbeat, from, _| receive_heartbeat(part, heartbeat, from));
    on.event(|_, Probe {}, _, _| ());
    on.event(|part, Hello { after }, _, handle| Welcome {
        published: next_heartbeat(part).published,
        presence: snapshot(part, handle.life(), after),
    });
    if P::ENTRIES.is_some() {
        on.event(|part, Fetch { after }, _, handle| snapshot(part, handle.life(), after));
        on.event(|part, delta: Delta, from, _| {
            if let Some(entries) = part.entries() {
                entries.apply(from, delta);
            }
        });
    }
    if P::ROUTER.is_some() {
        on.event(|part, message: Published, from, _| {
            if let Some(router) = part.router() {
                router.receive(from, message);
            }
        });
    }
}

/// Gets the entries and message numbers of the running peers before `join` returns. The first `list` is then
/// complete, and the first subscriber gets no `Lagged` for messages from before its time.
///
/// Peers that are not ready are skipped. They are in this hook too, and would wait for each other.
async fn joined<P: Numbered>(part: &mut P, handle: &PartHandle<P>) {
    if let Some(field) = P::ENTRIES {
        field(part).start(handle.map(field));
    }
    if let Some(field) = P::ROUTER {
        field(part).start(handle.map(field));
    }
    let deadline = handle.now() + HELLO_TIMEOUT;
    let is_guest = handle.kind() == GUEST;
    let hello = |peer: Life, after: u64| async move {
        let timeout = if is_guest { HELLO_TIMEOUT } else { deadline.saturating_sub(handle.now()) };
        (peer, after, handle.request(peer.node, Hello { after }, timeout).await)
    };
    let view = handle.view();
    let peers = view.iter().filter(|member| member.ready && handle.has_peer(member));
    let mut requests: FuturesUnordered<_> = peers.map(|peer| hello(peer.life(), 0)).collect();
    while let Some((peer, after, welcome)) = requests.next().await {
        if let Ok(Welcome { published, presence }) = welcome
            && presence.boot == peer.boot
        {
            if let Some(router) = part.router().filter(|_| after == 0) {
                router.start_after(peer, published);
            }
            if let Some(entries) = part.entries() {
                requests.extend(presence.next.map(|next| hello(peer, next)));
                entries.restore(peer, after, presence);
            }
        }
    }
}

fn peer<P: Numbered>(part: &mut P, event: &PeerEvent, handle: &PartHandle<P>) {
    match event {
        PeerEvent::Joined(peer) | PeerEvent::Rejoined(peer) => {
            part.router().into_iter().for_each(Router::peer_arrived);
            // This lets the peer catch up at once. If the send fails, the next tick repeats it.
            handle.send_paced(peer.life(), next_heartbeat(part), 0);
        }
        PeerEvent::Left(peer) | PeerEvent::Failed(peer) => {
            handle.prune_backlogs();
            part.router().into_iter().for_each(|router| router.peer_departed(peer.life()));
            part.entries().into_iter().for_each(|entries| entries.remove_if_departed(peer.life()));
        }
        _ => {}
    }
}

fn tick<P: Numbered>(part: &mut P, handle: &PartHandle<P>) {
    let is_started = part.entries().is_none_or(|entries| entries.handle().is_ok())
        && part.router().is_none_or(|router| router.handle().is_ok());
    // A new value would number its events from 1 again, and peers would ignore them.
    assert!(
        is_started,
        "part `{}` was replaced while its node ran: leave it out of `restore`",
        handle.name()
    );
    let heartbeat = next_heartbeat(part);
    // Peers cannot have missed anything from a part that has never been used.
    if heartbeat != Heartbeat::default() {
        send_heartbeats(part, &heartbeat, handle);
    }
    part.entries().into_iter().for_each(Entries::tick);
    part.router().into_iter().for_each(Router::tick);
    handle.prune_backlogs();
}

fn send_heartbeats<P: Numbered>(part: &mut P, heartbeat: &Heartbeat, handle: &PartHandle<P>) {
    handle.for_each_peer(|peer| {
        let skipped = part.router().and_then(|router| router.skipped.get(&peer).cloned());
        if handle.send_paced(peer, Heartbeat { skipped, ..heartbeat.clone() }, 0)
            && let Some(router) = part.router()
        {
            router.skipped.remove(&peer);
        }
    });
}

fn receive_heartbeat(part: &mut impl Numbered, heartbeat: Heartbeat, from: Life) {
    if let Some(router) = part.router() {
        router.expect(from, heartbeat.published, heartbeat.skipped);
        if heartbeat.is_final {
            router.peer_finished(from);
        }
    }
    if let Some(entries) = part.entries().filter(|_| !heartbeat.is_final) {
        entries.expect(from, heartbeat.presence_version);
    }
}

fn next_heartbeat(part: &mut impl Numbered) -> Heartbeat {
    Heartbeat {
        published: part.router().map_or(0, |router| router.published),
        presence_version: part.entries().map_or(0, |entries| entries.version()),
        is_final: false,
        skipped: None,
    }
}

fn snapshot(part: &mut impl Numbered, life: Life, after: u64) -> Snapshot {
    let empty = Snapshot { boot: life.boot, version: 0, records: Vec::new(), next: None };
    part.entries().map_or(empty, |entries| entries.snapshot(life, after))
}

#[cfg(test)]
mod tests {
    use super::{Fetch, Hello};
    use crate::message::event::schema_of;
    use crate::toolkit::to_cbor;

    #[test]
    fn page_requests_have_the_bytes_and_fingerprints_of_0_1_2() {
        #[derive(serde::Serialize, serde::Deserialize)]
        struct Request0_1_2 {
            after: Option<u64>,
        }
        for after in [0, 1000] {
            let expected = to_cbor(&Request0_1_2 { after: Some(after) }).unwrap();
            assert_eq!(to_cbor(&Hello { after }).unwrap(), expected);
            assert_eq!(to_cbor(&Fetch { after }).unwrap(), expected);
        }
        assert_eq!(schema_of::<Hello>().fingerprint.hash, 0xece6_0bd4_3e9a_2565);
        assert_eq!(schema_of::<Fetch>().fingerprint.hash, 0xf82a_f464_0853_b7bd);
    }
}
