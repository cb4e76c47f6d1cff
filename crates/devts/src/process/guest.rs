//! Joins a script or a tool as a guest, with those settings of its process that lead to the cluster.

use super::Process;
use super::env::{KEY_FILE, SEEDS};
use super::settings::Settings;
use crate::api::node::Node;
use crate::dispatch::any_node::NewNode;
use crate::node_core::Core;
use crate::node_core::join_error::JoinError;
use crate::runtimes;
use crate::start::builder::{Builder, join};
use crate::start::options::Options;
use crate::start::start;
use crate::sync::{lock, within};
use crate::text::address::{canonical, is_link_local};
use devts_proto::engine::Refusal;
use devts_proto::wire::RequiredCredential;
use devts_rt::{Runtime, Transport};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// How long the seed addresses get to resolve before the guest settles for a loopback port.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// # Scripts and tools
impl Process {
    /// Returns a builder that joins a node as a [guest](Builder::guest), for a script or a tool.
    ///
    /// The guest uses the seed addresses, the cluster name and the key or certificates of the process. It
    /// ignores all other settings and listens on a free port, so a script can run next to an instance, with
    /// that instance's environment. [`Process::stop`] stops the guest too, but a guest that stops does not
    /// end [`Process::run_until`]. Guests do not count for [`Process::can_serve`], so a process that has no
    /// other node is not ready.
    ///
    /// ```no_run
    /// # struct Script;
    /// # #[devts::node("script")] impl devts::Node for Script {}
    /// # async fn example() -> devts::Result {
    /// let guest = devts::Process::from_env()?.join_as_guest(Script).await?;
    /// println!("{} instances", guest.view().instances().len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Awaiting the builder can fail with the [errors of any node](Builder#errors). A guest never founds a
    /// cluster, so it also fails with [`JoinError::Config`] if the process has no seed addresses, and with
    /// [`JoinError::NobodyAnswered`] if no member responds.
    ///
    /// # Cancel safety
    ///
    /// Dropping the join future stops the guest.
    pub fn join_as_guest<N: Node>(&self, node: N) -> Builder<N> {
        let process = self.clone();
        join((), node).guest().started_by(Box::new(move |options, node| {
            Box::pin(async move {
                process.join_unless_signalled(process.clone().start_guest(options, node)).await
            })
        }))
    }

    async fn start_guest(self, mut options: Options, node: NewNode) -> Result<Arc<Core>, JoinError> {
        let settings = lock(&self.0.state).settings.clone();
        if settings.runs_alone() {
            let must = "set to the addresses of the running instances, such as `10.0.0.7:2233`: a script or \
                        another guest cannot run on its own";
            return Err(JoinError::config(if settings.has_variables { SEEDS } else { "seeds" }, must));
        }
        settings.apply_access(&mut options);
        options.unjoined = self.0.unjoined.clone();
        if options.bind.is_none() && options.security.is_some() {
            let runtime =
                options.runtime.take().map_or_else(runtimes::choose, Ok).map_err(JoinError::NoRuntime)?;
            let transport = options.transport.clone().unwrap_or_else(|| runtime.transport());
            let ip = local_ip(&options.seeds, &*runtime, &*transport).await;
            options.bind = ip.map(|ip| SocketAddr::new(ip, 0).to_string());
            options.runtime = Some(runtime);
        }
        let core = start(options, node).await.map_err(|error| name_credentials(&settings, error))?;
        self.adopt(core).await
    }
}

/// Returns the address at which members on other hosts can dial the guest, or `None` if no seed address leads
/// to another host. The guest works without being dialled, because it opens its links itself.
async fn local_ip(seeds: &[String], runtime: &dyn Runtime, transport: &dyn Transport) -> Option<IpAddr> {
    let mut lookups: FuturesUnordered<_> = seeds.iter().map(|seed| transport.resolve(seed.clone())).collect();
    let search = pin!(async {
        while let Some(peers) = lookups.next().await {
            let mut ips =
                peers.into_iter().flatten().filter_map(|peer| transport.local_ip(canonical(peer)).ok());
            if let Some(ip) = ips.find(|ip| !ip.is_loopback() && !is_link_local(*ip)) {
                return Some(ip);
            }
        }
        None
    });
    within(runtime, LOOKUP_TIMEOUT, search).await.flatten()
}

/// Names the variables to set if an encrypted cluster has refused a plaintext connection. That refusal has no
/// code of its own, and its text names Rust functions.
fn name_credentials(settings: &Settings, error: JoinError) -> JoinError {
    let required = match &error {
        JoinError::Refused { refusal: Refusal::NotThatNode, text } if settings.has_variables => {
            RequiredCredential::named_in(text)
        }
        _ => None,
    };
    match required {
        Some(RequiredCredential::Key) => {
            JoinError::config(KEY_FILE, "set to the file with the cluster key, which the instances require")
        }
        Some(RequiredCredential::Certificates) => {
            let must = "set, with DEVTS_CA_FILE and DEVTS_CERT_KEY_FILE: the instances require a certificate";
            JoinError::config("DEVTS_CERT_FILE", must)
        }
        None => error,
    }
}
