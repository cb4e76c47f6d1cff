//! Binds the cluster port and determines the advertised address. Names that do not resolve are retried until
//! the join timeout.

use super::auto_address;
use super::resolver::Resolver;
use crate::config::NotLoopback;
use crate::node_core::join_error::JoinError;
use crate::text::address::{can_be_dialled, is_link_local, parse};
use devts_rt::Listener;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

/// The configured addresses, as `host:port`.
pub(crate) struct ListenAddresses {
    bind: String,
    advertise: Option<String>,
    /// The seed addresses, from which an advertised `auto` is derived.
    seeds: Vec<String>,
    /// Whether a non-loopback address may be bound: links are encrypted, or the user has opted into
    /// plaintext.
    may_be_public: bool,
}

impl ListenAddresses {
    pub(crate) fn new(
        bind: &str,
        advertise: Option<&str>,
        seeds: &[String],
        may_be_public: bool,
    ) -> Result<ListenAddresses, JoinError> {
        let plain = |what, text: &str| parse(text).map_err(|_| refused(what, text));
        let advertised = |text: &str| match auto_address::port(text) {
            Some(_) => Ok(text.to_owned()),
            None => plain("advertise", text),
        };
        let advertise = advertise.map(advertised).transpose()?;
        Ok(ListenAddresses { bind: plain("bind", bind)?, advertise, seeds: seeds.to_vec(), may_be_public })
    }
}

fn refused(what: &'static str, address: &str) -> JoinError {
    JoinError::Address { what, address: address.into(), source: None }
}

/// Binds the listener and then resolves the advertised name. The order matters, because some name services
/// publish a name only once its port is open.
pub(crate) async fn listen(
    addresses: ListenAddresses,
    resolver: Resolver<'_>,
) -> Result<(Box<dyn Listener>, SocketAddr), JoinError> {
    let listener = bind(&resolver, &addresses).await?;
    let bound = listener.address();
    let Some(name) = &addresses.advertise else { return Ok((listener, bound)) };
    let address = match auto_address::port(name) {
        Some(port) => {
            let requested = addresses.bind.parse().unwrap_or(bound).ip();
            let ip = match requested.is_unspecified() {
                true => auto_address::find(&addresses.seeds, requested, &resolver).await?,
                false => bound.ip(),
            };
            SocketAddr::new(ip, if port == 0 { bound.port() } else { port })
        }
        None => best(&resolver.resolve("advertise", name).await?, bound)
            .ok_or_else(|| refused("advertise", name))?,
    };
    warn_if_unreachable(address, bound);
    Ok((listener, address))
}

/// Warns if only one of the two addresses is a loopback address. That is no error, because a proxy on the
/// same host may connect them.
fn warn_if_unreachable(advertised: SocketAddr, bound: SocketAddr) {
    match (advertised.ip().is_loopback(), bound.ip().is_loopback()) {
        (true, false) => log::warn!(
            target: "devts",
            "advertising {advertised}: other machines cannot reach a loopback address. If `/etc/hosts` maps this \
             machine's name to it, advertise an IP address or `auto`"
        ),
        (false, true) => log::warn!(
            target: "devts",
            "advertising {advertised} but listening on {bound}, which other machines cannot reach: bind \
             {}:{} unless a proxy forwards the connections",
            if advertised.is_ipv4() { "0.0.0.0" } else { "[::]" },
            bound.port()
        ),
        _ => {}
    }
}

/// Picks the address that other nodes are most likely to reach.
///
/// The criteria, in order of priority:
///
/// 1. The address is not link-local.
/// 2. It has the same family as the bound address.
/// 3. Its IP address is the bound one.
/// 4. It is a loopback address exactly if the bound address is.
pub(super) fn best(all: &[SocketAddr], bound: SocketAddr) -> Option<SocketAddr> {
    let differs = |address: &&SocketAddr| {
        let ip = address.ip();
        let bound_ip = bound.ip();
        (
            is_link_local(ip),
            ip.is_ipv4() != bound_ip.is_ipv4(),
            ip != bound_ip,
            ip.is_loopback() != bound_ip.is_loopback(),
        )
    };
    all.iter().filter(|address| can_be_dialled(**address)).min_by_key(differs).copied()
}

/// Moves 127.0.0.1 ahead of other loopback addresses. `localhost` often resolves to `::1` first, but a seed
/// address that is only a port means 127.0.0.1.
fn prefer_ipv4_localhost(all: &mut [SocketAddr]) {
    let is_ipv4_localhost = |address: &SocketAddr| address.ip() == Ipv4Addr::LOCALHOST;
    if let Some(place) = all.iter().position(is_ipv4_localhost).filter(|_| all[0].ip().is_loopback()) {
        all[..=place].rotate_right(1);
    }
}

/// Binds the first address of the name that belongs to this machine.
async fn bind(resolver: &Resolver<'_>, addresses: &ListenAddresses) -> Result<Box<dyn Listener>, JoinError> {
    let mut all = resolver.resolve("bind", &addresses.bind).await?;
    prefer_ipv4_localhost(&mut all);
    let may_be_bound = |address: &SocketAddr| address.ip().is_loopback() || addresses.may_be_public;
    let first = all[0];
    if !may_be_bound(&first) {
        return Err(JoinError::NotLoopback(NotLoopback { address: first }));
    }
    if addresses.advertise.is_none() && first.ip().is_unspecified() {
        return Err(refused("advertise", &addresses.bind));
    }
    let mut failure = None;
    for address in all.into_iter().filter(may_be_bound) {
        match resolver.transport.listen(address).await {
            Ok(listener) => return Ok(listener),
            // Do not try the next address: another process may have been started with the same name.
            Err(source) if source.kind() == io::ErrorKind::AddrInUse => {
                return Err(JoinError::Bind { address, source });
            }
            Err(source) => failure = failure.or(Some(JoinError::Bind { address, source })),
        }
    }
    Err(failure.expect("the first address was tried"))
}

#[cfg(test)]
mod tests {
    use super::{best, prefer_ipv4_localhost};
    use std::net::SocketAddr;

    #[test]
    fn binding_localhost_prefers_ipv4() {
        for (named, first) in [
            (&["[::1]:7", "127.0.0.1:7"][..], "127.0.0.1:7"),
            (&["127.0.1.1:7", "[::1]:7"], "127.0.1.1:7"),
            (&["[::1]:7"], "[::1]:7"),
            (&["10.0.0.1:7", "127.0.0.1:7"], "10.0.0.1:7"),
        ] {
            let mut all: Vec<SocketAddr> = named.iter().map(|address| address.parse().unwrap()).collect();
            prefer_ipv4_localhost(&mut all);
            assert_eq!((all[0].to_string().as_str(), all.len()), (first, named.len()));
        }
    }

    #[test]
    fn advertised_address_prefers_the_bound_family() {
        let table = [
            (
                "0.0.0.0:7",
                &["[2001:db8::1]:7", "127.0.1.1:7", "10.0.0.1:7", "10.0.0.2:7"][..],
                Some("10.0.0.1:7"),
            ),
            ("10.0.0.2:7", &["[2001:db8::1]:7", "10.0.0.1:7", "10.0.0.2:7"], Some("10.0.0.2:7")),
            ("[::]:7", &["10.0.0.1:7", "[::1]:7", "[2001:db8::1]:7"], Some("[2001:db8::1]:7")),
            ("[::]:7", &["[fe80::1]:7", "10.0.0.1:7"], Some("10.0.0.1:7")),
            ("127.0.0.1:7", &["[::1]:7", "127.0.0.1:7"], Some("127.0.0.1:7")),
            ("0.0.0.0:7", &["[2001:db8::1]:7"], Some("[2001:db8::1]:7")),
            ("0.0.0.0:7", &["0.0.0.0:7", "10.0.0.1:0"], None),
        ];
        for (bound, all, expected) in table {
            let all: Vec<SocketAddr> = all.iter().map(|address| address.parse().unwrap()).collect();
            let expected = expected.map(|address| address.parse().unwrap());
            assert_eq!(best(&all, bound.parse().unwrap()), expected, "{bound} {all:?}");
        }
    }
}
