//! The payload of a command's log entry: the user's command with its id and its time, in CBOR.
//!
//! Every node decodes each entry at least once, so the layout that devts writes is handled here without serde
//! and without a copy. [`General`] defines the format, and decodes any other layout.

use bytes::{BufMut, Bytes};
use devts::codecs::Codec;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::time::Duration;

const COMMAND: &[u8] = b"\xa1\x67Command\xa3\x62id";
const TICK: &[u8] = b"\xa1\x64Tick\xa2\x62id";
const SECONDS_KEY: &[u8] = b"\x64time\xa2\x64secs";
const NANOS_KEY: &[u8] = b"\x65nanos";
const COMMAND_KEY: &[u8] = b"\x67command";

/// The major types of CBOR, in the first three bits of an item.
const UNSIGNED: u8 = 0x00;
const BYTE_STRING: u8 = 0x40;

/// The maximum size of an envelope without its command.
pub(crate) const MAX_OVERHEAD: usize =
    COMMAND.len() + SECONDS_KEY.len() + NANOS_KEY.len() + COMMAND_KEY.len() + 9 + 9 + 5 + 5;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Envelope<'a> {
    /// A random number that identifies the call, and seeds the random numbers of the command.
    pub(crate) id: u64,
    pub(crate) time: Duration,
    /// The user's command, encoded as CBOR. `None` in a *tick*, which advances the time, and fires the first
    /// timer if it is due then. Only a store with timers has ticks.
    pub(crate) command: Option<Cow<'a, [u8]>>,
}

/// New fields need `#[serde(default)]`, and older releases ignore them. A new variant makes older releases
/// stop.
#[derive(Serialize, Deserialize)]
enum General {
    Command { id: u64, time: Duration, command: Bytes },
    Tick { id: u64, time: Duration },
}

impl Envelope<'_> {
    pub(crate) fn encode(&self) -> Bytes {
        let mut payload = Vec::new();
        write(&mut payload, self.id, self.time, self.command.as_deref());
        payload.into_boxed_slice().into()
    }

    /// Returns `None` if a newer release has written the entry in a way that this one cannot read.
    pub(crate) fn decode(payload: &[u8]) -> Option<Envelope<'_>> {
        read_usual_layout(payload).or_else(|| match Codec::Cbor.decode(payload).ok()? {
            General::Command { id, time, command } => {
                Some(Envelope { id, time, command: Some(Vec::from(command).into()) })
            }
            General::Tick { id, time } => Some(Envelope { id, time, command: None }),
        })
    }
}

/// Appends the encoding of an [`Envelope`].
pub(crate) fn write(out: &mut impl BufMut, id: u64, time: Duration, command: Option<&[u8]>) {
    write_item(out, if command.is_some() { COMMAND } else { TICK }, UNSIGNED, id);
    write_item(out, SECONDS_KEY, UNSIGNED, time.as_secs());
    write_item(out, NANOS_KEY, UNSIGNED, time.subsec_nanos().into());
    if let Some(command) = command {
        write_item(out, COMMAND_KEY, BYTE_STRING, command.len() as u64);
        out.put_slice(command);
    }
}

/// Appends `prefix`, and the shortest head of an item with this major type and argument.
fn write_item(out: &mut impl BufMut, prefix: &[u8], major: u8, argument: u64) {
    let (information, width) = match argument {
        0..24 => (argument as u8, 0),
        24..0x100 => (24, 1),
        0x100..0x1_0000 => (25, 2),
        0x1_0000..0x1_0000_0000 => (26, 4),
        _ => (27, 8),
    };
    out.put_slice(prefix);
    out.put_u8(major | information);
    out.put_slice(&argument.to_be_bytes()[8 - width..]);
}

fn read_usual_layout(mut rest: &[u8]) -> Option<Envelope<'_>> {
    let id = read_item(&mut rest, COMMAND, UNSIGNED)?;
    let seconds = read_item(&mut rest, SECONDS_KEY, UNSIGNED)?;
    let nanos = read_item(&mut rest, NANOS_KEY, UNSIGNED).filter(|nanos| *nanos < 1_000_000_000)?;
    let len = read_item(&mut rest, COMMAND_KEY, BYTE_STRING)?;
    let time = Duration::new(seconds, nanos as u32);
    (len == rest.len() as u64).then(|| Envelope { id, time, command: Some(rest.into()) })
}

/// Reverses [`write_item`], and returns the argument.
#[inline(always)] // so that each prefix is compared as a constant
fn read_item(rest: &mut &[u8], prefix: &[u8], major: u8) -> Option<u64> {
    let (first, tail) = rest.strip_prefix(prefix)?.split_first()?;
    let (argument, tail) = match first.checked_sub(major)? {
        small @ 0..24 => (small.into(), tail),
        24 => read_number::<1>(tail)?,
        25 => read_number::<2>(tail)?,
        26 => read_number::<4>(tail)?,
        27 => read_number::<8>(tail)?,
        _ => return None,
    };
    *rest = tail;
    Some(argument)
}

/// Returns the big-endian number at the start of `bytes`, and the rest.
fn read_number<const WIDTH: usize>(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk::<WIDTH>()?;
    Some((number.iter().fold(0, |high, byte| high << 8 | u64::from(*byte)), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use devts::toolkit::to_cbor;

    const TIME: Duration = Duration::new(300, 5);

    /// All future releases must read and write these exact bytes.
    #[test]
    fn command_keeps_its_format() {
        const BYTES: &[u8] =
            b"\xa1\x67Command\xa3\x62id\x07\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05\x67command\x46\xa1\x63tea\x01";
        /// As written by a hypothetical later release, with an additional field.
        const LATER: &[u8] =
            b"\xa1\x67Command\xa4\x62id\x07\x63new\x01\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05\x67command\x46\xa1\x63tea\x01";
        let envelope = Envelope { id: 7, time: TIME, command: Some(b"\xa1\x63tea\x01"[..].into()) };
        assert_eq!(envelope.encode(), BYTES);
        assert_eq!(Envelope::decode(BYTES).as_ref(), Some(&envelope));
        assert_eq!(Envelope::decode(LATER), Some(envelope));
        for len in 0..BYTES.len() {
            assert_eq!(Envelope::decode(&BYTES[..len]), None, "truncated to {len} bytes");
        }
        assert_eq!(Envelope::decode(&[BYTES, &[0]].concat()), None);
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn tick_keeps_its_format() {
        const BYTES: &[u8] = b"\xa1\x64Tick\xa2\x62id\x07\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05";
        let tick = Envelope { id: 7, time: TIME, command: None };
        assert_eq!(tick.encode(), BYTES);
        assert_eq!(Envelope::decode(BYTES), Some(tick));
    }

    #[test]
    fn usual_layout_is_that_of_serde_for_numbers_of_every_width() {
        for id in [0, 23, 24, 255, 256, 65_535, 65_536, u32::MAX.into(), 1 << 32, u64::MAX] {
            let time = Duration::new(id, id.min(999_999_999) as u32);
            let command = Bytes::from(vec![7; id.min(70_000) as usize]);
            let envelope = Envelope { id, time, command: Some(command.to_vec().into()) };
            let payload = envelope.encode();
            assert!(payload.len() <= command.len() + MAX_OVERHEAD);
            assert_eq!(payload, to_cbor(&General::Command { id, time, command }).unwrap());
            assert_eq!(read_usual_layout(&payload), Some(envelope));
        }
    }
}
