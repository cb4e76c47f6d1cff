//! Compares type tables of the current and of older releases with current schemas.

use super::{CUT, DETAIL, TODAY, TableReader, entries};
use crate::shape::{Fingerprint, Holds, Picky, fnv1a, shape};
use devts_proto::claim::TypeEntry;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;

#[derive(Serialize, Deserialize)]
struct Sold<T> {
    id: Picky<16>,
    by: BTreeMap<Picky<27>, T>,
}

const TEXT: (u8, &str) = (TODAY, "{id:str,by:[str=u8]}");
const CUT_TEXT: (u8, &str) = (CUT, "{id:str,by:[str]}");
const DETAIL_TEXT: (u8, &str) = (DETAIL, "{id:str,by:[!Picky<27>:str]}");
const FIRST_TEXT: (u8, &str) = (0, "{id:!Picky<16>:str,by:_}");

fn of<T: Serialize + DeserializeOwned + Send + 'static>() -> Fingerprint {
    shape::<Holds<T>>().fingerprint
}

fn table(texts: &[(u8, &str)]) -> Vec<TypeEntry> {
    let entry = |&(codec, text): &(u8, &str)| {
        let version = if codec < TODAY { 1 } else { u16::MAX };
        TypeEntry { name: "holds".into(), version, shape: fnv1a(format!("{text} -> ()").as_bytes()), codec }
    };
    texts.iter().map(entry).collect()
}

fn read(texts: &[(u8, &str)]) -> Fingerprint {
    let mut reader = TableReader::default();
    table(texts).iter().find_map(|entry| reader.next(entry)).unwrap()
}

#[test]
fn tables_are_written_as_the_last_release_does() {
    assert_eq!(entries("holds", 1, &of::<Sold<u8>>()), table(&[TEXT, DETAIL_TEXT, FIRST_TEXT]));
    assert_eq!(entries("holds", 1, &of::<u8>()), table(&[(0, "u8")]));
}

#[test]
fn the_newest_hash_that_both_have_decides() {
    let today = read(&[TEXT, DETAIL_TEXT, FIRST_TEXT]);
    assert!(of::<Sold<u8>>().reads(&today));
    assert!(!of::<Sold<i8>>().reads(&today), "their former hashes are equal");
    for earlier in
        [&[CUT_TEXT, DETAIL_TEXT, FIRST_TEXT][..], &[DETAIL_TEXT, FIRST_TEXT], &[FIRST_TEXT]].map(read)
    {
        assert!(of::<Sold<u8>>().reads(&earlier) && today.reads(&earlier) && earlier.reads(&today));
    }
    let renamed = (0, "{id:!Id:str,by:_}");
    assert!(of::<Sold<u8>>().reads(&read(&[CUT_TEXT, renamed])));
    assert!(!of::<Sold<u8>>().reads(&read(&[(CUT, "{id:str,by:u8}"), FIRST_TEXT])));
    let other = read(&[(DETAIL, "{id:str,by:u8}"), FIRST_TEXT]);
    assert!(!of::<Sold<u8>>().reads(&other) && !read(&[DETAIL_TEXT, FIRST_TEXT]).reads(&other));
}

#[test]
fn a_list_is_no_map_with_its_hash_as_a_former_one() {
    let map = of::<BTreeMap<Picky<27>, u8>>();
    assert!(map.reads(&read(&[(CUT, "[str]"), (0, "[!Picky<27>:str]")])));
    assert!(!map.reads(&read(&[(0, "[str]")])));
    assert!(!map.reads(&read(&[(TODAY, "[str]"), (0, "[!Picky<16>:str]")])));
}

/// Comparing two tables, as an emit-only node does, must give the same result as comparing with a handler's
/// schema.
#[test]
fn an_id_and_a_text_are_the_same_in_tables_too() {
    let (id, text) = (read(&[(TODAY, "str"), (DETAIL, "str"), (0, "!Picky<16>:str")]), read(&[(0, "str")]));
    assert!(of::<Picky<16>>().reads(&text) && of::<String>().reads(&id));
    assert!(id.reads(&text) && text.reads(&id));
}

#[test]
#[cfg(feature = "cbor")]
fn with_field_names_an_earlier_hash_ends_at_the_id() {
    let ours = shape::<Holds<Sold<u8>, true>>().fingerprint;
    let is_same = |text| ours.is_same(&read(&[(TODAY, text), (1, "named {id:!Picky<16>:str}")]));
    assert!(is_same("named {id:str}") && !is_same("named {id:u8}"));
}
