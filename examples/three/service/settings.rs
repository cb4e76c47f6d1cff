//! The HTTP settings of an instance. Its cluster settings belong to the `Process`.

use devts::process::variable;
use devts::{Error, Result};
use devts_nodes::rate_limit::TrustedProxies;
use std::net::SocketAddr;

pub(crate) struct Settings {
    /// The name under which the page shows this instance.
    pub(crate) instance: String,
    pub(crate) address: SocketAddr,
    /// The origins at which users open the service. Requests from the pages of other origins are refused.
    pub(crate) origins: Vec<String>,
    /// The reverse proxies in front of the service, each of which appends to `X-Forwarded-For`.
    pub(crate) proxies: TrustedProxies,
    /// The origins that may show the service in a frame.
    pub(crate) frame_ancestors: Vec<String>,
    /// The token of the live page. With `None`, the instance generates one and prints the page's address.
    pub(crate) page_token: Option<String>,
}

impl Settings {
    /// Reads these variables:
    ///
    /// | variable | meaning | default |
    /// |---|---|---|
    /// | `HTTP_ADDRESS` | the address to listen on | `127.0.0.1:8080` |
    /// | `ORIGIN` | the address at which users open the service, such as `https://chat.example.com` | `localhost` and `127.0.0.1` |
    /// | `PROXIES` | the number of reverse proxies before the service (2 on Fly.io), or their addresses, such as `10.0.0.0/8` | 1 if `ORIGIN` is `https`, or 0 |
    /// | `INSTANCE` | the name of this instance | `$HOSTNAME`, or `1` |
    /// | `PAGE_TOKEN` | the token for the live page at `/cluster?token=..`. Behind a load balancer, give all instances the same one | generated and printed |
    pub(crate) fn from_env() -> Result<Settings> {
        let address = variable("HTTP_ADDRESS")?.unwrap_or("127.0.0.1:8080".into());
        let invalid = |_| Error::msg(format!("HTTP_ADDRESS is {address:?}: write it like 0.0.0.0:8080"));
        let address: SocketAddr = address.parse().map_err(invalid)?;
        let origins = match variable("ORIGIN")? {
            Some(origin) => vec![parse_origin(&origin)?],
            None if address.ip().is_loopback() => Settings::local_origins(address.port()),
            None => return Err(Error::msg("ORIGIN is not set: set it to the address that users open")),
        };
        let default_proxies = if has_https(&origins) { "1" } else { "0" };
        let proxies = variable("PROXIES")?.unwrap_or(default_proxies.into());
        Ok(Settings {
            instance: variable("INSTANCE")?.or(variable("HOSTNAME")?).unwrap_or("1".into()),
            address,
            proxies: proxies.parse().map_err(|error| Error::msg(format!("PROXIES is invalid: {error}")))?,
            origins,
            frame_ancestors: Vec::new(),
            page_token: variable("PAGE_TOKEN")?,
        })
    }

    pub(crate) fn local_origins(port: u16) -> Vec<String> {
        vec![format!("http://127.0.0.1:{port}"), format!("http://localhost:{port}")]
    }

    /// Returns whether users reach the service over HTTPS, which a proxy in front of it provides.
    pub(super) fn is_https(&self) -> bool {
        has_https(&self.origins)
    }
}

fn has_https(origins: &[String]) -> bool {
    origins.iter().any(|origin| origin.starts_with("https://"))
}

/// Returns the origin in the form in which browsers send it: in lower case, and without a default port.
fn parse_origin(text: &str) -> Result<String> {
    let origin = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
    let (default_port, host) = match origin.split_once("://") {
        Some(("https", host)) => (":443", host),
        Some(("http", host)) => (":80", host),
        _ => ("", ""),
    };
    if host.is_empty() || host.contains(['/', ',', ' ']) {
        return Err(Error::msg(format!("ORIGIN is {text:?}: write it like https://chat.example.com")));
    }
    Ok(origin.strip_suffix(default_port).unwrap_or(&origin).into())
}
