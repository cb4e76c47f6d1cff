//! Connects a command to a cluster. The command joins as a guest and leaves when it is done.

use crate::failure::Failure;
use crate::kinds;
use crate::nodes::Nodes;
use crate::output::{Lines, note};
use devts::__private::{DEFAULT_PORT, RequiredCredential, founding, validate_seeds};
use devts::errors::{JoinError, Refusal};
use devts::process::{security_from_env, variable};
use devts::remote::KnownNode;
use devts::security::{Certificates, Keyring, Protection};
use devts::settings::ToSeeds;
use devts::stats::{PeerStats, Way};
use devts::{Builder, Cluster, Member, Node, NodeHandle};
use futures_util::future::{Either, select};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// How long a command tolerates having no live link to any member before it fails.
const LOST_AFTER: Duration = Duration::from_secs(5);

const PORT_POLL: Duration = Duration::from_millis(200);

/// The maximum number of resolved addresses to try for one host name.
const MAX_ADDRESSES: usize = 32;

/// The environment variables for the cluster key, the paths of a key file and a certificate, and the cluster
/// name.
const KEYS: &str = "DEVTS_KEYS";
const KEY_FILE: &str = "DEVTS_KEY_FILE";
const CERT_FILE: &str = "DEVTS_CERT_FILE";
const CLUSTER: &str = "DEVTS_CLUSTER";

/// The arguments shared by all commands that join a cluster.
#[derive(clap::Args, Debug)]
pub(crate) struct Access {
    /// Address of a member: `host:port`, only the host if its port is 2233, or only the port if it runs on
    /// this machine. Separate several addresses with commas
    #[arg(value_name = "ADDR", value_parser = address)]
    pub(crate) address: String,
    /// File containing the cluster key. Defaults to the key in DEVTS_KEYS, or else the file named by
    /// DEVTS_KEY_FILE
    #[arg(long = "key", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// For a cluster that uses certificates: the CA file, a certificate for this command, and its private
    /// key. Without a cluster key, defaults to DEVTS_CA_FILE, DEVTS_CERT_FILE and DEVTS_CERT_KEY_FILE
    #[arg(long, num_args = 3, value_names = ["CA", "CERT", "CERT_KEY"], conflicts_with = "key_file")]
    certificates: Vec<PathBuf>,
    /// Name of the cluster, if it has one. Defaults to DEVTS_CLUSTER
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Use only the nodes of this kind, for example to select one of two stores. The instance at ADDR must
    /// run one, unless the command concerns a whole store, as a backup does
    #[arg(long, value_name = "KIND")]
    via: Option<String>,
    /// Timeout for joining the cluster and for each request
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout: u64,
    /// Print JSON. Commands that stream their output print one value per line
    #[arg(long)]
    pub(crate) json: bool,
}

fn address(text: &str) -> Result<String, String> {
    if text.to_seeds().is_empty() {
        return Err("invalid address: the argument is empty".into());
    }
    let text = with_default_ports(text);
    validate_seeds(&text).map_err(|why| format!("invalid address: {why}"))?;
    Ok(text)
}

/// Completes each host without a port as in `DEVTS_SEEDS`. Invalid addresses stay, so that errors quote them.
pub(crate) fn with_default_ports(list: &str) -> String {
    if validate_seeds(list).is_ok() {
        return list.to_owned(); // messages repeat it as it was typed
    }
    let complete = |address: String| {
        let with_port = format!("{address}:{DEFAULT_PORT}");
        if validate_seeds(&address).is_err() && validate_seeds(&with_port).is_ok() {
            with_port
        } else {
            address
        }
    };
    Vec::from_iter(list.to_seeds().into_iter().map(complete)).join(",")
}

/// Where `--via` must find a node of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Instance,
    Cluster,
}

/// This command's guest node, joined to a cluster.
pub(crate) struct Guest {
    node: NodeHandle<GuestNode>,
    /// The members that the address on the command line reached, directly or through a tunnel: all nodes of
    /// that instance, or those selected by `--via` if it runs any. Never empty.
    pub(crate) hosts: Vec<KnownNode>,
    /// The node kind given with `--via`.
    pub(crate) via: Option<String>,
    /// The IP address by which the cluster knows this machine.
    pub(crate) local_ip: IpAddr,
}

pub(crate) struct GuestNode;

#[devts::node("guest")]
impl Node for GuestNode {}

impl std::ops::Deref for Guest {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.node
    }
}

impl Access {
    /// Returns the request timeout.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    /// Returns the arguments with which another command reaches the same cluster.
    pub(crate) fn arguments(&self) -> String {
        let mut words = vec![self.address.clone()];
        let path = |path: &PathBuf| path.display().to_string();
        words.extend(self.key_file.iter().flat_map(|file| ["--key".into(), path(file)]));
        words.extend((!self.certificates.is_empty()).then(|| "--certificates".into()));
        words.extend(self.certificates.iter().map(path));
        words.extend(self.cluster.iter().flat_map(|name| ["--cluster".into(), name.clone()]));
        Vec::from_iter(words.iter().map(|word| founding::quote(word))).join(" ")
    }

    /// Waits until a port is open, for a command that follows the start of the instances. After the timeout,
    /// the join reports the error.
    pub(crate) fn await_port(&self) {
        let until = Instant::now() + self.timeout();
        let mut has_noted = false;
        while probe_seeds(&self.address.to_seeds(), self.timeout()).is_err() && Instant::now() < until {
            if !std::mem::replace(&mut has_noted, true) {
                note(format!("waiting for an instance at {}", self.address));
            }
            thread::sleep(PORT_POLL);
        }
    }

    /// Fails if `--via` is given, for a command that would otherwise ignore it.
    pub(crate) fn refuse_via(&self, advice: &str) -> Result<(), Failure> {
        self.via.as_ref().map_or(Ok(()), |_| Err(Failure::usage(format!("`--via` does not apply: {advice}"))))
    }

    /// Joins the cluster, runs the command, and leaves.
    pub(crate) async fn run_as_guest(
        &self,
        command: impl AsyncFnOnce(&Guest) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.run_as_guest_with(self.builder(), command).await
    }

    /// Like [`Access::run_as_guest`], for a command that concerns all nodes of a kind, wherever they run.
    pub(crate) async fn run_on_cluster(
        &self,
        command: impl AsyncFnOnce(&Guest) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let guest = self.join(self.builder(), Scope::Cluster).await?;
        let checked = async |guest: &Guest| {
            if let Some(via) = &self.via {
                let known = Nodes::of(guest).await?.list; // with the nodes that are down
                let record = founding::record(guest);
                let kinds = || known.iter().map(|node| &*node.kind).chain(record.kinds_with_data());
                if !kinds().any(|kind| kind == via) {
                    return Err(no_such_kind("the cluster", kinds()));
                }
            }
            command(guest).await
        };
        guest.run(checked).await
    }

    /// Returns the builder of a guest without handlers.
    pub(crate) fn builder(&self) -> Builder<GuestNode> {
        devts::join(self.address.as_str(), GuestNode).guest()
    }

    /// Like [`Access::run_as_guest`], for a guest to which the caller has added handlers.
    pub(crate) async fn run_as_guest_with(
        &self,
        builder: Builder<GuestNode>,
        command: impl AsyncFnOnce(&Guest) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.join(builder, Scope::Instance).await?.run(command).await
    }

    async fn join(&self, builder: Builder<GuestNode>, scope: Scope) -> Result<Guest, Failure> {
        let timeout = self.timeout();
        let mut local = probe_seeds(&self.address.to_seeds(), timeout)?;
        local.set_port(0); // let the OS pick a port
        let mut config = devts::Config::lan();
        config.join_timeout = timeout;
        config.request_timeout = timeout;
        let mut joining = builder.config(config);
        if let Some(name) = self.cluster_name()? {
            joining = joining.cluster(name);
        }
        if let Some(protection) = self.protection()? {
            // Bind to the interface that reaches the cluster, so that members on other machines can dial
            // back.
            joining = joining.security(protection).bind(local);
        }
        let node = joining.await.map_err(|error| self.join_failure(&error))?;
        match self.hosts(&node, scope) {
            Ok(hosts) => {
                // A loopback address means that the member runs on this machine or behind a tunnel. In both
                // cases "localhost" should refer to the member's machine.
                let local_ip = if local.ip().is_loopback() { hosts[0].address.ip() } else { local.ip() };
                Ok(Guest { hosts, via: self.via.clone(), local_ip, node })
            }
            Err(failure) => {
                node.stop().await?;
                Err(failure)
            }
        }
    }

    /// Returns the value for [`Guest::hosts`], sorted by kind.
    fn hosts(&self, guest: &Cluster, scope: Scope) -> Result<Vec<KnownNode>, Failure> {
        let view = guest.view();
        let members = || view.iter().filter(|member| !member.is_guest());
        let sponsor = members().find(|member| Some(member.id) == guest.joined_through());
        let Some(sponsor) = sponsor.or_else(|| members().next()) else {
            return Err(Failure::no_cluster(format!("the cluster at {} has no members left", self.address)));
        };
        let mut hosts = Vec::from_iter(members().filter(|member| member.address == sponsor.address));
        let is_selected = |member: &&Member| self.via.as_ref().is_none_or(|via| *via == member.kind);
        if hosts.iter().any(is_selected) {
            hosts.retain(is_selected);
        } else if scope == Scope::Instance {
            let kinds = hosts.iter().map(|member| &*member.kind);
            return Err(no_such_kind(&format!("the instance at {}", sponsor.address), kinds));
        }
        hosts.sort_by(|a, b| a.kind.cmp(&b.kind));
        Ok(hosts.into_iter().map(KnownNode::from).collect())
    }

    fn cluster_name(&self) -> Result<Option<String>, Failure> {
        match &self.cluster {
            Some(name) => Ok(Some(name.clone())),
            None => Ok(variable(CLUSTER)?),
        }
    }

    fn protection(&self) -> Result<Option<Protection>, Failure> {
        if let [authorities, certificate, key] = &self.certificates[..] {
            return Ok(Some(Certificates::from_files(authorities, certificate, key)?.into()));
        }
        match &self.key_file {
            Some(file) => Ok(Some(Keyring::from_file(file)?.into())),
            None => protection_from_env(),
        }
    }

    /// Converts a join error into a failure that names the option or environment variable to check.
    fn join_failure(&self, error: &JoinError) -> Failure {
        if let JoinError::NobodyAnswered { after, .. } = error {
            return Failure::no_cluster(format!(
                "cannot join the cluster at {}: the connection was accepted, but there was no response \
                 within {after:?}. The instance may still be waiting for the others, which its log shows. It \
                 may be frozen too (run `devts why` against another member), or not be a devts node",
                self.address
            ));
        }
        if let JoinError::Untrusted { why, .. } = error {
            let why = why.replace("this node", "this command");
            let has_option = self.key_file.is_some() || !self.certificates.is_empty();
            let from = [KEYS, KEY_FILE, CERT_FILE].into_iter().find(|name| !has_option && is_set(name));
            let hint = match from {
                Some(CERT_FILE) => format!("the certificate was read from {CERT_FILE}"),
                Some(name) => format!("the key was read from {name}"),
                None => "see `--key FILE` and `--certificates`".into(),
            };
            return Failure::no_cluster(format!(
                "cannot join the cluster at {}: {why}; {hint}",
                self.address
            ));
        }
        if let JoinError::Events(_) | JoinError::Config(_) = error {
            return Failure::other(error); // a local error: no cluster was contacted
        }
        if let Some(advice) = missing_credentials(error) {
            return Failure::no_cluster(format!("cannot join the cluster at {}: {advice}", self.address));
        }
        let hint = match error {
            JoinError::Refused { .. } if self.cluster.is_none() && is_set(CLUSTER) => {
                "; the cluster name was read from DEVTS_CLUSTER"
            }
            JoinError::Refused { refusal: Refusal::NotThatNode, .. } => {
                "; use `--cluster NAME` for a named cluster"
            }
            _ => "",
        };
        Failure::no_cluster(format!("cannot join the cluster at {}: {error}{hint}", self.address))
    }
}

fn no_such_kind<'a>(place: &str, kinds: impl Iterator<Item = &'a str>) -> Failure {
    let kinds = BTreeSet::from_iter(kinds.filter(|kind| *kind != devts::membership::GUEST));
    Failure::not_found(format!(
        "`--via` matches no node of {place}; its node kinds are: {}",
        kinds::list(kinds)
    ))
}

/// Returns what to tell the user if an encrypted cluster has refused a connection without TLS.
///
/// The member's text is not shown, because it is written for the author of a service and names Rust
/// functions.
fn missing_credentials(error: &JoinError) -> Option<String> {
    let JoinError::Refused { refusal: Refusal::NotThatNode, text } = error else { return None };
    Some(match RequiredCredential::named_in(text)? {
        RequiredCredential::Key => {
            format!("it requires a cluster key; pass `--key FILE`, or set {KEYS} or {KEY_FILE}")
        }
        RequiredCredential::Certificates => format!(
            "it requires a certificate; pass `--certificates CA CERT CERT_KEY`, or set DEVTS_CA_FILE, \
             {CERT_FILE} and DEVTS_CERT_KEY_FILE"
        ),
    })
}

/// Reads the key or the certificates from the environment.
///
/// A service refuses to start if several methods are configured. This command takes the first one that is
/// set, so that `DEVTS_KEYS=.. devts ..` works in a shell that already has the variables of another cluster.
fn protection_from_env() -> Result<Option<Protection>, Failure> {
    let (name, keyring) = if let Some(keys) = variable(KEYS)? {
        (KEYS, keys.parse())
    } else if let Some(file) = variable(KEY_FILE)? {
        (KEY_FILE, Keyring::from_file(file))
    } else {
        return Ok(security_from_env()?);
    };
    let keyring = keyring.map_err(|error| Failure::from(error).context(format!("{name} cannot be used")))?;
    Ok(Some(keyring.into()))
}

fn is_set(name: &str) -> bool {
    matches!(variable(name), Ok(Some(_)))
}

/// Probes the seed addresses, and returns the local address (including its IPv6 scope) of the first
/// connection that succeeds.
///
/// Probing fails fast if nothing is listening, whereas a join would retry until its timeout.
fn probe_seeds(seeds: &[String], timeout: Duration) -> Result<SocketAddr, Failure> {
    let (found, results) = channel();
    for seed in seeds {
        let seed = seed.clone();
        let found = found.clone();
        thread::spawn(move || probe(&seed, timeout, &found));
    }
    drop(found);
    let until = Instant::now() + timeout;
    let mut errors = BTreeMap::new();
    while let Ok(result) = results.recv_timeout(until.saturating_duration_since(Instant::now())) {
        match result {
            Ok(local) => return Ok(local),
            Err((seed, fault)) => drop(errors.insert(seed, fault)),
        }
    }
    let fault =
        |seed| errors.remove(seed).unwrap_or_else(|| format!("{seed}: no response within {timeout:?}"));
    let errors: Vec<String> = seeds.iter().map(fault).collect();
    Err(Failure::no_cluster(format!(
        "cannot connect to {}. Check that the node is running, that the address matches the `cluster port` \
         line in its log, and that no firewall blocks it. An instance without any setting needs \
         `DEVTS_BIND=2233`",
        errors.join(", ")
    )))
}

/// The result of a probe: the local address of the connection, or the seed address and an error message.
type ProbeResult = Result<SocketAddr, (String, String)>;

/// Resolves `seed` and connects to all of its addresses concurrently.
fn probe(seed: &str, timeout: Duration, found: &Sender<ProbeResult>) {
    let addresses = match seed.to_socket_addrs() {
        Ok(addresses) => addresses.take(MAX_ADDRESSES),
        Err(error) => return drop(found.send(Err((seed.to_owned(), format!("{seed}: {error}"))))),
    };
    for address in addresses {
        let seed = seed.to_owned();
        let found = found.clone();
        thread::spawn(move || {
            let local = TcpStream::connect_timeout(&address, timeout).and_then(|stream| stream.local_addr());
            found.send(local.map_err(|error| (seed, format!("{address}: {error}"))))
        });
    }
}

impl Guest {
    /// Runs the command, and leaves.
    async fn run(self, command: impl AsyncFnOnce(&Self) -> Result<(), Failure>) -> Result<(), Failure> {
        let result = command(&self).await;
        let left = self.node.stop().await;
        result?;
        Ok(left?)
    }
}

impl Guest {
    /// Runs a streaming command until the user presses Ctrl-C, stdout is closed, or the connection to the
    /// cluster is lost.
    pub(crate) async fn until_stopped(
        &self,
        lines: Option<&Lines>,
        command: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let stopped = pin!(devts::ctrl_c());
        let lost = pin!(self.lost(lines));
        match select(pin!(command), select(stopped, lost)).await {
            Either::Left((result, _)) => result,
            Either::Right((Either::Left(_), _)) => Ok(()),
            Either::Right((Either::Right((result, _)), _)) => result,
        }
    }

    /// Completes when stdout is closed, or when this guest has not heard from any member for [`LOST_AFTER`].
    ///
    /// Waiting for the guest's own failure detector would take longer. Links to other guests do not count,
    /// because they stay up after all members are gone.
    async fn lost(&self, lines: Option<&Lines>) -> Result<(), Failure> {
        let mut seconds_unlinked = 0;
        while seconds_unlinked < LOST_AFTER.as_secs() {
            self.sleep(Duration::from_secs(1)).await;
            if let Some(failure) = lines.and_then(Lines::failure) {
                return Err(failure);
            }
            let members = self.members();
            // A frozen process keeps its connections open, so check for heartbeats too. By default, members
            // send at least one per second.
            let is_heard = |peer: &PeerStats| peer.silent.is_some_and(|time| time < LOST_AFTER);
            let is_linked =
                |peer: &PeerStats| members.contains(&peer.node) && peer.way != Way::None && is_heard(peer);
            let linked = self.stats().await.is_ok_and(|stats| stats.peers.iter().any(is_linked));
            seconds_unlinked = if linked { 0 } else { seconds_unlinked + 1 };
        }
        Err(Failure::lost())
    }
}

#[cfg(test)]
mod tests {
    use super::address;

    #[test]
    fn host_without_a_port_gets_the_default_port_of_seed_addresses() {
        for (text, expected) in [
            ("shop-1", "shop-1:2233"),
            ("10.0.0.7", "10.0.0.7:2233"),
            ("[::1]", "[::1]:2233"),
            ("4001", "4001"),
            ("shop-1, shop-2:4000,4001", "shop-1:2233,shop-2:4000,127.0.0.1:4001"),
        ] {
            assert_eq!(address(text).as_deref(), Ok(expected));
        }
    }
}
