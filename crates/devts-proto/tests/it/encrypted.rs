//! Nodes whose links are all encrypted compute no checksums for events and calls, and understand nodes that do.

use crate::world::{World, id};
use devts_proto::checksum::crc32c;
use std::cell::Cell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const EVENTS: u64 = 20;
const LEN: usize = 10_000;

thread_local! {
    static SUMMED: Cell<usize> = const { Cell::new(0) };
}

fn counted(crc: u32, bytes: &[u8]) -> u32 {
    SUMMED.set(SUMMED.get() + bytes.len());
    crc32c(crc, bytes)
}

/// The bytes whose checksum was computed while each of two nodes sent events and a call to the other.
fn summed(encrypted: [bool; 2]) -> usize {
    let mut world = World::new(1);
    world.config.checksum = counted;
    for (host, encrypted) in encrypted.into_iter().enumerate() {
        world.config.encrypted = encrypted;
        world.start(host as u64 + 1, if host == 0 { &[] } else { &[0] });
    }
    world.run(SECOND);
    SUMMED.set(0);
    for host in 0..2 {
        for _ in 0..EVENTS {
            world.emit_sized(host, LEN);
        }
        world.request(host, id(2 - host as u64), 7, SECOND);
    }
    world.run(SECOND);
    for host in 0..2 {
        assert_eq!(world.events(host, 1 - host), (1..=EVENTS).collect::<Vec<_>>());
        assert_eq!(world.hosts[host].seen.replies.len(), 1);
    }
    SUMMED.get()
}

#[test]
fn only_plaintext_has_checksums() {
    let sent = 2 * EVENTS as usize * LEN;
    assert!(summed([true, true]) < sent / 10, "what is left is for heartbeats and credit");
    for either in [[true, false], [false, true], [false, false]] {
        assert!(summed(either) >= 2 * sent, "each event is summed at both ends");
    }
}
