//! Keeps other programs out of a process that has no seed addresses, address or credentials.
//!
//! Every user of a host can connect to a loopback port, and a guest can read and change all data. Such a port
//! therefore admits only the nodes of this program that share it or have joined through it, as in a test.
//!
//! A peer is recognized by its node id and boot number. A stranger learns those of the node that accepts its
//! connection, but that node refuses its own identity, and ceases to count once it has stopped.

use super::admission::Admission;
use super::options::Options;
use super::single::is_own_address;
use crate::sync::lock;
use devts_proto::Life;
use devts_rt::Transport;
use std::net::SocketAddr;
use std::sync::Mutex;

/// The running nodes of this program that a private port admits.
static INSIDERS: Mutex<Vec<Insider>> = Mutex::new(Vec::new());

#[derive(Clone, Copy, PartialEq, Eq)]
struct Insider {
    life: Life,
    address: SocketAddr,
    private_port: SocketAddr,
}

/// Lets a node connect to a private port until this value is dropped.
pub(super) struct Pass(Insider);

/// Returns whether nothing in the options of a process's first node asks for peers.
pub(crate) fn is_private(options: &Options) -> bool {
    let has_address = options.bind.is_some() || options.advertise.is_some() || options.transport.is_some();
    options.seeds.is_empty() && !has_address && options.security.is_none()
}

impl Pass {
    /// Returns a pass if the node's port is private, or a seed address leads to a node that has a pass.
    pub(super) fn issue(
        options: &Options,
        life: Life,
        address: SocketAddr,
        transport: &dyn Transport,
    ) -> Option<Pass> {
        // A simulation has no other programs, and must not depend on those that run beside it.
        if transport.has_simulated_cluster().is_some() {
            return None;
        }
        let mut insiders = lock(&INSIDERS);
        let is_seed =
            |insider: &&Insider| options.seeds.iter().any(|seed| is_own_address(seed, insider.address, None));
        let private_port =
            if options.is_port_private { address } else { insiders.iter().find(is_seed)?.private_port };
        let insider = Insider { life, address, private_port };
        insiders.push(insider);
        Some(Pass(insider))
    }

    /// Returns the rule that refuses strangers, if the private port is the node's own.
    pub(super) fn rule(&self, has_variables: bool) -> Option<Admission> {
        let Insider { address, private_port, .. } = self.0;
        let remedy =
            if has_variables { "start it with DEVTS_BIND=2233" } else { "call `bind` on its first node" };
        let rule = Admission::new(move |peer| {
            let life = Life { node: peer.id, boot: peer.boot };
            if lock(&INSIDERS)
                .iter()
                .any(|insider| insider.life == life && insider.private_port == private_port)
            {
                return Ok(());
            }
            Err(format!(
                "the instance has no seed addresses, address or key, so it admits no other process. To open \
                 it to all users of its host, {remedy}"
            ))
        });
        (address == private_port).then_some(rule)
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        lock(&INSIDERS).retain(|insider| *insider != self.0);
    }
}
