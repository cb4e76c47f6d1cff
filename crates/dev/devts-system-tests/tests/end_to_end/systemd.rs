//! Tests the service's systemd unit and its readiness notification.

use crate::deploy::SYSTEMD;
use crate::partition::skipped;
use crate::process::{Process, Runtime, free_address, free_port};
use crate::service::alone;
use devts::security::Keyring;
use devts_harness::{Directory, TIMEOUT, run};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;

/// Waits for the next message that a service sends to its `NOTIFY_SOCKET`.
pub(crate) fn next_notification(socket: &UnixDatagram) -> String {
    let mut message = [0; 64];
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let length = socket.recv(&mut message).unwrap();
    String::from_utf8_lossy(&message[..length]).into_owned()
}

/// The service reads the key file directly, so that it picks up rotated keys.
#[test]
fn the_unit_names_the_key_file() {
    let value = |name: &str| SYSTEMD.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    let file = value("Environment=DEVTS_KEY_FILE=");
    let group = value("SupplementaryGroups=");
    assert!(
        SYSTEMD.contains(&format!("chgrp {group} {file} && chmod 640 {file}")),
        "the header comment must grant access"
    );

    let directory = Directory::new("unit");
    std::fs::write(directory.path().join("cluster.keys"), Keyring::generate().unwrap()).unwrap();
    let address = free_address();
    let mut command = alone(&address, free_port());
    command.env("DEVTS_DATA", directory.path());
    command.env("DEVTS_KEY_FILE", file.replace("/etc/store", &directory.path().display().to_string()));
    Process::run(Runtime::Tokio, command, "unit").wait_log(&format!("cluster port {address}"));
}

/// A unit that is ordered after its own target creates a dependency cycle, which systemd breaks by dropping a
/// unit.
#[test]
#[ignore = "needs systemd"]
fn unit_and_its_dependents_have_no_ordering_cycle() {
    let machine = Directory::new("machine");
    let units = machine.path().join("etc/systemd/system");
    let wanted = units.join("multi-user.target.wants");
    let programs = machine.path().join("usr/local/bin");
    std::fs::create_dir_all(&wanted).unwrap();
    std::fs::create_dir_all(&programs).unwrap();
    for target in ["multi-user", "basic", "sysinit", "network-online", "network", "shutdown"] {
        std::fs::write(units.join(format!("{target}.target")), "[Unit]\nDescription=target\n").unwrap();
    }
    let web = "[Unit]\nAfter=store.service\n[Service]\nExecStart=/usr/local/bin/web\n";
    for (name, unit) in [("store", SYSTEMD), ("web", web)] {
        let service = format!("{name}.service");
        std::fs::write(units.join(&service), unit).unwrap();
        symlink(format!("../{service}"), wanted.join(service)).unwrap();
        std::fs::write(programs.join(name), "#!/bin/sh\n").unwrap();
        std::fs::set_permissions(programs.join(name), PermissionsExt::from_mode(0o755)).unwrap();
    }
    let mut verify = Command::new("systemd-analyze");
    verify
        .args(["verify", "--man=no", "multi-user.target"])
        .arg(format!("--root={}", machine.path().display()));
    match run(&mut verify) {
        Err(error) => skipped("the unit of systemd", &error.to_string()),
        Ok(output) => assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{:?}", output.status),
    }
}

/// `NOTIFY_SOCKET` can be a path or an abstract name. In a container, the variable may be set although the
/// socket does not exist.
#[test]
fn service_notifies_systemd_and_tolerates_a_missing_socket() {
    let directory = Directory::new("notify");
    let path = directory.path().join("socket");
    let name = format!("devts-notify-{}", std::process::id());
    let sockets = [
        UnixDatagram::bind(&path).unwrap(),
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap(),
    ];
    for (socket, address) in sockets.iter().zip([path.display().to_string(), format!("@{name}")]) {
        let mut command = alone(&free_address(), free_port());
        command.env("NOTIFY_SOCKET", &address);
        let mut service = Process::run(Runtime::Tokio, command, &address);
        assert_eq!(next_notification(socket), "READY=1", "{address}");
        assert!(service.terminate().success());
        // A process repeats `READY=1` when its startup time is over.
        let next = std::iter::repeat_with(|| next_notification(socket)).find(|state| state != "READY=1");
        assert_eq!(next.unwrap(), "STOPPING=1", "{address}");
    }
    let mut command = alone(&free_address(), free_port());
    command.env("NOTIFY_SOCKET", directory.path().join("nobody"));
    let mut service = Process::run(Runtime::Tokio, command, "without systemd");
    service.wait_log("cannot send READY=1 to systemd");
    assert!(service.terminate().success(), "the service should run until it is stopped");
}
