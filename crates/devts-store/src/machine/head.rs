//! The formats of the head of a stored state, which holds everything except the user's state.
//!
//! Format 1 has no number and no timers, and is written whenever no timer is pending. Format 2 adds the
//! timers. It omits the field `state`, which format 1 requires, so that a release without timers refuses the
//! head instead of dropping them. Format 3 is the head of a disk machine, and has only its number.

use super::fields::FieldUsage;
use super::format::encode;
use super::timers::{PendingTimers, Timer};
use crate::format::head::{self as unnumbered, BaseContents};
use crate::storage::encoded::BaseState;
use bytes::Bytes;
use devts::codecs::Codec;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const WITH_TIMERS: u32 = 2;
const ON_DISK: u32 = 3;

#[derive(Serialize, Deserialize)]
struct FormatNumber {
    format: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct HeadWithTimers {
    format: u32,
    time: Duration,
    fields: FieldUsage,
    /// The key, the due time and the command of each timer.
    timers: Vec<(String, Duration, Bytes)>,
}

/// Encodes a head. `time` is that of the last command.
pub(super) fn write(time: Duration, fields: FieldUsage, timers: &PendingTimers) -> Result<Bytes, String> {
    if timers.is_empty() {
        return encode(&unnumbered::Head::new(time, fields));
    }
    let timers = timers.iter().map(|(key, timer)| (key.into(), timer.due, timer.command.clone())).collect();
    encode(&HeadWithTimers { format: WITH_TIMERS, time, fields, timers })
}

/// Returns the base of the disk machine with this name. The name takes the place of the state.
pub(super) fn disk_machine_base(name: &'static str, index: u64) -> BaseState {
    let head = encode(&FormatNumber { format: Some(ON_DISK) }).expect("numbers always encode");
    BaseState { head, state: Bytes::from(name).into(), index }
}

/// Decodes the head of a base in any format, and locates its state.
pub(super) fn read(base: &BaseState) -> Result<(BaseContents<FieldUsage>, PendingTimers), String> {
    let FormatNumber { format } = Codec::Cbor.decode(&base.head).map_err(|error| error.to_string())?;
    let mut pending = PendingTimers::default();
    match format {
        None => Ok((unnumbered::read(base)?, pending)),
        Some(WITH_TIMERS) => {
            let HeadWithTimers { time, fields, timers, .. } =
                Codec::Cbor.decode(&base.head).map_err(|error| error.to_string())?;
            for (key, due, command) in timers {
                pending.set(&key, Timer { due, command }).map_err(|error| error.to_string())?;
            }
            Ok((BaseContents { state: base.state.clone(), time, fields: Some(fields) }, pending))
        }
        Some(ON_DISK) => Err("it belongs to a `DiskMachine`".into()),
        Some(format) => Err(format!("a newer release of devts has written it in format {format}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::new(300, 5);
    const SAMPLE: &[u8] = b"\xa4\x66format\x02\x64time\xa2\x64secs\x19\x01\x2c\x65nanos\x05\
        \x66fields\xa2\x68defaults\xa0\x66in_use\xa0\
        \x66timers\x81\x83\x64lamp\xa2\x64secs\x19\x01\x68\x65nanos\x00\x46\x65Close";

    fn base(head: impl Into<Bytes>) -> BaseState {
        BaseState { head: head.into(), state: Bytes::from("state").into(), index: 7 }
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn head_with_timers_keeps_its_format() {
        let mut timers = PendingTimers::default();
        timers.set("lamp", Timer { due: Duration::from_secs(360), command: "\x65Close".into() }).unwrap();
        assert_eq!(write(TIME, FieldUsage::default(), &timers).unwrap(), SAMPLE);
        let (contents, found) = read(&base(SAMPLE)).unwrap();
        assert_eq!((contents.state, contents.time, found), (base(SAMPLE).state, TIME, timers));
    }

    #[test]
    fn reader_of_format_1_accepts_only_a_head_without_timers() {
        let without = write(TIME, FieldUsage::default(), &PendingTimers::default()).unwrap();
        assert_eq!(without, encode(&unnumbered::Head::new(TIME, FieldUsage::default())).unwrap());
        assert!(unnumbered::read::<FieldUsage>(&base(without)).is_ok());
        assert!(unnumbered::read::<FieldUsage>(&base(SAMPLE)).is_err());
    }

    #[test]
    fn later_format_is_refused() {
        let refused = read(&base(&b"\xa1\x66format\x04"[..])).err();
        assert_eq!(refused.as_deref(), Some("a newer release of devts has written it in format 4"));
    }
}
