//! How commands get into a cluster: they join as guests, and leave when they are done.

use crate::failure::Failure;
use crate::output::Lines;
use devts::stats::{PeerStats, Way};
use devts::{
    App, AppNode, Certificates, Cluster, JoinError, Keyring, NodeHandle, NodeId, Protection, Refusal, ToSeeds,
};
use futures_util::future::{Either, select};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

/// For so long all links may be down before a command gives up.
const LOST_AFTER: Duration = Duration::from_secs(5);

/// The limit of addresses that are tried for one name.
const MAX_ADDRESSES: usize = 32;

/// The variables that can have the key of the cluster, a file with it, and the cluster's name.
const KEYS: &str = "DEVTS_KEYS";
const KEY_FILE: &str = "DEVTS_KEY_FILE";
const CLUSTER: &str = "DEVTS_CLUSTER";

/// The arguments of each command that joins a cluster.
#[derive(clap::Args, Debug)]
pub(crate) struct Access {
    /// A member: its port on this machine, or `host:port`. Commas separate several
    #[arg(value_name = "ADDR", value_parser = address)]
    address: String,
    /// A file with the key of the cluster. By default the variable DEVTS_KEYS has the key, or DEVTS_KEY_FILE the name of the file
    #[arg(long = "key", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// For a cluster with certificates: files with its authorities, a certificate for this command, and its key
    #[arg(long, num_args = 3, value_names = ["CA", "CERT", "CERT_KEY"], conflicts_with = "key_file")]
    certificates: Vec<PathBuf>,
    /// The name of the cluster, if it has one. By default it is in the variable DEVTS_CLUSTER
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// How long to wait for the cluster, and for each answer
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout: u64,
    /// Print JSON: one value, or one on each line
    #[arg(long)]
    pub(crate) json: bool,
}

fn address(text: &str) -> Result<String, String> {
    if text.to_seeds().is_empty() {
        return Err("not an address: it is empty".into());
    }
    devts::toolkit::validate_seeds(text).map_err(|why| format!("not an address: {why}"))?;
    Ok(text.to_owned())
}

/// A guest in a cluster.
pub(crate) struct Guest<S = ()> {
    node: NodeHandle<AppNode<S>>,
    /// The member to which the given address leads, through a tunnel too.
    pub(crate) host: NodeId,
    /// The address of this machine, as the cluster knows it.
    pub(crate) here: IpAddr,
}

impl<S> std::ops::Deref for Guest<S> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.node
    }
}

impl Access {
    /// How long to wait for an answer.
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }

    /// Joins the cluster, runs the command, and leaves.
    pub(crate) async fn visit(
        &self,
        command: impl AsyncFnOnce(&Guest) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.visit_with(devts::app("guest").state(()), command).await
    }

    /// The same, with handlers for events.
    pub(crate) async fn visit_with<S: Send + 'static>(
        &self,
        app: App<S>,
        command: impl AsyncFnOnce(&Guest<S>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let guest = self.join(app).await?;
        let result = command(&guest).await;
        let left = guest.node.stop().await;
        result?;
        Ok(left?)
    }

    async fn join<S: Send + 'static>(&self, app: App<S>) -> Result<Guest<S>, Failure> {
        let timeout = self.timeout();
        let mut local = find_member(&self.address.to_seeds(), timeout)?;
        local.set_port(0); // any free one
        let mut config = devts::Config::lan();
        (config.join_timeout, config.request_timeout) = (timeout, timeout);
        let mut joining = app.join(self.address.as_str()).guest().config(config);
        if let Some(name) = self.cluster.clone().or_else(|| variable(CLUSTER)) {
            joining = joining.cluster(name);
        }
        if let Some(protection) = self.protection()? {
            // Members of other machines can dial this node only there.
            joining = joining.security(protection).bind(local);
        }
        let node = joining.await.map_err(|error| self.refused(&error))?;
        let view = node.view();
        let takes_part = |member: &&devts::Member| member.id != node.id() && member.kind != devts::GUEST;
        let at_address = node.joined_through().and_then(|id| view.member(id)).filter(takes_part);
        match at_address.or_else(|| view.iter().find(takes_part)) {
            Some(host) => {
                // Over a loopback address the host is on this machine, or at the other end of a tunnel that stands for its machine.
                let here = if local.ip().is_loopback() { host.address.ip() } else { local.ip() };
                Ok(Guest { host: host.id, here, node })
            }
            None => {
                node.stop().await?;
                Err(Failure::no_cluster(format!("no member is left in the cluster at {}", self.address)))
            }
        }
    }

    fn protection(&self) -> Result<Option<Protection>, Failure> {
        if let [authorities, certificate, key] = &self.certificates[..] {
            return Ok(Some(Certificates::from_files(authorities, certificate, key)?.into()));
        }
        if self.key_file.is_none() && variable(KEYS).is_some() {
            return Ok(Some(Keyring::from_env(KEYS)?.into()));
        }
        let file = self.key_file.clone().or_else(|| variable(KEY_FILE).map(PathBuf::from));
        Ok(file.map(Keyring::from_file).transpose()?.map(Protection::from))
    }

    fn refused(&self, error: &JoinError) -> Failure {
        if let JoinError::NobodyAnswered { after, .. } = error {
            return Failure::no_cluster(format!(
                "cannot join the cluster at {}: a process accepts connections there, but does not answer within {after:?}. It may be \
                 frozen: ask another member with `devts why`. Or it has not joined a cluster yet, or is no devts node",
                self.address
            ));
        }
        if let JoinError::Untrusted { why, .. } = error {
            let why = why.replace("this node", "this command");
            let has_option = self.key_file.is_some() || !self.certificates.is_empty();
            let from = [KEYS, KEY_FILE].into_iter().find(|name| !has_option && variable(name).is_some());
            let hint = match from {
                Some(name) => format!("the key is from the variable {name}"),
                None => "see `--key FILE` and `--certificates`".into(),
            };
            return Failure::no_cluster(format!(
                "cannot join the cluster at {}: {why}; {hint}",
                self.address
            ));
        }
        if let JoinError::Events(_) | JoinError::Config(_) = error {
            return Failure::other(error); // no cluster was asked
        }
        let hint = match error {
            JoinError::Refused { .. } if self.cluster.is_none() && variable(CLUSTER).is_some() => {
                "; the cluster's name is from the variable DEVTS_CLUSTER"
            }
            JoinError::Refused { refusal: Refusal::NotThatNode, .. } => {
                "; a named cluster needs `--cluster NAME`, an encrypted one `--key FILE` or `--certificates`"
            }
            _ => "",
        };
        Failure::no_cluster(format!("cannot join the cluster at {}: {error}{hint}", self.address))
    }
}

/// A variable that is set, without the line end that a file may have left in it.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    Some(value).filter(|value| !value.is_empty())
}

/// This machine's own address, with its interface, towards the first seed address that takes connections. It tells at once if nobody listens,
/// while a join tries again until its timeout.
fn find_member(seeds: &[String], timeout: Duration) -> Result<SocketAddr, Failure> {
    let (found, answers) = channel();
    for seed in seeds {
        let (seed, found) = (seed.clone(), found.clone());
        thread::spawn(move || reach(&seed, timeout, &found));
    }
    drop(found);
    let (until, mut faults) = (Instant::now() + timeout, BTreeMap::new());
    while let Ok(answer) = answers.recv_timeout(until.saturating_duration_since(Instant::now())) {
        match answer {
            Ok(local) => return Ok(local),
            Err((seed, fault)) => drop(faults.insert(seed, fault)),
        }
    }
    let fault = |seed| faults.remove(seed).unwrap_or_else(|| format!("{seed}: no answer within {timeout:?}"));
    let faults: Vec<String> = seeds.iter().map(fault).collect();
    Err(Failure::no_cluster(format!(
        "nobody answers at {}. Check the address, which a node logs as `cluster port`, that the node runs, and the firewall",
        faults.join(", ")
    )))
}

/// This machine's own address towards a seed address, or the seed address and why nobody answers there.
type Reached = Result<SocketAddr, (String, String)>;

/// Connects to all addresses of a name at the same time.
fn reach(seed: &str, timeout: Duration, found: &Sender<Reached>) {
    let addresses = match seed.to_socket_addrs() {
        Ok(addresses) => addresses.take(MAX_ADDRESSES),
        Err(error) => return drop(found.send(Err((seed.to_owned(), format!("{seed}: {error}"))))),
    };
    for address in addresses {
        let (seed, found) = (seed.to_owned(), found.clone());
        thread::spawn(move || {
            let local = TcpStream::connect_timeout(&address, timeout).and_then(|stream| stream.local_addr());
            found.send(local.map_err(|error| (seed, format!("{address}: {error}"))))
        });
    }
}

impl<S> Guest<S> {
    /// Runs a command that does not end by itself: until ctrl-c, until nobody reads its lines, or until all links are lost.
    pub(crate) async fn until_stopped(
        &self,
        lines: Option<&Lines>,
        command: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let (stopped, lost) = (pin!(devts::ctrl_c()), pin!(self.lost(lines)));
        match select(pin!(command), select(stopped, lost)).await {
            Either::Left((result, _)) => result,
            Either::Right((Either::Left(_), _)) => Ok(()),
            Either::Right((Either::Right((result, _)), _)) => result,
        }
    }

    /// Completes when nobody reads the lines, or when this guest has heard no member for a while. By itself it notices
    /// later that all members are gone, and its links to other guests remain.
    async fn lost(&self, lines: Option<&Lines>) -> Result<(), Failure> {
        let mut alone = 0;
        while alone < LOST_AFTER.as_secs() {
            self.sleep(Duration::from_secs(1)).await;
            if let Some(failure) = lines.and_then(Lines::failure) {
                return Err(failure);
            }
            let members = self.members();
            // A frozen process keeps its links. Otherwise members send heartbeats, by default at least once a second.
            let is_heard = |peer: &PeerStats| peer.silent.is_some_and(|time| time < LOST_AFTER);
            let is_linked =
                |peer: &PeerStats| members.contains(&peer.node) && peer.way != Way::None && is_heard(peer);
            let linked = self.stats().await.is_ok_and(|stats| stats.peers.iter().any(is_linked));
            alone = if linked { 0 } else { alone + 1 };
        }
        Err(Failure::lost())
    }
}
