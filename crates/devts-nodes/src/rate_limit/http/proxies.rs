//! [`TrustedProxies`], which finds the client of a request in `X-Forwarded-For`.

use super::network::{Network, PRIVATE};
use super::suspicion::{Suspicion, Suspicions};
use http::HeaderMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

/// The reverse proxies whose entries in `X-Forwarded-For` are believed. The default is none. Cheap to clone.
///
/// It is parsed from addresses and CIDR ranges that are separated by commas or spaces. The word `private`
/// stands for the loopback, private, shared (`100.64.0.0/10`) and link-local IPv4 ranges, `::1` and
/// `fc00::/7`. List only ranges from which no client connects, because a trusted sender can claim any
/// address.
///
/// If the addresses of the proxies are unknown, give their [number](TrustedProxies::hops) instead. A text
/// that is only a number is parsed as that.
///
/// If you miss a proxy, its clients share one limit. A warning names its address and the setting. It is
/// logged at the first request if that address is private, and otherwise once the proxy has forwarded for
/// five different clients in a row. Check that the address is yours, because a client can cause that warning
/// too.
///
/// # Examples
///
/// ```
/// use devts_nodes::rate_limit::TrustedProxies;
///
/// let proxies: TrustedProxies = "10.0.0.0/8, 2001:db8::1".parse()?;
/// let mut headers = http::HeaderMap::new();
/// headers.insert("x-forwarded-for", "192.0.2.1, 203.0.113.7:50312, 10.0.0.2".parse()?);
/// assert_eq!(proxies.client([10, 0, 0, 1].into(), &headers).to_string(), "203.0.113.7");
/// # devts::Result::Ok(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies {
    networks: Arc<[Network]>,
    /// If it is not 0, `networks` is empty.
    hops: usize,
    suspicions: Arc<Suspicions>,
}

impl TrustedProxies {
    /// Trusts the last `count` proxies of each request, whatever their addresses are.
    ///
    /// Every request must pass through that many proxies. A client that bypasses one can claim any address.
    /// A load balancer that appends its own address after the client's, as that of Fly.io does, counts twice.
    ///
    /// ```
    /// let proxies = devts_nodes::rate_limit::TrustedProxies::hops(2);
    /// let mut headers = http::HeaderMap::new();
    /// headers.insert("x-forwarded-for", "192.0.2.1, 203.0.113.7, 198.51.100.2".parse()?);
    /// assert_eq!(proxies.client([198, 51, 100, 1].into(), &headers).to_string(), "203.0.113.7");
    /// # devts::Result::Ok(())
    /// ```
    pub fn hops(count: usize) -> TrustedProxies {
        TrustedProxies { hops: count, ..TrustedProxies::default() }
    }

    /// Returns the address of the client of a request that has arrived from `peer`.
    ///
    /// Each proxy appends the address of its own peer, so the client is the rightmost address that is not
    /// trusted. The entries before it come from the client, and are ignored. If an entry is not an address,
    /// the result is the proxy that wrote it. With [`hops`](TrustedProxies::hops), the result is `peer` if
    /// the entry of the outermost proxy is missing or is not an address.
    ///
    /// A warning is logged if requests seem to come through a proxy that is not trusted or names no client.
    pub fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all("x-forwarded-for").iter();
        // The entries of the client may not even be text, so the lines are split as bytes.
        let entries = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        let mut entries = entries.map(<[u8]>::trim_ascii).filter(|entry| !entry.is_empty()).rev().peekable();
        let mut client = peer.to_canonical();
        let untrusted = |entry: Option<&[u8]>| Suspicion::Untrusted {
            forwards_for: entry.and_then(parse_entry),
            hops: self.hops,
        };
        if let Some(inner_proxies) = self.hops.checked_sub(1) {
            let Some(named) = entries.nth(inner_proxies).and_then(parse_entry) else {
                self.suspicions.record(client, Some(Suspicion::NoClient));
                return client;
            };
            client = named.to_canonical();
            self.suspicions.record(client, entries.next().map(|entry| untrusted(Some(entry))));
            return client;
        }
        let mut has_hop = false;
        let suspicion = loop {
            if !self.networks.iter().any(|network| network.contains(client)) {
                let has_other_header =
                    ["forwarded", "x-real-ip"].iter().any(|name| headers.contains_key(*name));
                let is_forwarding = entries.peek().is_some() || (has_other_header && !has_hop);
                break is_forwarding.then(|| untrusted(entries.next()));
            }
            match entries.next().map(parse_entry) {
                Some(Some(hop)) => client = hop.to_canonical(),
                // The client is in a trusted range itself.
                None if has_hop => break None,
                None | Some(None) => break Some(Suspicion::NoClient),
            }
            has_hop = true;
        };
        self.suspicions.record(client, suspicion);
        client
    }
}

/// Parses an address with or without a port, and for IPv6 with or without brackets.
fn parse_entry(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?;
    let bare = entry.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(entry);
    let with_port = || entry.parse::<SocketAddr>().ok().map(|address| address.ip());
    // Some proxies append a port to an IPv6 address without brackets.
    let with_bare_port =
        || entry.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok())?.0.parse().ok();
    bare.parse().ok().or_else(with_port).or_else(with_bare_port)
}

impl FromStr for TrustedProxies {
    type Err = InvalidProxy;

    fn from_str(text: &str) -> Result<TrustedProxies, InvalidProxy> {
        if let Ok(count) = text.trim().parse() {
            return Ok(TrustedProxies::hops(count));
        }
        let mut networks = Vec::new();
        for entry in text.split(',').flat_map(str::split_whitespace) {
            match Network::parse(entry) {
                Some(network) if !network.is_everything() => networks.push(network),
                None if entry == "private" => networks.extend(PRIVATE),
                network => {
                    return Err(InvalidProxy { entry: entry.into(), is_everything: network.is_some() });
                }
            }
        }
        Ok(TrustedProxies { networks: networks.into(), ..TrustedProxies::default() })
    }
}

/// An error from parsing [`TrustedProxies`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidProxy {
    entry: String,
    is_everything: bool,
}

impl fmt::Display for InvalidProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = match self.is_everything {
            true => "every client could then choose its own address",
            false => "it is not an IP address or a CIDR range",
        };
        write!(
            f,
            "cannot trust {:?} as a proxy, because {cause}: list your proxies like `10.0.0.0/8, \
             2001:db8::1`, write `private`, or give only their number",
            self.entry
        )
    }
}

impl std::error::Error for InvalidProxy {}
