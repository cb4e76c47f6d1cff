//! The byte streams of a node: dials and accepts them, authenticates their peers, and reads and writes them.
//!
//! [`Links`] keeps these invariants:
//!
//! - The engine knows the link of every stream. Unless the engine has closed a link itself, it is notified
//!   when the stream is dropped.
//! - Received bytes leave this module only if the peer's credentials are trusted. A complete `Hello` for a
//!   sibling never reaches this engine.
//! - A stream that can make progress is listed for the next round, or has registered its own waker. A wakeup
//!   therefore polls only the links that are ready.

pub(crate) mod accept;
mod buffer;
mod close;
mod dial;
mod link;
pub(crate) mod port;
mod seeds;
mod streams;
mod untrusted;

pub(super) use link::MAX_WRITE;

use super::advertised::NameWatcher;
use crate::node_core::Core;
use crate::node_core::seed_fault::SeedFault;
use crate::queues::report::{Dialled, Report};
use crate::secure::Secure;
use crate::text::one_line;
use accept::HandshakeBudget;
use buffer::Buffer;
use devts_proto::engine::{CloseReason, Engine, Target};
use devts_proto::table::Table;
use devts_proto::{Instant, LinkId};
use devts_rt::Stream;
use dial::DialTarget;
use link::{LinkStream, Ready};
use log::Level;
use port::{HelloReader, Registration};
use seeds::Seed;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use streams::Reading;
use untrusted::Untrusted;

/// The streams of all links. See the module documentation.
#[derive(Default)]
pub(super) struct Links {
    /// The seed addresses, indexed by `Target::Seed`.
    seeds: Vec<Seed>,
    streams: Table<LinkId, LinkStream>,
    /// The TLS configuration. `None` if links are plaintext.
    secure: Option<Secure>,
    /// Set if the node belongs to a `Process`, whose nodes share a port.
    port: Option<Registration>,
    untrusted: Untrusted,
    handshakes: HandshakeBudget,
    ready: Arc<Ready>,
    /// Links to read in the next round.
    to_read: Vec<LinkId>,
    reading: Reading,
    /// Links with data to write.
    to_write: Vec<LinkId>,
    buffer: Buffer,
    /// Empty between rounds, and kept for its capacity.
    reports: Vec<Report>,
    name_watcher: NameWatcher,
}

impl Links {
    pub(super) fn new(
        seeds: Vec<String>,
        secure: Option<Secure>,
        port: Option<Registration>,
        name_watcher: NameWatcher,
    ) -> Links {
        let seeds = seeds.into_iter().map(Seed::new).collect();
        Links { seeds, secure, port, name_watcher, ..Links::default() }
    }

    /// Sets the task that a ready stream wakes.
    pub(super) fn register(&self, driver: &Waker) {
        self.ready.register(driver);
    }

    /// Returns the node's place on the port of its `Process`, if it belongs to one.
    pub(super) fn port(&self) -> Option<&Registration> {
        self.port.as_ref()
    }

    /// Returns the number of connections that count against `Config::connections`.
    pub(super) fn connections(&self, core: &Core) -> usize {
        self.streams.len() + core.closing_streams.count()
    }

    /// Starts a dial. [`Links::take_reports`] gets its result.
    pub(super) fn dial(&mut self, core: &Arc<Core>, link: LinkId, to: Target, has_joined: bool) {
        let goal = match to {
            Target::Seed(index) => self.seeds[index].start_dial(link, has_joined),
            Target::Address(address) => DialTarget::Address(address),
        };
        dial::dial(core, link, goal);
    }

    /// Registers the connections that other tasks have dialled or accepted, and the dials that have failed.
    pub(super) fn take_reports(&mut self, core: &Core, engine: &mut Engine, now: Instant) {
        let mut reports = std::mem::take(&mut self.reports);
        core.take_reports(&mut reports);
        for report in reports.drain(..) {
            match report {
                Report::Dialled(link, Ok(Dialled { stream, to })) => {
                    self.add(link, stream, (to, false));
                    engine.handle_dialled_address(link, to);
                    engine.handle_link_up(now, link);
                }
                Report::Dialled(link, Err(why)) => {
                    self.note_seed(core, link, seeds::failure(why));
                    engine.handle_dial_failed(now, link, why);
                }
                Report::Accepted(stream, from) => {
                    if self.may_accept(core, engine, now, from.ip()) {
                        let link = engine.handle_accepted(now, from);
                        self.add(link, stream, (from, true));
                    }
                }
            }
        }
        self.reports = reports;
    }

    fn add(&mut self, id: LinkId, stream: Box<dyn Stream>, (peer, accepted): (SocketAddr, bool)) {
        let tls = self.secure.as_ref().map(|secure| if accepted { secure.accept() } else { secure.dial() });
        let mut link = LinkStream::new(id, stream, self.ready.clone(), (peer, accepted), tls);
        link.hello_reader = (accepted && self.port.is_some()).then(|| Box::new(HelloReader::new()));
        self.streams.insert(id, link);
        self.to_read.push(id);
    }

    /// Closes a link as the engine has asked, after writing its `last` frames.
    pub(super) fn close(&mut self, core: &Core, id: LinkId, reason: &CloseReason, last: &[u8]) {
        if let Some(why) = seeds::close_fault(reason) {
            self.note_seed(core, id, why);
        }
        let peer = self.streams.get(&id).map(|link| link.peer);
        if peer.is_some() {
            self.name_watcher.link_closed();
        }
        let name = || peer.map_or("a peer".into(), |peer| peer.to_string());
        let machine = || peer.map_or(String::new(), |peer| peer.ip().to_string());
        match reason {
            CloseReason::Misbehaved(text) => {
                let text = format!("closing the connection to {}, which broke the protocol: {text}", name());
                warn_of_peer(core, &format!("misbehaved {}", machine()), &text);
            }
            CloseReason::Unwelcome(refusal, text) => {
                let text = format!("refused {}: {refusal}: {}", name(), one_line(text));
                warn_of_peer(core, &format!("{refusal} {}", machine()), &text);
            }
            reason => core.log_line(
                Level::Debug,
                "devts::transport",
                format_args!("closing link {}: {reason:?}", id.0),
            ),
        }
        let Some(link) = self.streams.remove(&id).filter(|link| !link.is_broken()) else { return };
        let (stream, rest) = link.into_rest(last);
        if !rest.is_empty() {
            close::close(core, stream, rest);
        }
    }

    /// Drops all streams, which closes them. The engine must have left the cluster.
    pub(super) fn close_all(&mut self) {
        self.streams.clear();
    }

    /// Drops a stream that the engine has not closed, and notifies the engine.
    fn drop_link(&mut self, core: &Core, engine: &mut Engine, now: Instant, id: LinkId) {
        self.streams.remove(&id);
        self.name_watcher.link_closed();
        self.note_seed(core, id, SeedFault::Ended("the connection was closed".into()));
        engine.handle_link_down(now, id);
    }
}

/// Logs a problem caused by a peer.
fn warn_of_peer(core: &Core, kind: &str, text: &str) {
    core.log_problem(Level::Warn, "devts::transport", kind, text);
}
