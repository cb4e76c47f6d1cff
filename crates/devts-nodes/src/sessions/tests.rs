//! Samples of the stored form of sessions.
//!
//! These tests are not in the files that they test, because `tests/it/sessions_public_api.rs` compiles those
//! files again.

use super::data::{Data, MAX_DEPTH, StoredSession};
use super::keys::Keys;
use super::signing::with_signature;
use super::users::ending_prefix_of_session;
use crate::session_policy::eviction::Head;
use serde_json::Value;
use tower_sessions_core::session::Id;

#[test]
fn the_encoding_of_sessions_stays_readable() {
    let sample = br#"{"data":{"cart":[1,2],"user":"Ada"},"writer":7}"#;
    let data = Data::from([("user".into(), "Ada".into()), ("cart".into(), [1, 2].into())]);
    let stored = StoredSession { group: None, is_new: false, data, writer: Some(7), endings: Vec::new() };
    assert_eq!(StoredSession::decode(sample).unwrap(), stored);
    assert_eq!(stored.encode().unwrap(), &sample[..]);
    assert!(StoredSession::decode(br#"{"data":{},"from_a_later_release":1}"#).is_ok());
    assert_eq!(Head::decode(sample), None);
}

#[test]
fn the_encoding_of_sessions_with_a_head_stays_readable() {
    let sample = br#"{"group":17,"new":true,"data":{"user":"Ada"},"endings":[9]}"#;
    let data = Data::from([("user".into(), "Ada".into())]);
    let stored = StoredSession { group: Some(17), is_new: true, data, writer: None, endings: vec![9] };
    assert_eq!(StoredSession::decode(sample).unwrap(), stored);
    assert_eq!(stored.encode().unwrap(), &sample[..]);
    assert_eq!(Head::decode(sample), Some(Head { group: 17, is_new: true }));
}

#[test]
fn exactly_the_sessions_that_can_be_decoded_are_stored() {
    for depth in [MAX_DEPTH, MAX_DEPTH + 1] {
        let nested = (0..depth).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
        let data = Data::from([("nested".into(), nested)]);
        let stored = StoredSession { group: None, is_new: false, data, writer: None, endings: Vec::new() };
        let is_readable = StoredSession::decode(&serde_json::to_vec(&stored).unwrap()).is_ok();
        assert_eq!((stored.encode().is_ok(), is_readable), (depth == MAX_DEPTH, depth == MAX_DEPTH));
    }
}

#[test]
fn the_keys_of_sessions_stay_the_same() {
    let keys = Keys::of(&Id(0));
    assert_eq!(keys.hashed, "session/~374708fff7719dd5979ec875d56cd228");
    assert_eq!(keys.plain, "session/AAAAAAAAAAAAAAAAAAAAAA");
}

#[test]
fn signatures_stay_the_same() {
    assert_eq!(with_signature(Id(0), b"secret").0 as u128 >> 88, 0x89_7ab1_b81e);
}

#[test]
fn the_keys_of_endings_stay_the_same() {
    let data = Data::from([("a/b".into(), serde_json::json!({ "id": 7 }))]);
    let prefix = ending_prefix_of_session("/a~1b/id", &data).unwrap();
    assert_eq!(prefix, "sessions/ended/0fee85eec33108cb9139a93be07053e6/");
}
