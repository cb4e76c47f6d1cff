//! Compile-time assertions that the old names and paths of public items still exist.

#![allow(dead_code, unused_imports, reason = "the items only have to compile")]

use devts::toolkit::{
    FeedQueue, FeedRing, InvalidSeed, StateReader, feed_from_queue, feed_from_ring, format_size, format_utc,
    open_when_unlocked, poll_detached, schema_of, share_state, validate_seeds,
};
use devts::{
    Answer, App, AppNode, Cbor, CertificateError, Certificates, ChannelError, Codec, CodecError, ConfigError,
    Counted, Counters, Cx, DecodeError, Deferred, Delivered, Emit, EmitError, EngineConfig, Events, Fed,
    GUEST, Gap, Handler, Incompatible, InfoError, IntoReply, JoinError, KeyError, Keyring, Life, Membership,
    MembershipEvent, Named, NewApp, NoRuntime, NotLoopback, Older, OnMinority, OnPanic, Open, Peer,
    PeerEvent, Profile, Protection, Refusal, Rejected, Reply, Request, RequestError, Runtime, Security,
    SendError, SendEvent, State, Stats, StatsError, StopError, StopGuard, TableError, Task, ToSeeds,
    Transport, TurnError, Undeliverable, Unsent, View, Why, WhyError, app, propagate_trace_context,
    propagate_traces, untraced,
};
use devts::{FeedItem, security, stats};

/// The previous names of renamed types still work in paths, patterns and glob imports.
fn previous_names_are_the_same_types(item: FeedItem<u8>, counters: stats::NodeCounters) {
    use devts::Fed::*;

    let (Item(_) | Fed::Lagged(_)) = item;
    let _: [Counted; 2] = [counters, stats::Counted::default()];
    let _: security::NoSecurity = Security::plaintext_i_accept_the_risk();
}
