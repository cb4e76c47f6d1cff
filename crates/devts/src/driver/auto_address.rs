//! Finds the address to advertise for `auto`: the local address from which this host reaches its seeds.

use super::resolver::{RETRY_AFTER, Resolver};
use crate::config::ConfigError;
use crate::error::line;
use crate::node_core::join_error::JoinError;
use crate::node_core::lookups::no_answer;
use crate::node_core::seed_fault::ONLY_READY_INSTANCES;
use crate::sync::within;
use crate::text::address::{can_be_dialled, canonical, is_link_local, parse};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// Returns the port of `auto:PORT`, 0 for `auto`, and `None` for any other address.
pub(crate) fn port(advertise: &str) -> Option<u16> {
    if advertise.trim().eq_ignore_ascii_case("auto") {
        return Some(0);
    }
    let address = parse(advertise).ok()?;
    let (host, port) = address.rsplit_once(':')?;
    port.parse().ok().filter(|_| host.eq_ignore_ascii_case("auto"))
}

/// Returns the IP address to advertise for a listener on the unspecified address `bound`.
///
/// The first seed that leads to another host decides. A loopback address is used only if every seed leads to
/// one: many hosts resolve their own name that way, while the names of the other hosts may not exist yet.
pub(super) async fn find(
    seeds: &[String],
    bound: IpAddr,
    resolver: &Resolver<'_>,
) -> Result<IpAddr, JoinError> {
    let mut attempts: FuturesUnordered<_> =
        seeds.iter().map(|seed| local_address_for(seed, bound, resolver)).collect();
    let mut loopback = None;
    let mut failure = None;
    while let Some(result) = attempts.next().await {
        match result {
            Ok(ip) if ip.is_loopback() => loopback = loopback.or(Some(ip)),
            Ok(ip) => return Ok(ip),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    match failure {
        Some(error) => Err(error),
        None => loopback.ok_or_else(|| explicit_address_required("there is no seed address")),
    }
}

/// Returns the local address that leads to one seed. Retries until the deadline, because both the name and
/// the route can appear after the process has started.
async fn local_address_for(seed: &str, bound: IpAddr, resolver: &Resolver<'_>) -> Result<IpAddr, JoinError> {
    let Resolver { runtime, transport, until } = *resolver;
    let left = || until.saturating_sub(runtime.now());
    let mut failure: Option<io::Error> = None;
    while !left().is_zero() {
        let Some(resolved) = within(runtime, left(), transport.resolve(seed.into())).await else { break };
        let error = match resolved.and_then(|peers| choose(&peers, bound, |peer| transport.local_ip(peer))) {
            Ok(ip) => return Ok(ip),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                return Err(explicit_address_required(&line(&error)));
            }
            Err(error) => error,
        };
        if failure.is_none() {
            let why = line(&error);
            log::info!(target: "devts", "cannot find the local address that leads to `{seed}` yet: {why}");
        }
        failure = Some(error);
        runtime.sleep(RETRY_AFTER.min(left())).await;
    }
    let error = failure.unwrap_or_else(no_answer);
    let text = format!(
        "cannot find the local address that leads to `{seed}`: {}. {ONLY_READY_INSTANCES}",
        line(&error)
    );
    let source = Some(io::Error::new(error.kind(), text));
    Err(JoinError::Address { what: "advertise", address: "auto".into(), source })
}

/// Chooses among the local addresses that lead to `peers`, and prefers one that other hosts can reach.
fn choose(
    peers: &[SocketAddr],
    bound: IpAddr,
    local_ip: impl Fn(SocketAddr) -> io::Result<IpAddr>,
) -> io::Result<IpAddr> {
    let mut loopback = None;
    let mut failure =
        io::Error::new(io::ErrorKind::NotFound, format!("it has no address for a listener on {bound}"));
    // A listener on `[::]` also accepts IPv4 connections, but not the other way around.
    let peers = peers.iter().map(|peer| canonical(*peer)).filter(|peer| peer.is_ipv4() || bound.is_ipv6());
    for peer in peers.filter(|peer| can_be_dialled(*peer)) {
        match local_ip(peer) {
            Ok(ip) if is_link_local(ip) => {}
            // A seed address that is only a port means 127.0.0.1, so that is preferred to `::1`.
            Ok(ip) if ip.is_loopback() => loopback = loopback.filter(IpAddr::is_ipv4).or(Some(ip)),
            Ok(ip) => return Ok(ip),
            Err(error) => failure = error,
        }
    }
    loopback.ok_or(failure)
}

fn explicit_address_required(why: &str) -> JoinError {
    let must = format!("an explicit address instead of `auto`, because {why}");
    JoinError::Config(ConfigError { field: "advertise".into(), must })
}

#[cfg(test)]
mod tests {
    use super::{choose, port};
    use std::io;
    use std::net::{IpAddr, SocketAddr};

    #[test]
    fn auto_is_recognized_with_and_without_a_port() {
        let ports = ["auto", "AUTO", "auto:7000", "auto.example:7000", "auto:x", "7000"].map(port);
        assert_eq!(ports, [Some(0), Some(0), Some(7000), None, None, None]);
    }

    #[test]
    fn chosen_address_is_one_that_other_hosts_can_reach() {
        // Each peer is reached from its own address, except for one network without a route.
        let local_ip = |peer: SocketAddr| match peer.ip().to_string().starts_with("fd00") {
            true => Err(io::ErrorKind::NetworkUnreachable.into()),
            false => Ok(peer.ip()),
        };
        let table = [
            ("::", &["127.0.1.1", "10.0.0.1"][..], Some("10.0.0.1")),
            ("::", &["2001:db8::1", "10.0.0.1"], Some("2001:db8::1")),
            ("0.0.0.0", &["2001:db8::1", "10.0.0.1"], Some("10.0.0.1")),
            ("0.0.0.0", &["::ffff:10.0.0.1"], Some("10.0.0.1")),
            ("::", &["fe80::1", "fd00::1", "10.0.0.1"], Some("10.0.0.1")),
            ("::", &["::1", "127.0.0.1"], Some("127.0.0.1")),
            ("0.0.0.0", &["2001:db8::1"], None),
            ("::", &["fd00::1", "0.0.0.0"], None),
        ];
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        for (bound, peers, expected) in table {
            let addresses: Vec<SocketAddr> = peers.iter().map(|peer| (ip(peer), 7).into()).collect();
            assert_eq!(choose(&addresses, ip(bound), local_ip).ok(), expected.map(ip), "{bound} {peers:?}");
        }
    }
}
