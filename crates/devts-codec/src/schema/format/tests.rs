//! Compares current type tables, and those of builds before 0.1.0, with current schemas.

use super::type_table::{CURRENT, CUT, DETAIL, TableReader, table_entries};
use crate::encode::Cbor;
use crate::schema::fixtures::{FixedLength, Newtype, schema};
use crate::schema::{Fingerprint, fnv1a, of_event};
use devts_proto::claim::TypeEntry;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
struct Sold<T> {
    id: FixedLength<16>,
    by: BTreeMap<FixedLength<27>, T>,
}

const TEXT: (u8, &str) = (CURRENT, "{id:str,by:[str=u8]}");
const CUT_TEXT: (u8, &str) = (CUT, "{id:str,by:[str]}");
const DETAIL_TEXT: (u8, &str) = (DETAIL, "{id:str,by:[!FixedLength<27>:str]}");
const FIRST_TEXT: (u8, &str) = (0, "{id:!FixedLength<16>:str,by:_}");

fn of<T: Serialize + DeserializeOwned + Send + 'static>() -> Fingerprint {
    schema::<T>().fingerprint
}

fn table(texts: &[(u8, &str)]) -> Vec<TypeEntry> {
    let entry = |&(codec, text): &(u8, &str)| {
        let version = if codec < CURRENT { 1 } else { u16::MAX };
        TypeEntry { name: "holds".into(), version, shape: fnv1a(format!("{text} -> ()").as_bytes()), codec }
    };
    texts.iter().map(entry).collect()
}

fn read(texts: &[(u8, &str)]) -> Fingerprint {
    let mut reader = TableReader::default();
    table(texts).iter().find_map(|entry| reader.read_entry(entry)).unwrap()
}

#[test]
fn type_table_format_matches_0_1_2() {
    assert_eq!(table_entries("holds", 1, &of::<Sold<u8>>()), table(&[TEXT, DETAIL_TEXT, FIRST_TEXT]));
    assert_eq!(table_entries("holds", 1, &of::<u8>()), table(&[(0, "u8")]));
}

#[test]
fn schemas_are_compared_by_the_newest_common_hash() {
    let current = read(&[TEXT, DETAIL_TEXT, FIRST_TEXT]);
    assert!(of::<Sold<u8>>().can_decode(&current));
    assert!(!of::<Sold<i8>>().can_decode(&current), "equal legacy hashes must not override the current hash");
    for earlier in
        [&[CUT_TEXT, DETAIL_TEXT, FIRST_TEXT][..], &[DETAIL_TEXT, FIRST_TEXT], &[FIRST_TEXT]].map(read)
    {
        assert!(
            of::<Sold<u8>>().can_decode(&earlier)
                && current.can_decode(&earlier)
                && earlier.can_decode(&current)
        );
    }
    let renamed = (0, "{id:!Id:str,by:_}");
    assert!(of::<Sold<u8>>().can_decode(&read(&[CUT_TEXT, renamed])));
    assert!(!of::<Sold<u8>>().can_decode(&read(&[(CUT, "{id:str,by:u8}"), FIRST_TEXT])));
    let other = read(&[(DETAIL, "{id:str,by:u8}"), FIRST_TEXT]);
    assert!(!of::<Sold<u8>>().can_decode(&other) && !read(&[DETAIL_TEXT, FIRST_TEXT]).can_decode(&other));
}

#[test]
fn legacy_hash_of_a_map_does_not_match_a_list() {
    let map = of::<BTreeMap<FixedLength<27>, u8>>();
    assert!(map.can_decode(&read(&[(CUT, "[str]"), (0, "[!FixedLength<27>:str]")])));
    assert!(!map.can_decode(&read(&[(0, "[str]")])));
    assert!(!map.can_decode(&read(&[(CURRENT, "[str]"), (0, "[!FixedLength<16>:str]")])));
}

/// A node that emits a type without handling it compares two type tables. That must give the same result as
/// comparing a table with a handler's schema.
#[test]
fn id_and_string_types_are_compatible_in_type_tables() {
    let id = read(&[(CURRENT, "str"), (DETAIL, "str"), (0, "!FixedLength<16>:str")]);
    let text = read(&[(0, "str")]);
    assert!(of::<FixedLength<16>>().can_decode(&text) && of::<String>().can_decode(&id));
    assert!(id.can_decode(&text) && text.can_decode(&id));
}

#[test]
fn legacy_cbor_hash_stops_at_the_first_id_field() {
    let ours = of_event::<Newtype<Sold<u8>>, (), Cbor>().fingerprint;
    let is_same = |text| ours.is_same(&read(&[(CURRENT, text), (1, "named {id:!FixedLength<16>:str}")]));
    assert!(is_same("named {id:str}") && !is_same("named {id:u8}"));
}
