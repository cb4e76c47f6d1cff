//! Tests a cluster of three hosts that join by name with a shared key: rejection of wrong or missing keys,
//! encryption on the wire, key rotation under load, and the diagnosis of a blocked port. The tests need root
//! and are skipped without it.

use crate::machines::Machines;
use crate::member::{Member, form, wait_counted, wait_nothing_lost};
use crate::partition::skipped;
use crate::process::{Process, Runtime};
use devts::security::Keyring;
use devts_examples::say;
use devts_harness::Directory;
use socket2::{Domain, Protocol, Socket, Type};
use std::fs::File;
use std::io::{Read, Write};
use std::process::Command;

const SEEDS: &str = "a:2233,b:2233,c:2233";
/// The environment variable that makes this binary capture packets to the named file.
const CAPTURE: &str = "DEVTS_TEST_CAPTURE";

/// Creates the hosts `a` to `d`. Returns `None` without root.
fn machines(test: &str) -> Option<Machines> {
    match Machines::new(test, &["a", "b", "c", "d"]) {
        Ok(machines) => Some(machines),
        Err(error) => {
            skipped("a secured cluster on several machines", &error);
            None
        }
    }
}

/// Starts member `id` on its host, listening on the host's name.
fn start(machines: &Machines, id: usize, seeds: &str, environment: &[(&str, &str)]) -> Member {
    let name = ["a", "b", "c", "d"][id - 1];
    Member::start_with(id as u64, &machines.on(id - 1), &format!("{name}:2233"), seeds, environment)
}

/// Starts a cluster on the first three hosts, with all members emitting.
fn three(machines: &Machines, key: &str) -> Vec<Member> {
    let environment = [("DEVTS_KEYS", key), ("DEVTS_CLUSTER", "orders")];
    let mut members: Vec<Member> = (1..=3).map(|id| start(machines, id, SEEDS, &environment)).collect();
    form(&mut members);
    members
}

#[test]
#[ignore = "needs network namespaces"]
fn nodes_without_the_key_are_refused_and_packets_are_encrypted() {
    let Some(machines) = machines("strangers") else { return };
    let directory = Directory::new("packets");
    let packets = directory.path().join("packets");
    let capture = {
        let [ip, prefix @ ..] = machines.on_switch();
        let mut command = Command::new(ip);
        command.args(prefix).arg(std::env::current_exe().unwrap());
        command.args(["--exact", "secured::capture_packets", "--nocapture"]).env(CAPTURE, &packets);
        Process::run(Runtime::Smol, command, "capture")
    };
    capture.wait_out("capturing");
    let mut members = three(&machines, &Keyring::generate().unwrap());
    members[0].process.type_line("bulk 1");

    let key = Keyring::generate().unwrap();
    let mut other_key = start(&machines, 4, "a:2233", &[("DEVTS_KEYS", &key), ("DEVTS_CLUSTER", "orders")]);
    other_key.process.wait_log("does not belong to this node's cluster: it has another cluster key");
    members[0].process.wait_log("refused a connection from 10.78.0.4:");
    assert!(!other_key.process.wait_exit().success());
    members[0].process.wait_log("it refuses this node's cluster key");

    let mut without = start(&machines, 4, "b:2233", &[("DEVTS_CLUSTER", "orders")]);
    without.process.wait_log("a cluster that needs a key");
    assert!(!without.process.wait_exit().success());
    members[1].process.wait_log("it dialled without a cluster key, and this node has one");

    members.iter().for_each(|member| wait_counted(member, 3, 20));
    wait_nothing_lost(&members.iter().collect::<Vec<_>>());
    drop(capture);
    let packets = std::fs::read(packets).unwrap();
    let packets = String::from_utf8_lossy(&packets);
    assert!(
        packets.contains("a cluster that needs a key"),
        "the refusal of a node without a key is plaintext"
    );
    for secret in ["counter.", "orders", &"\u{7}".repeat(32)] {
        assert!(!packets.contains(secret), "{secret:?} is in the packets");
    }
}

/// The entry point of the packet capture process. Does nothing in a normal test run.
#[test]
fn capture_packets() {
    let Some(file) = std::env::var_os(CAPTURE) else { return };
    let all = Protocol::from(i32::from(3_u16.to_be())); // ETH_P_ALL
    let mut socket = Socket::new(Domain::PACKET, Type::RAW, Some(all)).unwrap();
    let mut file = File::create(file).unwrap();
    say("\ncapturing");
    let mut packet = vec![0; 128 << 10];
    loop {
        let length = socket.read(&mut packet).unwrap();
        file.write_all(&packet[..length]).unwrap();
    }
}

#[test]
fn keys_are_rotated_twice_under_load() {
    let Some(machines) = machines("keys") else { return };
    let [first, second, third] = [(); 3].map(|()| Keyring::generate().unwrap());
    let mut members = three(&machines, &first);
    let mut changes = 0;
    for (old, new) in [(&first, &second), (&second, &third)] {
        for keys in [format!("{old},{new}"), format!("{new},{old}"), new.clone()] {
            changes += 1;
            for member in &mut members {
                member.process.type_line("bulk 1");
                member.process.type_line(&format!("keys {keys}"));
            }
            members.iter().for_each(|member| member.process.wait_logs("new cluster keys", changes));
        }
    }
    let counted = members[0].heard()[&1];
    members.iter().for_each(|member| wait_counted(member, 3, counted + 10));
    wait_nothing_lost(&members.iter().collect::<Vec<_>>());
    assert!(
        members.iter().all(|member| member.failures().is_empty()),
        "a member failed while keys were replaced"
    );

    let environment = [("DEVTS_KEYS", first.as_str()), ("DEVTS_CLUSTER", "orders")];
    let mut late = start(&machines, 4, "a:2233", &environment);
    late.process.wait_log("it has another cluster key");
    assert!(!late.process.wait_exit().success(), "the first key is no longer accepted");
}

/// The firewall of `c` allows outgoing connections and drops incoming ones.
#[test]
#[ignore = "needs network namespaces"]
fn a_port_that_a_firewall_blocks_is_reported() {
    let Some(machines) = machines("firewall") else { return };
    let rules = "table inet firewall { chain input { type filter hook input priority 0; \
                 tcp dport 2233 tcp flags & (syn | ack) == syn drop; }; }";
    if let Err(error) = machines.run(2, &["nft", rules]) {
        return skipped("a firewall (install nftables)", &error);
    }
    let members = three(&machines, &Keyring::generate().unwrap());
    members[2].process.wait_log("other members cannot reach this node at 10.78.0.3:2233");
    members.iter().for_each(|member| wait_counted(member, 3, 20));
    wait_nothing_lost(&members.iter().collect::<Vec<_>>());
}
