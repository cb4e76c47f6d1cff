//! Defines the benchmark events: a small one with two numbers, and a large one with a body. Each has an exact
//! encoded size and a sequence number that receivers verify.

use devts::Event;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The first sequence number, chosen so that all numbers used encode to 8 bytes in postcard.
const FIRST: u64 = 1 << 50;

/// A 16-byte event with two numbers, which needs no allocation.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("bench.small")]
pub(crate) struct Small {
    number: u64,
    value: f64,
}

/// An event with a body. Decoding it takes one allocation.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("bench.large")]
pub(crate) struct Large {
    number: u64,
    #[serde(with = "serde_bytes")]
    body: Vec<u8>,
}

/// An echo request for a small event.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("bench.ask_small", reply = Small)]
pub(crate) struct AskSmall(pub(crate) Small);

/// An echo request for a large event.
#[derive(Clone, Debug, Serialize, Deserialize, Event)]
#[event("bench.ask_large", reply = Large)]
pub(crate) struct AskLarge(pub(crate) Large);

/// An event type for the benchmark.
pub(crate) trait Payload: Event + Serialize + DeserializeOwned + Sync {
    /// The echo request that wraps this event.
    type Ask: Event<Reply = Self>;

    /// Creates an event whose encoding is `size` bytes long.
    fn sized(size: usize) -> Self;
    /// Returns a clone of the event with a different sequence number.
    fn numbered(&self, number: u64) -> Self;
    /// Returns whether the event has this sequence number and size.
    fn is(&self, number: u64, size: usize) -> bool;
    fn ask(self) -> Self::Ask;
}

impl Payload for Small {
    type Ask = AskSmall;

    fn sized(_: usize) -> Small {
        Small { number: FIRST, value: 0.5 }
    }

    #[inline]
    fn numbered(&self, number: u64) -> Small {
        Small { number: FIRST + number, ..*self }
    }

    #[inline]
    fn is(&self, number: u64, _: usize) -> bool {
        self.number == FIRST + number && self.value == 0.5
    }

    fn ask(self) -> AskSmall {
        AskSmall(self)
    }
}

impl Payload for Large {
    type Ask = AskLarge;

    fn sized(size: usize) -> Large {
        Large { number: FIRST, body: vec![0x5a; body(size)] }
    }

    #[inline]
    fn numbered(&self, number: u64) -> Large {
        Large { number: FIRST + number, body: self.body.clone() }
    }

    #[inline]
    fn is(&self, number: u64, size: usize) -> bool {
        self.number == FIRST + number && self.body.len() == body(size) && self.body.last() == Some(&0x5a)
    }

    fn ask(self) -> AskLarge {
        AskLarge(self)
    }
}

/// Returns the body length for an event of `size` bytes. The sequence number takes 8 bytes, and the length
/// prefix 2 or 3.
fn body(size: usize) -> usize {
    size - 8 - if size - 10 < 1 << 14 { 2 } else { 3 }
}

#[cfg(test)]
mod tests {
    use super::{Large, Payload, Small};

    #[test]
    fn events_encode_to_the_requested_size() {
        let encoded = |value: &dyn Fn() -> Vec<u8>| value().len();
        assert_eq!(encoded(&|| postcard::to_vec(&Small::sized(16).numbered(5_000_000)).unwrap()), 16);
        for size in [256, 4096, 65536] {
            assert_eq!(encoded(&|| postcard::to_vec(&Large::sized(size).numbered(7)).unwrap()), size);
        }
        assert!(Large::sized(256).numbered(7).is(7, 256) && !Large::sized(256).is(7, 256));
    }
}
