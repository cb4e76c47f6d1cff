//! Ranges of IP addresses in CIDR notation.

use ipnet::{IpNet, Ipv6Net};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The loopback, private, shared and link-local ranges, none of which is routed on the internet.
pub(super) const PRIVATE: [Network; 8] = [
    Network::v4(Ipv4Addr::new(127, 0, 0, 0), 8),
    Network::v4(Ipv4Addr::new(10, 0, 0, 0), 8),
    Network::v4(Ipv4Addr::new(172, 16, 0, 0), 12),
    Network::v4(Ipv4Addr::new(192, 168, 0, 0), 16),
    Network::v4(Ipv4Addr::new(100, 64, 0, 0), 10),
    Network::v4(Ipv4Addr::new(169, 254, 0, 0), 16),
    Network(Ipv6Net::new_assert(Ipv6Addr::LOCALHOST, 128)),
    Network(Ipv6Net::new_assert(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7)),
];

/// IPv4 ranges are stored in their IPv4-mapped form, so both spellings of an address match.
#[derive(Clone, Copy, Debug)]
pub(super) struct Network(Ipv6Net);

impl Network {
    const fn v4(address: Ipv4Addr, prefix: u8) -> Network {
        Network(Ipv6Net::new_assert(address.to_ipv6_mapped(), 96 + prefix))
    }

    /// Parses an address, or an address with a prefix length.
    pub(super) fn parse(text: &str) -> Option<Network> {
        Some(match text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()? {
            IpNet::V4(range) => Network::v4(range.addr(), range.prefix_len()),
            IpNet::V6(range) => Network(range),
        })
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&match address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        })
    }

    /// Returns whether the range contains at least all IPv4 addresses.
    pub(super) fn is_everything(&self) -> bool {
        self.0.contains(&Network::v4(Ipv4Addr::UNSPECIFIED, 0).0)
    }
}
