//! The body of the fuzz target `files` in `crates/dev/fuzz`, and regression inputs on which it once failed.
#![allow(unreachable_pub, reason = "the fuzz target is in another crate")]

use devts::security::Keyring;
use devts::testing::assert_events_locked;
use devts::{Event, Node};
use serde::{Deserialize, Serialize};
use std::panic;
use std::path::Path;

#[derive(Serialize, Deserialize, Event)]
#[event("note")]
struct Note(u32);

struct Notes;

#[devts::node("notes")]
impl Node for Notes {
    #[on]
    fn note(&mut self, _: Note) {}
}

/// Parses `data` both as a key file and as an event lock file.
pub fn play(data: &[u8]) {
    let path = std::env::temp_dir().join(format!("devts-fuzzed-{}", std::process::id()));
    std::fs::write(&path, data).expect("the directory for temporary files can be written");
    match Keyring::from_file(&path) {
        Ok(keys) => assert!(!format!("{keys:?}").contains("devtskey1_")),
        Err(error) => assert!(error.to_string().contains("devts-fuzzed")),
    }
    if locked(&path) {
        let complete = std::fs::read(&path).expect("the file exists");
        assert!(locked(&path), "the updated lock file must be accepted");
        assert_eq!(std::fs::read(&path).expect("the file exists"), complete);
    }
    std::fs::remove_file(&path).expect("the file exists");
}

/// Returns whether the events match the lock file. Suppresses the panic output of a mismatch.
fn locked(path: &Path) -> bool {
    let before = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let result = panic::catch_unwind(|| assert_events_locked::<Notes>(path));
    panic::set_hook(before);
    let Err(panic) = result else { return true };
    let text = panic.downcast::<String>().expect("the panic payload is a string");
    assert!(text.contains("devts-fuzzed"), "{text}");
    false
}

#[test]
fn malformed_key_and_lock_files_are_parsed_or_rejected() {
    play(b"");
    play(b"# name version shape\nnote 1 0123456789abcdef\n");
    play(b"\xFF\xFEa\0 \x001\0 \x002\0");
    play(b"\xFF\xFEa");
}
