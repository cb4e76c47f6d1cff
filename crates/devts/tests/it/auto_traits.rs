//! Compile-time assertions of the auto traits of public types and futures.
//!
//! Auto traits are part of the API although no signature names them: a new private field, or a variable that
//! is held across an `.await`, can remove one.

#![allow(dead_code, reason = "the functions only have to compile")]

use devts::stats::{NodeCounters, Stats, StatsError};
use devts::why::{Why, WhyError};
use devts::{
    codecs::*, data, errors::*, handlers::*, membership::*, operations::*, remote, security::*, settings::*,
    stats, why, *,
};
use devts_fixtures::nodes::Quiet;
use serde::{Deserialize, Serialize};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

#[derive(Serialize, Deserialize, Event)]
#[event("ping", reply = u8)]
struct Ping;

const fn is_plain<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>() {}
const fn is_shared<T: Send + Sync + Unpin>() {}
const fn is_sendable<T: Send + Unpin>() {}

macro_rules! assert_types {
    ($check:ident: $($ty:ty),+ $(,)?) => { $(const _: () = $check::<$ty>();)+ };
}

assert_types! { is_plain:
    Answer<u8>, Bytes, Cbor<u8>, ChannelError, Codec, CodecError, Config, ConfigError,
    DecodeError, Deferred<u8>, EmitError<Ping>, FeedItem<u8>, Gap, Incompatible, InfoError, Member,
    Membership, NodeCounters,
    MembershipEvent, Named<u8>, NotLoopback, OnMinority, OnPanic, Peer, PeerEvent, Profile, RequestError,
    NoSecurity, SendError<Ping>, Stats, StatsError, StopError, TableError, TurnError, Unsent<Ping>,
    View, Why, WhyError,
    data::Belongs, data::Found, data::Identity, data::Owner,
    remote::FactText, remote::HandledEvent, remote::KnownNode, remote::Name, remote::Names, remote::NodeState,
    remote::PeerFigures, remote::QueueFigures, remote::StatsFrom, remote::WhyFrom,
    stats::Arriving, stats::Gauge, stats::LabeledGauge,
    why::Cause, why::Fact, why::Rule, why::Sight, why::Standing, why::Votes, why::What,
}

assert_types! { is_shared:
    Certificates, CertificateError, Channel<u8, u8>, Cluster, Context<Quiet>, Delivered<'_, Ping>,
    Error, Events<Quiet>, Feed<u8>, JoinError, KeyError, Keyring, NoRuntime, NodeHandle<Quiet>,
    Open<'_, Ping, u8, u8>, Protection, Rejected, Reply<u8>, SendEvent<'_, Ping>, StopGuard, Task,
    data::Checkpoint, data::DataError, data::Journal,
}

assert_types! { is_sendable: Builder<Quiet>, Emit<'_, Ping>, Request<'_, Ping> }

/// Asserts only `Send`, for futures that hold a timer or a boxed future and are therefore not `Sync`.
fn send(_: impl IntoFuture<IntoFuture: Send>) {}
fn send_sync(_: impl IntoFuture<IntoFuture: Send + Sync>) {}

fn futures_of_a_node(node: &NodeHandle<Quiet>, id: NodeId) {
    send(devts::ctrl_c());
    send(devts::join((), Quiet));
    send_sync(node.with(|_, _| 1));
    send_sync(node.call(|_, _| Box::pin(async { 1 })));
    send_sync(node.stop());
    send_sync(node.stopped());
    send(node.sleep(Duration::ZERO));
    send_sync(node.why(id));
    send_sync(node.stats());
    send_sync(node.membership().next());
    send_sync(node.follow::<Ping>().next());
    send(node.nodes_of(id));
    send(node.why_from(id, id));
    send(node.stats_of(id));
    send(node.events_of(id));
    send(node.echo(id, Bytes::default()));
}

fn futures_of_a_turn(cx: &Context<Quiet>, channel: &Channel<u8, u8>) {
    send(cx.unblock(|| 1));
    send_sync(channel.send(1));
    send_sync(channel.recv());
}

/// The ready-made nodes await these futures inside their own, which must stay `Send` and `Sync`.
fn toolkit_futures_are_shared(cluster: &Cluster, reader: &toolkit::SharedReader<u8>) {
    #[derive(Clone, Serialize, Deserialize, Event)]
    #[event("query")]
    struct Query;

    fn is_send_and_sync(_: impl Send + Sync) {}
    is_send_and_sync(reader.read(|value| *value));
    is_send_and_sync(reader.lookup("key", |value, _, _| *value));
    is_send_and_sync(cluster.request_owner("quiet", "key", Query));
    is_send_and_sync(cluster.request_all("quiet", Query));
}
