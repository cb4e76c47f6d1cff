//! Golden bytes for each frame. Changing any of them requires a new protocol version. The literals were
//! produced by an independent encoder written from `docs/internals/wire.md`.

use crate::wire_samples::{decode, encode, established, frames, hello, life, seal};
use devts_proto::wire::{
    DecodeError, Decoder, DialBack, Frame, Hint, MAX_VERSION, MIN_VERSION, RequiredCredential, common_version,
};

/// The encodings of [`frames`], in the same order. Each consists of the length, the type, the body's fields
/// and the checksum.
const GOLDEN: &[&str] = &[
    "6a000000 01 646576747300 0100 0300 0500000000000000 11110000000000000700000000000000 \
     02000000 04000000 03 2222000000000000 0600000000000000 11110000000000000700000000000000 \
     0500000000000000 0000000000000000 047f000001581b 026b76 1efc4532",
    "74000000 01 646576747300 0100 0100 0000000000000000 22220000000000000900000000000000 \
     00000000 01000000 00 0000000000000000 0000000000000000 \
     000000000000000000000000000000000000000000000000 0800000000000000 \
     0620010db8000000000000000000000001591b 00 3437990c",
    "14000000 02 02 0100 0100 083634206f66203634 00 28546167",
    "12000000 02 04 0100 0100 00 047f000001581b 635905c9",
    "32000000 03 0102000000 0300000000000000 0400000000000000 0500000000000000 0600000000000000 \
     0700000000000000 a81d3452",
    "2e000000 03 00 0300000000000000 0000000000000000 0000000000000000 0000000000000000 \
     0000000000000000 f86167bc",
    "40000000 04 01 02 111100000000000007000000000000000a00000000000000 \
     222200000000000009000000000000000b00000000000000 01 2222000000000000 3ac15d73",
    "5a000000 05 02 11110000000000000700000000000000010000000200000002047f000001581b026b76026869 \
     222200000000000009000000000000000000000000000000010620010db8000000000000000000000001591b0000 \
     61e6b55a",
    "37000000 06 11110000000000000700000000000000 0300 02 066b762e7075740100efcdab896745230100 \
     01780200010000000000000000 8ccb35f2",
    "36000000 07 02 111100000000000007000000000000000a00000000000000 \
     222200000000000009000000000000000b00000000000000 bf153d4f",
    "1d000000 08 11110000000000000700000000000000 0c00000000000000 46e7624d",
    "2f000000 09 11110000000000000700000000000000 0c00000000000000 02000000 0200000001006162 \
     000000000000 db2caee6",
    "28000000 0a 11110000000000000700000000000000 0d00000000000000 400d0300 c0ff0000 616263 \
     ec7f8b90",
    "1d000000 0b 11110000000000000700000000000000 0e00000000000000 af4147ad",
    "1d000000 0c 11110000000000000700000000000000 0f00000000000000 5b4ef52e",
    "1d000000 0d 0000100000000000 0000200000000000 0300000000000000 2c0ec4cf",
    "12000000 0e 02 2c01000000000000 63616c6c df651f1a",
    "1d000000 0f 0100000000000000 0200000000000000 2c01000000000000 c5ca2562",
    "05000000 10 4660788d",
    "05000000 11 45e3137f",
    "5a000000 12 02 11110000000000000700000000000000010000000200000002047f000001581b026b76026869 \
     222200000000000009000000000000000000000000000000010620010db8000000000000000000000001591b0000 \
     63448321",
    "37000000 13 04 1111000000000000 3333000000000000 4444000000000000 \
     2222000000000000 01 0700000000000000 06 ac027069656365 55dae99b",
    "31000000 14 04 1111000000000000 3333000000000000 4444000000000000 \
     2222000000000000 80 0700000000000000 06 03 c26a6abc",
    "33000000 15 04 1111000000000000 3333000000000000 4444000000000000 \
     2222000000000000 03 0700000000000000 06 808008 10b951bc",
    "2c000000 16 01 02 11110000000000000700000000000000 11 22220000000000000900000000000000 03000000 \
     37d0cf2c",
    "55000000 16 03 02 11110000000000000700000000000000 11 22220000000000000900000000000000 03000000 08 \
     33330000000000000100000000000000 8101 05 12 11110000000000000700000000000000 03000000 c1d5c913",
    "0e000000 17 0807060504030201 01 8fe97090",
    "1e000000 18 11110000000000000700000000000000 0e00000000000000 01 89fcedc5",
    "22000000 19 11110000000000000700000000000000 0e00000000000000 2c010000 02 436fb831",
    "05000000 1a 7e489ae6",
];

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| {
        u8::from_str_radix(core::str::from_utf8(pair).expect("ASCII"), 16).expect("hexadecimal")
    };
    digits.chunks(2).map(byte).collect()
}

#[test]
fn every_frame_is_encoded_to_its_golden_bytes() {
    assert_eq!(frames().len(), GOLDEN.len());
    for (frame, golden) in frames().iter().zip(GOLDEN) {
        assert_eq!(encode(frame), bytes(golden), "{frame:?}");
    }
}

#[test]
fn every_frame_is_decoded_from_its_golden_bytes() {
    for (frame, golden) in frames().into_iter().zip(GOLDEN) {
        assert_eq!(decode(established(), [bytes(golden)]), (vec![frame], None));
    }
}

#[test]
fn every_frame_type_has_a_sample() {
    let mut tags: Vec<u8> = frames().iter().map(Frame::tag).collect();
    tags.dedup();
    let is_known =
        |tag: &u8| !matches!(decode(established(), [seal(*tag, b"")]).1, Some(DecodeError::UnknownFrame(_)));
    assert_eq!(tags, (1..0xc0).filter(is_known).collect::<Vec<u8>>());
}

/// Asserts that `hint` encodes to `golden`, and that decoding `golden` yields a skipped frame of type
/// `number` along with the hint.
#[track_caller]
fn assert_golden_hint(hint: Hint, number: u8, golden: Vec<u8>) {
    let mut encoded = Vec::new();
    hint.encode(crc32c::crc32c_append, &mut encoded);
    assert_eq!(encoded, golden);
    let mut decoder = established();
    decoder.push(golden.into());
    assert_eq!((decoder.next(), decoder.take_hint()), (Ok(Some(Frame::Skipped(number))), Some(hint)));
}

/// This is a hint, so it is not part of `GOLDEN`.
#[test]
fn dial_back_hint_matches_golden_bytes() {
    let golden = bytes("0d000000 c1 047f000001581b 03 4e92ff31");
    let hint = Hint::DialledBack { address: hello().address, result: DialBack::OtherNode };
    let mut encoded = Vec::new();
    hint.encode(crc32c::crc32c_append, &mut encoded);
    assert_eq!(encoded, golden);
    let mut decoder = established();
    decoder.push(golden.into());
    assert_eq!(decoder.next(), Ok(Some(Frame::Skipped(0xc1))));
    assert_eq!(decoder.take_hint(), Some(hint));
    decoder.push(seal(0xc1, b"damaged").into());
    assert_eq!((decoder.next(), decoder.take_hint()), (Ok(Some(Frame::Skipped(0xc1))), None));
}

#[test]
fn padding_hint_matches_golden_bytes() {
    assert_golden_hint(Hint::Padding { len: 3 }, 0xc2, seal(0xc2, &[0; 3]));
}

#[test]
fn state_schema_hint_matches_golden_bytes() {
    let golden = bytes("11000000 c3 057374617465 055b7536345d c93a7f70");
    let hint = Hint::Shape { of: "state".into(), shape: "[u64]".into() };
    assert_golden_hint(hint, 0xc3, golden);
}

#[test]
fn info_schema_hint_matches_golden_bytes() {
    let golden = bytes("15000000 c4 0700000000000000 04030201 03753634 2add6de4");
    let hint =
        Hint::Info { of: devts_proto::NodeId::new(7).unwrap(), info: 0x0102_0304, shape: "u64".into() };
    assert_golden_hint(hint, 0xc4, golden);
}

#[test]
fn seen_at_hint_matches_golden_bytes() {
    let address = "10.0.0.7:2233".parse().unwrap();
    let hint = Hint::SeenAt { node: devts_proto::NodeId::new(7).unwrap(), address };
    assert_golden_hint(hint, 0xc5, seal(0xc5, &bytes("0700000000000000 04 0a000007 b908")));
}

#[test]
fn ended_hint_matches_golden_bytes() {
    let origin = devts_proto::Life { node: devts_proto::NodeId::new(7).unwrap(), boot: 9 };
    let hint = Hint::Ended(vec![(origin, 60)]);
    assert_golden_hint(
        hint,
        0xc6,
        seal(0xc6, &bytes("01 0700000000000000 0900000000000000 3c00000000000000")),
    );
}

#[test]
fn keep_data_hint_matches_golden_bytes() {
    let hint = Hint::KeepData(vec![devts_proto::NodeId::new(7).unwrap()]);
    assert_golden_hint(hint, 0xc9, seal(0xc9, &bytes("01 0700000000000000")));
}

#[test]
fn ignorer_hints_match_golden_bytes() {
    assert_golden_hint(Hint::Ignores(true), 0xcb, seal(0xcb, &bytes("01")));
    assert_golden_hint(Hint::Skip { last: 5 }, 0xcc, seal(0xcc, &bytes("0500000000000000")));
}

#[test]
fn predecessor_hint_matches_golden_bytes() {
    let origin = devts_proto::Life { node: devts_proto::NodeId::new(7).unwrap(), boot: 9 };
    let body = bytes("0700000000000000 0900000000000000 0500000000000000");
    assert_golden_hint(Hint::Predecessor { origin, last: 5 }, 0xcd, seal(0xcd, &body));
}

#[test]
fn emitters_hint_matches_golden_bytes() {
    let origin = devts_proto::Life { node: devts_proto::NodeId::new(7).unwrap(), boot: 9 };
    let emitter = devts_proto::emitter::Emitter { origin, last: 5, time: 10, kind: 3, names: vec![1, 2] };
    let body = bytes(
        "01 0700000000000000 0900000000000000 0500000000000000 0a00000000000000 0300000000000000 \
         02 01000000 02000000",
    );
    assert_golden_hint(Hint::Emitters(vec![emitter]), 0xce, seal(0xce, &body));
}

#[test]
fn hints_of_the_cluster_record_match_golden_bytes() {
    use devts_proto::cluster_record::{ClusterId, IdState, KindEntry, KindState};
    let id = Hint::ClusterId(ClusterId { state: IdState::Agreed, number: 7 });
    assert_golden_hint(id, 0xcf, seal(0xcf, &bytes("02 0700000000000000")));
    let kinds = Hint::Kinds(vec![("kv".into(), KindEntry { generation: 1, state: KindState::Retired })]);
    assert_golden_hint(kinds, 0xd0, seal(0xd0, &bytes("01 02 6b76 01000000 03")));
}

#[test]
fn expired_hint_matches_golden_bytes() {
    let origin = devts_proto::Life { node: devts_proto::NodeId::new(7).unwrap(), boot: 9 };
    let hint = Hint::Expired { has_state: true, positions: vec![(origin, 5)] };
    assert_golden_hint(
        hint,
        0xca,
        seal(0xca, &bytes("01 01 0700000000000000 0900000000000000 0500000000000000")),
    );
}

#[test]
fn a_reserved_frame_is_skipped() {
    let hint = seal(0xc8, b"hint");
    assert_eq!(decode(established(), [hint]), (vec![Frame::Skipped(0xc8)], None));
    assert_eq!(encode(&Frame::Skipped(0xc8)), []);
}

#[test]
fn hello_from_newer_protocol_reports_its_version_range() {
    let later = bytes("22000000 01 646576747300 0200 0400 776861742076657273696f6e20322073617973 6055b72f");
    let error = DecodeError::Version { min: 2, max: 4 };
    assert_eq!(decode(Decoder::new(crc32c::crc32c_append), [later]), (vec![], Some(error)));
}

#[test]
fn the_newest_common_version_is_chosen() {
    assert_eq!(common_version(MIN_VERSION, MAX_VERSION), Some(MAX_VERSION));
    assert_eq!(common_version(0, MAX_VERSION + 5), Some(MAX_VERSION));
    assert_eq!(common_version(MAX_VERSION + 1, MAX_VERSION + 1), None);
    assert_eq!(common_version(0, MIN_VERSION - 1), None);
    assert_eq!(common_version(MAX_VERSION, 0), None);
}

#[test]
fn refusal_text_is_truncated_at_char_boundary() {
    for reason in devts_proto::wire::RefuseCode::ALL {
        let refuse = |text: String| Frame::Refuse { reason, min_version: 1, max_version: 2, text, at: None };
        let sent = encode(&refuse(format!("a{}", "\u{e9}".repeat(200))));
        let received = refuse(format!("a{}", "\u{e9}".repeat(127)));
        assert_eq!(decode(established(), [sent]), (vec![received], None));
    }
}

#[test]
fn decode_errors_name_the_likely_cause() {
    let text = |error: DecodeError| error.to_string();
    assert!(text(DecodeError::NotDevts).contains("HTTP"));
    assert!(text(DecodeError::Version { min: 2, max: 4 }).contains("versions 2 to 4, this node 1 to 1"));
    assert!(text(DecodeError::FrameTooLarge { len: 70_000, max: 65_536 }).contains("70000"));
    assert!(text(DecodeError::UnknownFrame(0x12)).contains("0x12"));
}

#[test]
fn hello_frames_that_differ_in_one_field_differ_in_bytes() {
    let plain = encode(&Frame::Hello(hello().into()));
    let mut changed = vec![hello(); 6];
    changed[0].joining = false;
    changed[1].ready = false;
    changed[2].expects = None;
    changed[3].last_link = None;
    changed[4].life.boot += 1;
    changed[5].last_link = Some((life(), 0));
    for hello in changed {
        let bytes = encode(&Frame::Hello(hello.clone().into()));
        assert_ne!(bytes, plain);
        assert_eq!(decode(established(), [bytes]), (vec![Frame::Hello(hello.into())], None));
    }
}

#[test]
fn refusals_of_0_1_5_name_the_required_credential() {
    let key = "a cluster that needs a key (`.security(Keyring::from_file(..)?)`)";
    let certificates = "a cluster that needs certificates (`.security(Certificates::from_files(..)?)`)";
    assert_eq!(RequiredCredential::named_in(key), Some(RequiredCredential::Key));
    assert_eq!(RequiredCredential::named_in(certificates), Some(RequiredCredential::Certificates));
    assert_eq!(RequiredCredential::named_in("a cluster without a name"), None);
}
