//! Samples of every format. All future releases must be able to read them.

use super::header::{HEAD_LEN, HEADER_LEN, Head};
use super::{Archive, ArchiveWriter, Section, StoreFile};
use crate::storage::backup::{encode_start, select};
use crate::storage::map::Map;
use crate::support::hash::hash_bytes;
use bytes::Bytes;

// Each store has an empty map, at index 7.
const FORMAT_1: &[u8] = b"devts store 1\r\n\0\x91\x8c\x25\xf5\x2a\xa0\x5a\x9e\x07\0";
const FORMAT_2: &[u8] = b"devts store 1\r\n\0\x9f\x05\x30\x8a\x66\xcb\x6b\xaa\
    \x07\0keys\x02\x0araft-store\x02\x02kv\x04\x01\x04chat\x03why\x1b\0\0\0\0\0\0\0devts backup 2\0\xff";
const FORMAT_3: &[u8] = b"devts store 1\r\n\0\x3d\xb3\x1f\x0b\xd0\x20\xe9\x3d\
    \x07\0keys\x02\x0eraft-store/a#b\x02\x08kv#carts\x04\0\x1c\0\0\0\0\0\0\0devts backup 3\0\xff";
const FORMAT_4: &[u8] = b"devts store 4\r\n\0\xc7\x4b\x67\x48\0\0\0\0\x07\0image\x6f\x50\x52\x76";
const FORMAT_5: &[u8] = b"devts backup 5\r\n\xd4\xfd\xab\x61\0\0\0\0\x07\0image\x6f\x50\x52\x76keys\
    \x02\x0draft-store/db\x0b\x02kv\x04\0\x02\x01\0\x18\0\0\0\0\0\0\0devts backup 5\0\xff";

fn whole(mut file: StoreFile) -> Bytes {
    file.next_piece().unwrap().0
}

/// Writes an archive, and checks that it reads back. A store is given as its own file.
fn write(sections: &[(&str, &[u8])], omitted: &[(String, String)]) -> Bytes {
    let mut writer = ArchiveWriter::new(None).unwrap();
    for &(kind, data) in sections {
        if Section::is_map_kind(kind) {
            writer.add_map(kind.into(), data).unwrap();
        } else {
            data.chunks(5).for_each(|piece| writer.add_store_piece(piece).unwrap());
            writer.end_store(kind.into()).unwrap();
        }
    }
    let file = writer.finish(omitted.to_vec()).unwrap().into_bytes().unwrap();
    let read = Archive::from_bytes(file.clone()).unwrap();
    assert_eq!((read.sections.len(), &read.omitted[..]), (sections.len(), omitted));
    for (section, &(kind, data)) in read.sections.iter().zip(sections) {
        let found = if section.is_store() { section.to_file().map(whole) } else { section.read() };
        assert_eq!((section.kind.as_deref(), &found.unwrap()[..]), (Some(kind), data));
    }
    file
}

#[test]
fn backup_formats_are_stable() {
    assert_eq!(whole(StoreFile::without_image(encode_start(7, &Map::default())).unwrap()), FORMAT_1);
    let omitted = [("chat".into(), "why".into())];
    assert_eq!(write(&[("raft-store", FORMAT_1), ("kv", b"keys")], &omitted), FORMAT_2);
    for file in [FORMAT_1, FORMAT_2] {
        let data = select(&Archive::from_bytes(file.into()).unwrap(), "raft-store").unwrap();
        assert_eq!((data.index, data.map, data.image), (7, Map::default(), None));
    }
}

#[test]
fn states_follow_the_sections() {
    const BODY: &[u8] = b"keysstate\x01\x02kv\x04\0\x01\x04chat\x05\x0d\0\0\0\0\0\0\0devts backup 2\0\xff";
    const BODY_OF_0_1_6: &[u8] = b"keysstate\x01\x02kv\x04\x01\x04chat\
        \x46the file has their state, but only devts 0.1.2 or later can restore it\
        \x01\x04chat\x05\x59\0\0\0\0\0\0\0devts backup 2\0\xff";
    let file = |body| Bytes::from([&Head::Kv.header(hash_bytes(body))[..], body].concat());
    let mut writer = ArchiveWriter::new(None).unwrap();
    writer.add_map("kv".into(), b"keys").unwrap();
    writer.add_state("chat".into(), b"state").unwrap();
    assert_eq!(writer.finish(Vec::new()).unwrap().into_bytes().unwrap(), file(BODY));
    for body in [BODY, BODY_OF_0_1_6] {
        let read = Archive::from_bytes(file(body)).unwrap();
        assert_eq!((read.sections.len(), read.omitted.len()), (1, 0));
        assert_eq!(read.states[0].read().unwrap(), "state");
    }
}

#[test]
fn backup_with_a_named_map_has_format_3() {
    assert_eq!(write(&[("raft-store/a#b", FORMAT_1), ("kv#carts", b"keys")], &[]), FORMAT_3);
    assert!(write(&[("raft-store/a#b", FORMAT_1)], &[]).ends_with(b"devts backup 2\0\xff"));
}

#[test]
fn backup_with_an_image_has_format_4_or_5() {
    assert_eq!(whole(StoreFile::with_image(encode_start(7, &Map::default()), &b"image"[..], None)), FORMAT_4);
    assert_eq!(write(&[("raft-store/db", FORMAT_4), ("kv", b"keys")], &[]), FORMAT_5);
    for file in [FORMAT_4, FORMAT_5] {
        let data = select(&Archive::from_bytes(file.into()).unwrap(), "raft-store/db").unwrap();
        assert_eq!((data.index, data.image.unwrap().into_bytes().unwrap()), (7, "image".into()));
    }
}

#[test]
fn store_without_an_image_is_extracted_from_format_5_in_format_1() {
    write(&[("raft-store", FORMAT_1), ("raft-store/db", FORMAT_4), ("raft-store/queues", FORMAT_1)], &[]);
}

#[test]
fn later_format_is_not_mistaken_for_format_1() {
    let mut body = FORMAT_3[HEADER_LEN..].to_vec();
    *body.iter_mut().nth_back(2).unwrap() = b'9';
    Archive::from_bytes([Head::Store.header(hash_bytes(&body)), body].concat().into()).unwrap_err();
}

#[test]
fn reader_of_format_1_finds_the_first_store_in_format_2() {
    assert_eq!(FORMAT_2[..HEAD_LEN], FORMAT_1[..HEAD_LEN]);
    assert!(FORMAT_2[HEADER_LEN..].starts_with(&FORMAT_1[HEADER_LEN..]));
}

#[test]
fn truncated_or_changed_backup_is_rejected() {
    for file in [FORMAT_1, FORMAT_2, FORMAT_3, FORMAT_4, FORMAT_5] {
        for at in 0..file.len() {
            Archive::from_bytes(file[..at].into()).unwrap_err();
            let mut changed = file.to_vec();
            changed[at] ^= 1;
            Archive::from_bytes(changed.into()).unwrap_err();
        }
    }
}
