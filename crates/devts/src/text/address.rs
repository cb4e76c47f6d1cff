//! Parses user-supplied addresses: `host:port`, a bare port on localhost, or a list of these.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Returns whether `c` separates the items of a list.
///
/// Quotes, line breaks and the byte-order mark count as separators, because values from environment variables
/// and files often contain them.
fn is_separator(c: char) -> bool {
    c.is_whitespace() || matches!(c, ',' | ';' | '"' | '\'' | '\u{feff}')
}

/// Splits a list into its non-empty items.
pub(crate) fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(is_separator).filter(|part| !part.is_empty())
}

/// Normalises an address to `host:port`, or returns the reason why it is invalid. A bare port refers to
/// `127.0.0.1`.
pub(crate) fn parse(text: &str) -> Result<String, &'static str> {
    let text = text.trim_matches(is_separator);
    if text.is_empty() {
        return Err("names no address");
    }
    let text = match text.split_at_checked("tcp://".len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("tcp://") => rest.trim_end_matches('/'),
        _ => text,
    };
    if text.contains("://") {
        return Err("is a URL: write `host:port`");
    }
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(format!("{}:{}", Ipv4Addr::LOCALHOST, port(text)?));
    }
    let (host, after) = text.rsplit_once(':').ok_or("has no port: write `host:port`")?;
    let port = port(after)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    match host.parse::<IpAddr>() {
        Ok(ip) => Ok(SocketAddr::new(ip, port).to_string()),
        Err(_) if is_numeric(host) => Err(
            "has no valid IPv4 address: write four numbers from 0 to 255 without leading zeros, as in `10.0.0.7:2233`",
        ),
        Err(_) if is_name(host) || is_scoped(host) => Ok(format!("{host}:{port}")),
        Err(_) => {
            Err("has no host name before its port: write `host:port`, and an IPv6 address as `[::1]:2233`")
        }
    }
}

fn port(text: &str) -> Result<u16, &'static str> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let port = text.parse().ok().filter(|_| digits);
    port.ok_or("does not end with a port from 0 to 65535: write `host:port`")
}

fn is_name(host: &str) -> bool {
    let is_allowed = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    !host.is_empty() && host.chars().all(is_allowed)
}

/// Returns whether a resolver would interpret `host` as an IPv4 address in a legacy notation.
///
/// Such hosts are rejected because the result is surprising: `010` is read as octal 8, and `10.1` as
/// `10.0.0.1`.
fn is_numeric(host: &str) -> bool {
    let is_number = |part: &str| match part.strip_prefix("0x").or_else(|| part.strip_prefix("0X")) {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => part.bytes().all(|byte| byte.is_ascii_digit()),
    };
    !host.is_empty() && host.split('.').all(is_number)
}

/// Returns whether `host` is an IPv6 address with a zone, such as `fe80::1%eth0`. These are left to the
/// resolver.
fn is_scoped(host: &str) -> bool {
    host.split_once('%').is_some_and(|(ip, scope)| ip.parse::<Ipv6Addr>().is_ok() && is_name(scope))
}

/// Normalises a seed address, or returns the reason why `join` rejects it.
pub(crate) fn seed(text: &str) -> Result<String, &'static str> {
    parse(text).ok().filter(|plain| !plain.ends_with(":0")).ok_or_else(|| fault(text))
}

/// Converts an IPv4-mapped IPv6 address back to IPv4. A dual-stack listener reports `10.0.0.7` as
/// `::ffff:10.0.0.7`.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        ip if ip == address.ip() => address, // keeps the IPv6 scope id
        ip => SocketAddr::new(ip, address.port()),
    }
}

/// Returns whether other nodes could connect to this address.
pub(crate) fn can_be_dialled(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast() && ip != Ipv4Addr::BROADCAST
}

/// Returns the reason why `join` rejects this address.
pub(crate) fn fault(text: &str) -> &'static str {
    parse(text).err().unwrap_or("is not an address that other nodes can dial")
}

/// Returns whether the address is link-local. Such an address needs an interface id, which other nodes cannot
/// know.
pub(crate) fn is_link_local(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

/// Returns whether an address is on loopback, without resolving it.
pub(crate) fn is_loopback(address: &str) -> bool {
    let Ok(address) = parse(address) else { return true }; // the join reports it
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().is_loopback(),
        Err(_) => address.to_ascii_lowercase().starts_with("localhost:"),
    }
}

#[cfg(test)]
mod tests {
    use super::{can_be_dialled, canonical, parse, split};

    #[test]
    fn canonical_unwraps_ipv4_mapped_addresses() {
        for (seen, expected) in [
            ("[::ffff:10.0.0.7]:1", "10.0.0.7:1"),
            ("10.0.0.7:1", "10.0.0.7:1"),
            ("[fe80::1%2]:1", "[fe80::1%2]:1"),
        ] {
            assert_eq!(canonical(seen.parse().unwrap()), expected.parse().unwrap());
        }
    }

    #[test]
    fn parse_normalises_common_address_formats() {
        let table = [
            ("a:2233", "a:2233"),
            (" a:2233\r\n", "a:2233"),
            ("\"a:2233\"", "a:2233"),
            ("\u{feff}a:2233", "a:2233"),
            ("2233", "127.0.0.1:2233"),
            ("tcp://a:2233", "a:2233"),
            ("TCP://a:2233/", "a:2233"),
            ("db-1.Example.org.:2233", "db-1.Example.org.:2233"),
            ("10.0.0.7:02233", "10.0.0.7:2233"),
            ("3.db:2233", "3.db:2233"),
            ("[::1]:2233", "[::1]:2233"),
            ("::1:2233", "[::1]:2233"),
            ("[fe80::1%eth0]:2233", "fe80::1%eth0:2233"),
            ("fe80::1%eth0:2233", "fe80::1%eth0:2233"),
        ];
        for (text, plain) in table {
            assert_eq!(parse(text).as_deref(), Ok(plain), "{text:?}");
        }
    }

    #[test]
    fn parse_explains_why_address_is_invalid() {
        let table = [
            ("", "names no address"),
            (" \n", "names no address"),
            ("a", "has no port"),
            ("a:", "does not end with a port"),
            ("a:b", "does not end with a port"),
            ("a:+1", "does not end with a port"),
            ("a:65536", "does not end with a port"),
            ("99999", "does not end with a port"),
            (":2233", "no host name"),
            ("*:2233", "no host name"),
            ("${SEED}:2233", "no host name"),
            ("SEEDS=a:2233", "no host name"),
            ("a:1:2", "no host name"),
            ("a:1,b:2", "no host name"),
            ("2001:db8::10", "no host name"),
            ("http://a:2233", "is a URL"),
            ("10.0.0.010:2233", "without leading zeros"),
            ("10.0.1:2233", "without leading zeros"),
            ("10.0.0.256:2233", "without leading zeros"),
            ("10:2233", "without leading zeros"),
            ("0x0a.0.0.1:2233", "without leading zeros"),
        ];
        for (text, reason) in table {
            let fault = parse(text).expect_err(text);
            assert!(fault.contains(reason), "{text:?}: {fault}");
        }
    }

    #[test]
    fn split_accepts_commas_semicolons_whitespace_and_quotes() {
        let parts = |list| split(list).collect::<Vec<_>>();
        for list in ["a:1,b:2", "a:1, b:2\n", " a:1 b:2", "a:1;b:2;", "\"a:1\",\"b:2\"", "a:1\r\nb:2\r\n"] {
            assert_eq!(parts(list), ["a:1", "b:2"], "{list:?}");
        }
        assert!(parts(" ,\n").is_empty());
    }

    #[test]
    fn wildcard_multicast_and_zero_port_cannot_be_dialled() {
        for address in
            ["0.0.0.0:1", "[::]:1", "127.0.0.1:0", "224.0.0.1:1", "255.255.255.255:1", "[::ffff:0.0.0.0]:1"]
        {
            assert!(!can_be_dialled(address.parse().unwrap()), "{address}");
        }
        assert!(can_be_dialled("127.0.0.1:1".parse().unwrap()));
    }
}
