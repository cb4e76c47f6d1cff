//! Tests that a process without seeds, an address or a key admits only the nodes of its own program.

use crate::cluster::{Member, failure, text};
use devts::Process;
use devts::stats::{PeerStats, Way};
use devts_nodes::Kv;

#[test]
fn instance_without_settings_gives_no_backup_to_another_process() {
    let directory = Process::temporary().unwrap();
    let file = directory.data_dir().unwrap().join("backup");
    let from_variables = Process::from_vars([("HOME", "/")]).unwrap();
    for (process, setting) in [(from_variables, "DEVTS_BIND"), (Process::new(()), "`bind`")] {
        let first = Member::bound(process.join(Kv::default()));
        first.add(process.join(Kv::default()).name("carts"));
        first.wait_for(2);
        let (_, error) = failure(&["backup", &first.port(), file.to_str().unwrap()]);
        assert!(error.contains(setting) && !file.exists(), "{error}");
    }
}

#[test]
fn port_stays_private_after_the_first_node_has_stopped() {
    let process = Process::new(());
    let first = Member::bound(process.join(Kv::default()));
    let _later = first.add(process.join(Kv::default()).name("carts"));
    let port = first.port();
    first.block_on(first.node.stop()).unwrap();
    let (_, error) = failure(&["members", &port]);
    assert!(error.contains("`bind`"), "{error}");
}

#[test]
fn nodes_of_the_same_program_join_through_each_other() {
    let first = Member::bound(Process::new(()).join(Kv::default()));
    let second = first.add(Process::new(first.address()).join(Kv::default()).must_join());
    let third = first.add(Process::new(second.address()).join(Kv::default()).must_join());
    first.wait_for(3);
    let is_direct = |peer: &&PeerStats| peer.way == Way::Stream;
    let links = || first.block_on(third.stats()).unwrap().peers.iter().filter(is_direct).count();
    devts_harness::wait_until("the third node has a link to the first", || links() == 2).unwrap();
}

#[test]
fn address_opens_the_port() {
    let process = Process::from_vars([("DEVTS_BIND", "0")]).unwrap();
    let first = Member::bound(process.join(Kv::default()));
    text(&["kv", "put", &first.port(), "ada", "tea"]);
}
