//! Ranges of IP addresses in CIDR notation.

use std::net::IpAddr;

/// The loopback, private, shared and link-local ranges, none of which is routed on the internet.
pub(super) const PRIVATE: [Network; 8] = [
    Network::v4([127, 0, 0, 0], 8),
    Network::v4([10, 0, 0, 0], 8),
    Network::v4([172, 16, 0, 0], 12),
    Network::v4([192, 168, 0, 0], 16),
    Network::v4([100, 64, 0, 0], 10),
    Network::v4([169, 254, 0, 0], 16),
    Network { bits: 1, prefix: 128 },
    Network { bits: 0xfc << 120, prefix: 7 },
];

/// The length of the prefix under which IPv6 maps the IPv4 addresses.
const MAPPED_PREFIX: u32 = 96;

/// IPv4 ranges are stored in their IPv4-mapped form, so both spellings of an address match.
#[derive(Clone, Copy, Debug)]
pub(super) struct Network {
    bits: u128,
    prefix: u32,
}

impl Network {
    const fn v4(octets: [u8; 4], prefix: u32) -> Network {
        Network { bits: 0xffff << 32 | u32::from_be_bytes(octets) as u128, prefix: MAPPED_PREFIX + prefix }
    }

    /// Parses an address, or an address with a prefix length.
    pub(super) fn parse(text: &str) -> Option<Network> {
        let (address, prefix) =
            text.split_once('/').map_or((text, None), |(address, len)| (address, Some(len)));
        let address: IpAddr = address.parse().ok()?;
        let offset = if address.is_ipv4() { MAPPED_PREFIX } else { 0 };
        let prefix = match prefix {
            Some(prefix) => offset + u32::from(prefix.parse::<u8>().ok()?),
            None => 128,
        };
        (prefix <= 128).then_some(Network { bits: bits(address), prefix })
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        (self.bits ^ bits(address)).leading_zeros() >= self.prefix
    }

    /// Returns whether the range contains at least all IPv4 addresses.
    pub(super) fn is_everything(&self) -> bool {
        self.prefix <= MAPPED_PREFIX && self.contains([0, 0, 0, 0].into())
    }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}
