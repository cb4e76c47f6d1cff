//! The addresses at which a node can be reached.

use super::Core;
use crate::queues::command::Command;
use crate::sync::lock;
use std::net::SocketAddr;
use std::sync::{Mutex, OnceLock};

#[derive(Debug)]
pub(crate) struct Addresses {
    advertised: Mutex<SocketAddr>,
    /// The advertised host name and the bound address. Cleared when the user sets an address explicitly.
    pub(crate) advertised_name: Mutex<Option<(String, SocketAddr)>>,
    /// The local addresses of the node's port, once another node of the process shares it.
    pub(crate) shared_port: OnceLock<Vec<SocketAddr>>,
}

impl Addresses {
    pub(crate) fn new(advertised: SocketAddr, advertised_name: Option<(String, SocketAddr)>) -> Addresses {
        Addresses {
            advertised: Mutex::new(advertised),
            advertised_name: Mutex::new(advertised_name),
            shared_port: OnceLock::new(),
        }
    }
}

impl Core {
    /// Returns the address that this node advertises.
    pub(crate) fn address(&self) -> SocketAddr {
        *lock(&self.addresses.advertised)
    }

    /// Sets the advertised address, and stops tracking the advertised host name.
    pub(crate) fn set_address(&self, address: SocketAddr) {
        // Hold the lock throughout, so that concurrent calls leave the same address here and in the engine.
        let mut outbox = self.outbox();
        *lock(&self.addresses.advertised) = address;
        *lock(&self.addresses.advertised_name) = None;
        let is_first = outbox.push(Command::SetAddress(address));
        drop(outbox);
        self.driver.queued(is_first);
    }

    /// Applies a new address of the advertised name. Returns `false` if the user has set an address
    /// meanwhile.
    pub(crate) fn set_resolved_address(&self, address: SocketAddr) -> bool {
        let mut outbox = self.outbox(); // excludes a concurrent `set_address`
        if lock(&self.addresses.advertised_name).is_none() {
            return false;
        }
        *lock(&self.addresses.advertised) = address;
        let is_first = outbox.push(Command::SetAddress(address));
        drop(outbox);
        self.driver.queued(is_first);
        true
    }
}
