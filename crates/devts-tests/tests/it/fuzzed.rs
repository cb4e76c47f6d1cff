//! The body of the fuzz target `files` in `fuzz/`, and the files on which it has failed.
#![allow(unreachable_pub, reason = "the fuzz target is in another crate")]

use devts::testing::assert_events_locked;
use devts::{Event, Keyring, Node};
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

/// Reads a file as keys and as a lock of events.
pub fn play(data: &[u8]) {
    let path = std::env::temp_dir().join(format!("devts-fuzzed-{}", std::process::id()));
    std::fs::write(&path, data).expect("the directory for temporary files can be written");
    match Keyring::from_file(&path) {
        Ok(keys) => assert!(!format!("{keys:?}").contains("devtskey1_")),
        Err(error) => assert!(error.to_string().contains("devts-fuzzed")),
    }
    if locked(&path) {
        let complete = std::fs::read(&path).expect("it was just written");
        assert!(locked(&path), "the lock that was written is not read");
        assert_eq!(std::fs::read(&path).expect("it was just written"), complete);
    }
    std::fs::remove_file(&path).expect("it was just written");
}

/// Whether the events fit the lock. The panic that says why they do not is for the user of a test.
fn locked(path: &Path) -> bool {
    let before = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let result = panic::catch_unwind(|| assert_events_locked::<Notes>(path));
    panic::set_hook(before);
    let Err(panic) = result else { return true };
    let text = panic.downcast::<String>().expect("a text");
    assert!(text.contains("devts-fuzzed"), "{text}");
    false
}

#[test]
fn random_files_are_read_or_refused() {
    play(b"");
    play(b"# name version shape\nnote 1 0123456789abcdef\n");
    play(b"\xFF\xFEa\0 \x001\0 \x002\0");
    play(b"\xFF\xFEa");
}
