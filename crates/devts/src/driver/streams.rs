//! Registers new streams, and performs the reads and writes of all links.

use super::Driver;
use super::buffer::MAX_READ;
use super::hello::HelloReader;
use super::link::{LinkStream, Read};
use super::seeds;
use crate::node_core::seed_fault::SeedFault;
use crate::queues::report::{Dialled, Report};
use crate::secure::Fault;
use bytes::Bytes;
use devts_proto::config::MAX_FRAME;
use devts_proto::engine::Engine;
use devts_proto::wire::Outgoing;
use devts_proto::{Instant, LinkId};
use devts_rt::Stream;
use std::net::SocketAddr;

/// The maximum number of writes to one link per round.
const WRITES: usize = 4;

impl Driver {
    pub(super) fn take_reports(&mut self, now: Instant) {
        let mut reports = std::mem::take(&mut self.reports);
        self.core.take_reports(&mut reports);
        for report in reports.drain(..) {
            match report {
                Report::Dialled(link, Ok(Dialled { stream, to })) => {
                    self.add(link, stream, (to, false));
                    self.engine.handle_dialled_address(link, to);
                    self.engine.handle_link_up(now, link);
                }
                Report::Dialled(link, Err(why)) => {
                    self.note_seed(link, seeds::failure(why));
                    self.engine.handle_dial_failed(now, link, why);
                }
                Report::Accepted(stream, from) => {
                    if self.may_accept(now, from.ip()) {
                        let link = self.engine.handle_accepted(now, from);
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
        self.links.insert(id, link);
        self.to_read.push(id);
    }

    pub(super) fn drop_link(&mut self, now: Instant, id: LinkId) {
        self.links.remove(&id);
        self.name_watcher.link_closed();
        self.note_seed(id, SeedFault::Ended("the connection was closed".into()));
        self.engine.handle_link_down(now, id);
    }

    /// Reads all ready links, and resumes their blocked writes.
    pub(super) fn read(&mut self, now: Instant) {
        std::mem::swap(&mut self.to_read, &mut self.reading);
        for index in 0..self.reading.len() {
            let id = self.reading[index];
            if !self.read_link(now, id) {
                self.drop_link(now, id);
                continue;
            }
            if self.links.get(&id).is_some_and(LinkStream::has_more) && self.write(now, id) {
                self.to_write.push(id);
            }
        }
        self.reading.clear();
    }

    /// Reads a link until it would block or [`MAX_READ`] bytes have been read. For fairness, the rest is left
    /// for the next round. Returns `false` if the stream has ended.
    fn read_link(&mut self, now: Instant, id: LinkId) -> bool {
        let Some(link) = self.links.get_mut(&id) else { return true };
        link.reset_waker();
        let mut budget = MAX_READ;
        while let Some(link) = self.links.get_mut(&id) {
            match link.read(&mut self.buffer, budget) {
                Read::Bytes(bytes) => {
                    budget = budget.saturating_sub(bytes.len()); // a TLS link may exceed the limit
                    if !self.hand_over(now, id, &bytes) {
                        self.pass_to_engine(now, id, bytes);
                    }
                }
                Read::Nothing => return true,
                Read::End => return false,
                Read::Untrusted(fault) => {
                    self.refuse_untrusted(now, id, &fault);
                    return true;
                }
            }
            if budget == 0 {
                self.to_read.push(id);
                return true;
            }
        }
        true // the link was refused or handed over
    }

    /// Passes received plaintext to the engine, preceded by the names in the peer's certificate.
    pub(super) fn pass_to_engine(&mut self, now: Instant, id: LinkId, bytes: Bytes) {
        let Some(link) = self.links.get_mut(&id) else { return };
        if let Some(names) = link.take_names() {
            // The trusted authorities may have changed since the certificate was verified, earlier in the
            // handshake.
            if self.secure.as_ref().is_some_and(|secure| link.is_outdated(secure)) {
                return self.refuse_untrusted(now, id, &Fault::Stranger);
            }
            self.engine.handle_certificate(id, names);
        }
        // These bytes may concern an event that was emitted after a subscription had started.
        self.review_subscriptions();
        self.engine.handle_received(now, id, bytes);
    }

    /// Writes to all links with pending data. Returns whether any of them has more.
    pub(super) fn write_all(&mut self, now: Instant) -> bool {
        let mut links = std::mem::take(&mut self.to_write);
        links.retain(|id| self.write(now, *id));
        self.to_write = links;
        !self.to_write.is_empty()
    }

    /// Writes to a link. Returns whether there is more data and the stream accepts it.
    fn write(&mut self, now: Instant, id: LinkId) -> bool {
        let Some(link) = self.links.get_mut(&id) else { return false };
        let mut accepts = true;
        let was_broken = link.is_broken();
        for _ in 0..WRITES {
            accepts = link.write(now) && !link.is_broken();
            if !accepts || !link.has_output {
                break;
            }
            let (out, len) = link.buffer(now);
            link.has_output = fill(&mut self.engine, now, id, out, len);
        }
        if link.is_broken() && !was_broken {
            // Read any remaining data from the peer. The link is dropped when the stream ends.
            self.to_read.push(id);
        }
        accepts && link.has_more()
    }
}

/// Fills a write buffer with up to `len` bytes of frames. Returns whether the engine may have more.
fn fill(engine: &mut Engine, now: Instant, id: LinkId, out: &mut Outgoing, len: usize) -> bool {
    while out.len() < len {
        // Frames are shortened only on slow links, where `len` is below the maximum frame size. Elsewhere the
        // last frame keeps its full size, even if the buffer then exceeds `len`.
        let left = (len - out.len()).max(len.min(MAX_FRAME));
        if !engine.transmit(now, id, out, left) {
            return false;
        }
    }
    true
}
