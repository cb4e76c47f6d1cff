//! Iterates over the encoded events that a handler processes in one *turn*, that is, without returning to
//! dispatch.

use crate::message::bytes::with_shared_source;
use crate::message::event::{self, Event};
use bytes::Bytes;
use devts_codec::encode::{Cbor, DecodeError, decode_noting_loss, has_field_names};
use devts_proto::claim::{EVENT_HEADER, event_at};
use devts_proto::config::MAX_RUN;

/// A cursor over the input of a turn: either consecutive events of one type, or the body of a single call.
#[derive(Debug, Default)]
pub(crate) struct EventReader {
    bytes: Bytes,
    /// The offset of the turn's first event.
    start: usize,
    /// The offset of the next event, or `usize::MAX` once a single body has been read.
    at: usize,
    /// The type id of the events, or `None` for a single body.
    ty: Option<u16>,
    /// The number of events read from `bytes`, including by earlier readers of the same buffer.
    passed: u32,
    /// Whether an event had a field that its type is missing.
    has_dropped_fields: bool,
}

/// The maximum number of events between two clock checks. Reading the clock costs about as much as handling a
/// small event.
const CLOCK_CHECK_INTERVAL: u32 = 16;

impl EventReader {
    /// Creates a reader that starts at offset `at` and stops at the first event whose type is not `ty`.
    /// `passed` is the number of events that precede `at`.
    pub(crate) fn run(bytes: Bytes, at: usize, ty: u16, passed: u32) -> EventReader {
        EventReader { bytes, start: at, at, ty: Some(ty), passed, has_dropped_fields: false }
    }

    /// Creates a reader for a single body that has no event header.
    pub(crate) fn single(body: Bytes) -> EventReader {
        EventReader { bytes: body, start: 0, at: 0, ty: None, passed: 0, has_dropped_fields: false }
    }

    /// Returns `true` for broadcast events, and `false` for an event that was sent only to this node.
    pub(crate) fn is_run(&self) -> bool {
        self.ty.is_some()
    }

    /// Returns the next body and advances past it.
    #[inline]
    pub(crate) fn body(&mut self) -> Option<&[u8]> {
        match self.ty {
            Some(wanted) => {
                let (len, ty) = event_at(&self.bytes[self.at..])?;
                if ty != wanted {
                    return None;
                }
                let start = self.at + EVENT_HEADER;
                self.at = start + len;
                self.passed += 1;
                Some(&self.bytes[start..self.at])
            }
            None if self.at == usize::MAX => None,
            None => {
                self.at = usize::MAX;
                Some(&self.bytes)
            }
        }
    }

    /// Decodes the next event.
    #[inline]
    pub(crate) fn next<E: Event>(&mut self) -> Option<Result<E, DecodeError>> {
        if self.bytes.len() > MAX_RUN {
            // Only a single large event, or a message from this node to itself, can exceed `MAX_RUN`. Let
            // `Bytes` fields share the buffer instead of copying it.
            let source = self.bytes.clone();
            return with_shared_source(&source, || self.decode_next());
        }
        self.decode_next()
    }

    #[inline(always)] // a call would add to the cost of every event
    fn decode_next<E: Event>(&mut self) -> Option<Result<E, DecodeError>> {
        if const { has_field_names(E::CODEC) } {
            let (event, has_lost) = decode_noting_loss::<E, Cbor>(self.body()?);
            self.has_dropped_fields |= has_lost;
            Some(event)
        } else {
            self.body().map(|body| event::decode::<E, E>(body))
        }
    }

    pub(crate) fn has_dropped_fields(&self) -> bool {
        self.has_dropped_fields
    }

    /// Returns the next body without copying it.
    pub(crate) fn shared(&mut self) -> Option<Bytes> {
        let len = self.body()?.len();
        let end = if self.ty.is_some() { self.at } else { self.bytes.len() };
        Some(self.bytes.slice(end - len..end))
    }

    /// Returns whether more events follow and the clock should be checked.
    ///
    /// The first checks come after 1, 2, 4 and 8 events, so that slow handlers are noticed early.
    #[inline]
    pub(crate) fn may_yield(&self) -> bool {
        self.at < self.bytes.len()
            && (self.passed.is_multiple_of(CLOCK_CHECK_INTERVAL) || self.passed.is_power_of_two())
    }

    /// Returns the bodies of the events that this reader has read. Small bodies are copied, so that they do
    /// not keep the whole buffer alive.
    pub(crate) fn handled(&self) -> impl Iterator<Item = Bytes> + use<> {
        let mut replay = EventReader { bytes: self.bytes.clone(), at: self.start, ..*self };
        let end = self.at;
        std::iter::from_fn(move || {
            let body = if replay.at < end { replay.shared() } else { None }?;
            Some(if body.len() < replay.bytes.len() / 2 { Bytes::copy_from_slice(&body) } else { body })
        })
    }

    /// Like [`Self::handled`] for a run, with the position of each event in its batch, starting at 1.
    pub(crate) fn positioned(&self) -> impl Iterator<Item = (u32, Bytes)> + use<> {
        let bodies: Vec<Bytes> = self.handled().collect();
        (self.passed + 1 - bodies.len() as u32..).zip(bodies)
    }

    /// Returns the offset of the next event, and the number of events before it.
    pub(crate) fn place(&self) -> (usize, u32) {
        (self.at, self.passed)
    }
}

#[cfg(test)]
mod tests {
    use super::EventReader;
    use crate::queues::batch::Batch;
    use bytes::Bytes;

    impl crate::message::event::Event for u8 {
        const NAME: &'static str = "number";
        type Reply = ();
    }

    #[test]
    fn reader_stops_at_first_event_of_different_type() {
        let mut batch = Batch::default();
        let mut taken = Vec::new();
        for (ty, value) in [(1, 10u8), (1, 11), (2, 12)] {
            batch.push(ty, &value, 10).unwrap();
        }
        batch.swap(&mut taken);
        let bytes = Bytes::from(taken.remove(0).bytes);
        let mut reader = EventReader::run(bytes.clone(), 0, 1, 0);
        assert_eq!(reader.next::<u8>(), Some(Ok(10)));
        assert_eq!(reader.shared().as_deref(), Some(&[11][..]));
        assert_eq!(reader.next::<u8>(), None);
        let mut rest = EventReader::run(bytes, reader.place().0, 2, 0);
        assert_eq!((rest.next::<u8>(), rest.next::<u8>()), (Some(Ok(12)), None));
    }

    impl crate::message::event::Event for crate::message::bytes::Bytes {
        const NAME: &'static str = "bytes";
        type Reply = ();
    }

    #[test]
    fn large_payload_is_decoded_without_copying() {
        let event = |len: usize| {
            let mut batch = Batch::default();
            let mut taken = Vec::new();
            batch.push(1, &crate::message::bytes::Bytes::from(vec![7; len]), 1 << 20).unwrap();
            batch.swap(&mut taken);
            Bytes::from(taken.remove(0).bytes)
        };
        let is_shared = |event: &Bytes| {
            let payload = EventReader::run(event.clone(), 0, 1, 0)
                .next::<crate::message::bytes::Bytes>()
                .unwrap()
                .unwrap();
            assert!(payload.iter().all(|byte| *byte == 7));
            event.as_ptr_range().contains(&payload.as_ptr())
        };
        assert_eq!([is_shared(&event(100_000)), is_shared(&event(50_000))], [true, false]);
    }

    #[test]
    fn single_body_is_yielded_once() {
        let mut reader = EventReader::single(Bytes::from_static(&[7]));
        assert_eq!((reader.next::<u8>(), reader.next::<u8>()), (Some(Ok(7)), None));
        let mut reader = EventReader::single(Bytes::from_static(&[7]));
        assert_eq!((reader.shared().as_deref(), reader.shared()), (Some(&[7][..]), None));
    }
}
