//! Lets a test start a node empty, whatever has become of the other nodes of its cluster.

use devts::sim::Machine;
use devts_fixtures::disks::directory;

/// A cluster record with a created id, and without kinds. The checksum follows.
const RECORD: &[u8] = b"devts cluster\n\x01\x03\x01\0\0\0\0\0\0\0\0";

/// Gives a directory that has no cluster id the one that all such directories share. With `bootstrap(true)`,
/// its node then starts empty as after `devts init --kind`, and does not create a second cluster.
pub fn share_cluster_id(host: &Machine, name: &str) {
    let disk = directory(host, name);
    if disk.read("devts.cluster").is_err() {
        let file = disk.open("devts.cluster").unwrap();
        file.write_at(0, &[RECORD, &crc32c::crc32c(RECORD).to_le_bytes()].concat()).unwrap();
        file.sync().unwrap();
        disk.sync().unwrap();
    }
}
