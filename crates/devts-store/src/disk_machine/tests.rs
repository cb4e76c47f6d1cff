//! The stored formats of a disk machine, and the rules that `Engine` checks.

use super::DiskMachine;
use super::engine::Engine;
use super::image::{Image, ImageReader};
use super::position::FilePosition;
use super::scan::Scan;
use super::snapshot::Snapshot;
use crate::machine::At;
use devts::Result;
use std::io::{self, Read};
use std::time::Duration;

const POSITION: FilePosition =
    FilePosition { founder: Some(5), index: 7, id: 9, time: Duration::from_secs(60) };
/// The header, the record `tea`, an empty record and the end marker.
const IMAGE: &[u8] = b"\x07\x00\x00\x00\x01\x07\x09\x3c\x00\x01\x03\xd4\xc2\x59\xe0\
    \x03\x00\x00\x00\x74\x65\x61\xb0\xe6\xbb\x91\
    \x00\x00\x00\x00\x98\x21\x8c\x2a\
    \xff\xff\xff\xff\x0a\x73\x78\x95";
/// The same header, the record `tea` as a long one in two pieces, and the end marker.
const IMAGE_2: &[u8] = b"\x07\x00\x00\x00\x01\x07\x09\x3c\x00\x01\x03\xd4\xc2\x59\xe0\
    \xfe\xff\xff\xff\x02\x03\x00\x00\x00\x00\x00\x00\x00\xab\x59\xaf\xae\
    \x02\x00\x00\x00\x74\x65\xaf\xb1\x43\x48\
    \x01\x00\x00\x00\x61\x01\xef\x39\x08\
    \xff\xff\xff\xff\xe6\x12\x3c\x87";

fn records(image: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    let (_, mut reader) = ImageReader::open(image)?;
    std::iter::from_fn(|| reader.next_record().transpose()).collect()
}

#[test]
fn position_format_1_is_stable() {
    let stored = b"\x01\x01\x05\x07\x09\x3c\x00\x36\x58\x99\xf3";
    assert_eq!(POSITION.encode(), stored);
    assert_eq!(FilePosition::decode(stored), Ok(POSITION));
    assert!((0..stored.len()).all(|len| FilePosition::decode(&stored[..len]).is_err()));
}

#[test]
fn image_format_1_is_stable() {
    let decoded = records(IMAGE).unwrap();
    assert_eq!(decoded, [&b"tea"[..], b""]);
    let snapshot = Snapshot::new(decoded.into_iter().map(Ok)).estimated_size(3);
    let mut encoded = Vec::new();
    Image::new(snapshot, POSITION).read_to_end(&mut encoded).unwrap();
    assert_eq!(encoded, IMAGE);
}

#[test]
fn image_format_2_is_stable_and_is_used_only_for_a_record_above_16_mib() {
    assert_eq!(records(IMAGE_2).unwrap(), [b"tea"]);
    for (len, first_frame) in [(16 << 20, 16 << 20), ((16 << 20) + 1, u32::MAX - 1), (32 << 20, u32::MAX - 1)]
    {
        let mut long = vec![7; len];
        long[len - 1] = 8;
        let written = [long, b"tea".to_vec()];
        let mut encoded = Vec::new();
        let snapshot = Snapshot::new(written.clone().into_iter().map(Ok)).estimated_size(3);
        Image::new(snapshot, POSITION).read_to_end(&mut encoded).unwrap();
        assert_eq!(encoded[..19], [&IMAGE[..15], &first_frame.to_le_bytes()].concat());
        assert!(records(&encoded).unwrap() == written, "a record of {len} bytes has changed");
    }
}

#[test]
fn every_cut_and_every_changed_byte_of_an_image_is_an_error() {
    for image in [IMAGE, IMAGE_2] {
        for offset in 0..image.len() {
            let mut changed = image.to_vec();
            changed[offset] ^= 1;
            assert!(records(&changed).is_err() && records(&image[..offset]).is_err(), "at {offset}");
        }
    }
}

#[test]
fn panic_fails_the_image() {
    let mut image = Image::new(Snapshot::new(std::iter::once_with(|| panic!("bad page"))), POSITION);
    assert!(image.read_to_end(&mut Vec::new()).unwrap_err().to_string().contains("bad page"));
}

fn digest(records: &'static [&str]) -> u64 {
    let records = Snapshot::new(records.iter().map(|record| Ok(record.as_bytes().into())));
    Scan::new((1, records)).finish().unwrap().digest.content
}

/// Nodes of different releases compare digests, and a node whose digest differs would stop.
#[test]
fn digest_of_records_is_stable_and_ignores_only_their_order() {
    assert_eq!(digest(&[""]), 0xd1fb_a762_150c_532c);
    assert_eq!(digest(&["tea", "cake"]), digest(&["cake", "tea"]));
    for other in [&["tea"][..], &["te", "acake"], &["tea", "cake", ""], &["tea", "cake", "cake", "cake"]] {
        assert_ne!(digest(other), digest(&["tea", "cake"]), "{other:?}");
    }
}

/// Stores only its position, and reads a snapshot with this function.
struct Reading(Option<Vec<u8>>, fn(Snapshot) -> Result);

impl DiskMachine for Reading {
    const NAME: &'static str = "reading";
    type Command = ();
    type Reply = ();

    fn applied(&mut self) -> Result<Option<Vec<u8>>> {
        Ok(self.0.clone())
    }

    fn apply(&mut self, batch: Vec<((), At)>, position: &[u8]) -> Result<Vec<()>> {
        self.0 = Some(position.into());
        Ok(vec![(); batch.len()])
    }

    fn sync(&mut self) -> Result {
        Ok(())
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        Ok(Snapshot::new(std::iter::empty()))
    }

    fn install(&mut self, snapshot: Snapshot, position: &[u8]) -> Result {
        self.1(snapshot)?;
        self.0 = Some(position.into());
        Ok(())
    }

    fn snapshot_to_compare(&mut self) -> Result<Option<(u32, Snapshot)>> {
        Ok(None)
    }
}

#[test]
fn install_of_a_cut_image_can_be_repeated() {
    let read_two = |snapshot: Snapshot| snapshot.take(2).try_for_each(|record| record.map(drop));
    let mut engine = Engine::new(Box::new(Reading(None, read_two)));
    assert!(matches!(engine.install(&IMAGE[..30], 5, false), Ok(Err(_))));
    assert!(matches!(engine.install(IMAGE, 5, false), Ok(Ok(()))));
    assert_eq!(engine.files().synced, POSITION);
}

#[test]
fn install_that_ignores_an_error_leaves_files_that_no_store_trusts() {
    let ignore_errors = |snapshot: Snapshot| {
        snapshot.for_each(drop);
        Ok(())
    };
    let mut engine = Engine::new(Box::new(Reading(None, ignore_errors)));
    assert!(engine.install(&IMAGE[..30], 5, false).is_err());
    engine.resume(Box::new(())).unwrap();
    assert_eq!(engine.files().applied.founder, None);
}
