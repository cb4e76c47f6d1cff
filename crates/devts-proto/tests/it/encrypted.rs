//! Tests that encrypted nodes skip the checksums of events and calls, and still interoperate with nodes that
//! compute them.

use crate::world::{World, id};
use devts_proto::checksum::crc32c;
use std::cell::Cell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const EVENTS: u64 = 20;
const LEN: usize = 10_000;

thread_local! {
    static CHECKSUMMED: Cell<usize> = const { Cell::new(0) };
}

fn counting_checksum(crc: u32, bytes: &[u8]) -> u32 {
    CHECKSUMMED.set(CHECKSUMMED.get() + bytes.len());
    crc32c(crc, bytes)
}

/// Returns the number of bytes that were checksummed while two nodes exchanged events and requests.
fn checksummed_bytes(encrypted: [bool; 2]) -> usize {
    let mut world = World::new(1);
    world.config.checksum = counting_checksum;
    for (host, encrypted) in encrypted.into_iter().enumerate() {
        world.config.encrypted = encrypted;
        world.start(host as u64 + 1, if host == 0 { &[] } else { &[0] });
    }
    world.run(SECOND);
    CHECKSUMMED.set(0);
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
    CHECKSUMMED.get()
}

#[test]
fn payload_checksums_are_skipped_on_encrypted_links() {
    let sent = 2 * EVENTS as usize * LEN;
    assert!(checksummed_bytes([true, true]) < sent / 10, "only control frames are checksummed");
    for either in [[true, false], [false, true], [false, false]] {
        assert!(checksummed_bytes(either) >= 2 * sent, "each event is checksummed at both ends");
    }
}
