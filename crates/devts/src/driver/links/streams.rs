//! Performs the reads and writes of all links, so that no link starves the others.

use super::Links;
use super::buffer::MAX_READ;
use super::link::{LinkStream, Read};
use crate::node_core::Core;
use bytes::Bytes;
use devts_proto::config::MAX_FRAME;
use devts_proto::engine::Engine;
use devts_proto::wire::Outgoing;
use devts_proto::{Instant, LinkId};

/// The maximum number of writes to one link per round.
const WRITES: usize = 4;

/// The progress of the reads of this round.
#[derive(Default)]
pub(super) struct Reading {
    links: Vec<LinkId>,
    /// The index of the link that is being read, and the number of bytes that it has yielded.
    index: usize,
    bytes: usize,
}

impl Links {
    /// Starts a round of reads with the links that are ready now.
    pub(in crate::driver) fn start_reading(&mut self) {
        self.ready.take(&mut self.to_read);
        self.reading.links.clear();
        self.reading.index = 0;
        std::mem::swap(&mut self.to_read, &mut self.reading.links);
    }

    /// Returns the next plaintext of this round, which the caller must pass to the engine before it calls
    /// this again. Also resumes the blocked write of each link that has been read.
    #[inline]
    pub(in crate::driver) fn read(
        &mut self,
        core: &Core,
        engine: &mut Engine,
        now: Instant,
    ) -> Option<(LinkId, Bytes)> {
        while let Some(&id) = self.reading.links.get(self.reading.index) {
            match self.read_link(id) {
                Read::Bytes(bytes) => {
                    if !self.hand_over(engine, now, id, &bytes)
                        && self.check_credentials(core, engine, now, id)
                    {
                        return Some((id, bytes));
                    }
                    continue;
                }
                Read::Nothing => self.resume_write(engine, now, id),
                Read::End => self.drop_link(core, engine, now, id),
                Read::Untrusted(fault) => self.refuse_untrusted(core, engine, now, id, &fault),
            }
            self.reading.index += 1;
            self.reading.bytes = 0;
        }
        None
    }

    /// Reads once from a link. For fairness, what follows [`MAX_READ`] bytes is left for the next round.
    fn read_link(&mut self, id: LinkId) -> Read {
        // A TLS link may exceed the limit.
        if self.reading.bytes >= MAX_READ {
            self.to_read.push(id);
            return Read::Nothing;
        }
        // The link may have been closed, refused or handed over.
        let Some(link) = self.streams.get_mut(&id) else { return Read::Nothing };
        if self.reading.bytes == 0 {
            link.reset_waker();
        }
        let read = link.read(&mut self.buffer, MAX_READ - self.reading.bytes);
        if let Read::Bytes(bytes) = &read {
            self.reading.bytes += bytes.len();
        }
        read
    }

    /// Returns whether a link must be read again although its waker may not fire.
    pub(in crate::driver) fn has_unread(&self) -> bool {
        !self.to_read.is_empty()
    }

    /// Notes that the engine has frames for a link.
    pub(in crate::driver) fn request_write(&mut self, id: LinkId) {
        if let Some(link) = self.streams.get_mut(&id) {
            link.has_output = true;
            self.to_write.push(id);
        }
    }

    fn resume_write(&mut self, engine: &mut Engine, now: Instant, id: LinkId) {
        if self.streams.get(&id).is_some_and(LinkStream::has_more) && self.write(engine, now, id) {
            self.to_write.push(id);
        }
    }

    /// Returns, for each link, the number of bytes that its stream has not accepted yet.
    pub(in crate::driver) fn unwritten(&self) -> impl Iterator<Item = usize> {
        self.streams.values().map(LinkStream::unwritten)
    }

    /// Writes to all links with pending data. Returns whether any of them has more.
    pub(in crate::driver) fn write_all(&mut self, engine: &mut Engine, now: Instant) -> bool {
        let mut links = std::mem::take(&mut self.to_write);
        links.retain(|id| self.write(engine, now, *id));
        self.to_write = links;
        !self.to_write.is_empty()
    }

    /// Writes to a link. Returns whether there is more data and the stream accepts it.
    fn write(&mut self, engine: &mut Engine, now: Instant, id: LinkId) -> bool {
        let Some(link) = self.streams.get_mut(&id) else { return false };
        let mut accepts = true;
        let was_broken = link.is_broken();
        for _ in 0..WRITES {
            accepts = link.write(now) && !link.is_broken();
            if !accepts || !link.has_output {
                break;
            }
            let (out, len) = link.buffer(now);
            link.has_output = fill(engine, now, id, out, len);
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
