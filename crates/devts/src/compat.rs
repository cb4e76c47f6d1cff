//! Old public names and paths. The crate root re-exports them, hidden from the documentation.
//!
//! They are part of the stable API. New code uses the documented paths, such as `devts::errors::JoinError`
//! for `devts::JoinError`. The only old name outside the crate root is `stats::Counted`, which its module has
//! to declare itself.

// Renamed items.

pub use crate::config::NoSecurity as Security;
pub use crate::diagnostics::stats::NodeCounters as Counted;
pub use crate::sync::feed::FeedItem as Fed;

// Superseded by `Process::run_until`.

pub use crate::api::run::{run_until, try_run_until};

// Items that are documented in a module.

pub use crate::api::channel::{ChannelError, Open};
pub use crate::api::emit::{Emit, EmitError, Unsent};
pub use crate::api::events::Events;
pub use crate::api::handle::{StopError, TurnError};
pub use crate::api::node::{Answer, Handler, IntoReply};
pub use crate::api::reply::{Deferred, Reply};
pub use crate::api::request::{Request, RequestError};
pub use crate::api::send::{Delivered, SendError, SendEvent};
pub use crate::api::shutdown::StopGuard;
pub use crate::api::task::Task;
pub use crate::config::{ConfigError, EngineConfig, NotLoopback, OnMinority, OnPanic, Profile};
pub use crate::diagnostics::stats::{Stats, StatsError};
pub use crate::diagnostics::why::{Why, WhyError};
pub use crate::event_set::Gap;
pub use crate::members::info::InfoError;
pub use crate::members::member::{Incompatible, PeerEvent};
pub use crate::members::views::{Membership, MembershipEvent, View};
#[cfg(feature = "cbor")]
pub use crate::message::cbor::Cbor;
pub use crate::message::event::Older;
pub use crate::message::named::Named;
pub use crate::message::rejected::Rejected;
pub use crate::node_core::join_error::{JoinError, TableError};
pub use crate::runtimes::NoRuntime;
pub use crate::secure::Protection;
#[cfg(feature = "tls")]
pub use crate::secure::{CertificateError, Certificates, KeyError, Keyring};
pub use crate::start::admission::Peer;
pub use crate::start::app::{App, AppNode, Cx, NewApp, app};
pub use crate::start::seeds::ToSeeds;
pub use crate::start::state_slot::State;
pub use crate::sync::scope::untraced;
#[cfg(feature = "tracing")]
pub use crate::traces::{propagate_trace_context, propagate_traces};
pub use devts_codec::encode::{Codec, CodecError, DecodeError};
pub use devts_proto::Life;
pub use devts_proto::claim::GUEST;
pub use devts_proto::engine::{Counters, Refusal, Undeliverable};
pub use devts_rt::{Runtime, Transport};
