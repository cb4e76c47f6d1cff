//! The loopback addresses of the demonstration, which all derive from the first HTTP port.

use devts::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::str::FromStr;

pub(super) const INSTANCES: u16 = 3;
const CLUSTER_OFFSET: u16 = 1000;
const MAX_FIRST: u16 = u16::MAX - CLUSTER_OFFSET - (INSTANCES - 1);

#[derive(Clone, Copy)]
pub(crate) struct Ports {
    pub(super) first: u16,
}

impl Ports {
    pub(super) fn http(self, index: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.first + index).into()
    }

    pub(super) fn cluster(self, index: u16) -> SocketAddr {
        self.http(index + CLUSTER_OFFSET)
    }

    pub(super) fn page(self) -> SocketAddr {
        self.http(INSTANCES)
    }
}

impl FromStr for Ports {
    type Err = Error;

    fn from_str(text: &str) -> Result<Ports, Error> {
        match text.parse() {
            Ok(first @ 1..=MAX_FIRST) => Ok(Ports { first }),
            _ => Err(Error::msg(format!("the argument must be `serve`, or a port from 1 to {MAX_FIRST}"))),
        }
    }
}
