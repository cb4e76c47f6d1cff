//! Emulates hosts as network namespaces connected by a bridge. Each host has an address and names that all
//! hosts can resolve. Requires root.

use crate::partition::ip;
use std::process::Command;

pub(crate) struct Machines {
    switch: String,
    names: Vec<String>,
}

impl Machines {
    /// Creates one host per entry of `names` (space-separated host names), with the addresses 10.78.0.1,
    /// 10.78.0.2 and so on. `test` keeps the namespaces of parallel tests distinct.
    pub(crate) fn new(test: &str, names: &[&str]) -> Result<Machines, String> {
        Machines::within(test, "10.78.0.", names)
    }

    /// Like `new`, but with `network` as the address prefix.
    pub(crate) fn within(test: &str, network: &str, names: &[&str]) -> Result<Machines, String> {
        let space = |what: &str| format!("devts-{test}-{what}-{}", std::process::id());
        let numbers = 1..=names.len();
        let machines = Machines {
            switch: space("switch"),
            names: numbers.clone().map(|number| space(&number.to_string())).collect(),
        };
        let hosts: String =
            numbers.zip(names).map(|(number, names)| format!("{network}{number} {names}\n")).collect();
        let switch = &machines.switch;
        ip(&format!("netns add {switch}"))?;
        ip(&format!("-n {switch} link add switch up type bridge"))?;
        for (index, name) in machines.names.iter().enumerate() {
            ip(&format!("netns add {name}"))?;
            ip(&format!("link add lan netns {name} type veth peer name port{index} netns {switch}"))?;
            ip(&format!("-n {switch} link set port{index} up master switch"))?;
            let options = if network.contains(':') { "/64 nodad" } else { "/24" };
            ip(&format!("-n {name} addr add {network}{}{options} dev lan", index + 1))?;
            ip(&format!("-n {name} link set lo up"))?;
            ip(&format!("-n {name} link set lan up"))?;
            // `ip netns exec` mounts this file at /etc/hosts.
            let directory = format!("/etc/netns/{name}");
            std::fs::create_dir_all(&directory).map_err(|error| error.to_string())?;
            std::fs::write(directory + "/hosts", &hosts).map_err(|error| error.to_string())?;
        }
        Ok(machines)
    }

    /// Returns the command prefix for running a program on the given host.
    pub(crate) fn on(&self, index: usize) -> [&str; 4] {
        ["ip", "netns", "exec", &self.names[index]]
    }

    /// Returns the command prefix for running a program on the switch, which sees all packets.
    pub(crate) fn on_switch(&self) -> [&str; 4] {
        ["ip", "netns", "exec", &self.switch]
    }

    /// Runs a command on the given host to completion, and returns its output.
    pub(crate) fn run(&self, index: usize, command: &[&str]) -> Result<String, String> {
        run(self.on(index), command)
    }

    /// Drops all packets that the given host sends. It can still receive.
    pub(crate) fn mute(&self, index: usize) -> Result<(), String> {
        let chain =
            format!("chain port {{ type filter hook ingress device port{index} priority 0; policy drop; }}");
        run(self.on_switch(), &["nft", &format!("table netdev muted {{ {chain}; }}")]).map(drop)
    }

    /// Undoes `mute`.
    pub(crate) fn unmute(&self) {
        run(self.on_switch(), &["nft", "delete table netdev muted"]).unwrap();
    }
}

fn run([ip, prefix @ ..]: [&str; 4], command: &[&str]) -> Result<String, String> {
    let output =
        devts_harness::run(Command::new(ip).args(prefix).args(command)).map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for name in self.names.iter().chain([&self.switch]) {
            let _ = ip(&format!("netns del {name}"));
            let _ = std::fs::remove_dir_all(format!("/etc/netns/{name}"));
        }
    }
}
