//! `Backups`: the settings that all operations share, and the selection of nodes.

use super::error::BackupError;
use super::progress::Callback;
use devts::toolkit::unblock_disk;
use devts::{Cluster, Member, NodeId};
use devts_store::__private::{Download, Section};
use devts_store::{RemoteStore, Store};
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(super) const LOG_TARGET: &str = "devts_nodes::backup";

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which an operation polls the nodes while it waits for them.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// Returns whether this is the kind of a `Kv` or a `Store`, which have their own requests for backups.
pub(super) fn is_map_or_store(kind: &str) -> bool {
    Section::is_map_kind(kind) || Store::is_kind(kind)
}

/// A client that backs up, restores and recovers the data of a cluster. It works on any node, including a
/// guest.
///
/// # Examples
///
/// ```
/// use devts_nodes::Services;
/// use devts_nodes::backup::Backup;
///
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let old_process = devts::Process::temporary()?;
/// # let new_process = devts::Process::temporary()?;
/// let old = Services::start(&old_process).await?;
/// old.kv().put("drink", "tea").await?;
/// let file = old.backups().take().await?.into_bytes();
///
/// let new = Services::start(&new_process).await?;
/// new.backups().restore(&Backup::from_bytes(file)?).await?;
/// assert!(new.kv().get("drink").await?.is_some());
/// # old_process.stop().await?; new_process.stop().await }) }
/// ```
///
/// # Cancel safety
///
/// Taking a backup has no side effects. A restore or a recovery that is dropped can leave a store without a
/// quorum until the operation is repeated. Each store keeps the files of its previous replica, except those
/// of a [`DiskMachine`](devts_store::DiskMachine).
///
/// # Backing up to object storage
///
/// `upload` and `download` stand for the client of your object storage. Without `Services`, use
/// `Backups::new(store.node())` and `store.lease("backup")` in the same way.
///
/// ```no_run
/// use devts::Result;
/// use devts_nodes::Services;
/// use devts_nodes::backup::Backup;
/// use std::time::Duration;
///
/// async fn upload(name: &str, file: &[u8]) -> Result { todo!("PUT {} bytes to {name}", file.len()) }
/// async fn download(name: &str) -> Result<Vec<u8>> { todo!("GET {name}") }
///
/// /// Call this at startup, on every instance.
/// fn back_up_hourly(services: &Services) -> Result {
///     let backups = services.backups();
///     let hourly = services.lease("backup").schedule("0 * * * *", "UTC")?;
///     // Without a timeout, an upload that hangs would hold up all later backups.
///     hourly.timeout(Duration::from_secs(1800)).spawn(move |_lease, due| {
///         let backups = backups.clone();
///         async move { upload(&format!("shop/{due}"), &backups.take().await?.into_bytes()).await }
///     });
///     Ok(())
/// }
///
/// /// Call this on one instance when an operator asks for it, for example from an admin route.
/// async fn restore(services: &Services, name: &str) -> Result {
///     let backup = Backup::from_bytes(download(name).await?)?;
///     println!("{}", services.backups().restore(&backup).await?);
///     Ok(())
/// }
/// ```
///
/// `take` and `from_bytes` hold the whole backup in memory. For a large store, use `take_into` and `open`,
/// which work on a file.
#[derive(Clone, Debug)]
pub struct Backups {
    pub(super) cluster: Cluster,
    pub(super) timeout: Duration,
    pub(super) only: Option<String>,
    pub(super) preferred: SocketAddr,
    pub(super) progress: Option<Callback>,
}

impl Backups {
    /// Creates a client for all nodes of the cluster.
    pub fn new(cluster: &Cluster) -> Backups {
        Backups {
            cluster: cluster.clone(),
            timeout: DEFAULT_TIMEOUT,
            only: None,
            preferred: cluster.address(),
            progress: None,
        }
    }

    /// Sets the timeout of each request, and of the wait for a ready node. Default: 10 s.
    ///
    /// A transfer makes one request per MiB, and has no time limit as a whole. It continues after an
    /// outage of up to 20 s.
    #[must_use]
    pub fn within(mut self, timeout: Duration) -> Backups {
        self.timeout = timeout;
        self
    }

    /// Restricts all operations to the nodes of one [kind](devts::Node::kind), such as `kv`, `kv#carts`
    /// or `raft-store/queues`.
    #[must_use]
    pub fn only(mut self, kind: impl Into<String>) -> Backups {
        self.only = Some(kind.into());
        self
    }

    /// Reads from the nodes at this address where possible. Default: the address of the calling node.
    #[must_use]
    pub fn prefer(mut self, instance: SocketAddr) -> Backups {
        self.preferred = instance;
        self
    }

    /// Calls `report` every few seconds during a long transfer, check or install, with a line for an operator
    /// such as `uploading raft-store/sql: 512.0 MiB of about 4800.0 MiB`. It also gets warnings, such as what
    /// is left of an incomplete restore. The callback must not block.
    #[must_use]
    pub fn on_progress(mut self, report: impl Fn(&str) + Send + Sync + 'static) -> Backups {
        self.progress = Some(Callback(Arc::new(report)));
        self
    }

    /// Runs blocking work on a backup file.
    pub(super) async fn with_file<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, BackupError> {
        unblock_disk(&self.cluster, work).await.map_err(|error| BackupError::file(&error))
    }

    pub(super) fn download(&self, node: NodeId, is_stale: bool) -> Download {
        Download::new(RemoteStore::new(&self.cluster, node).within(self.timeout), is_stale)
    }

    pub(super) fn includes(&self, kind: &str) -> bool {
        self.only.as_ref().is_none_or(|only| only == kind)
    }

    /// Returns the kinds of the running stores that this client operates on.
    pub(super) fn store_kinds(&self) -> BTreeSet<String> {
        let view = self.cluster.view();
        let kinds = view.iter().map(|member| &member.kind);
        kinds.filter(|kind| Store::is_kind(kind) && self.includes(kind)).cloned().collect()
    }

    /// Returns the members of a kind, starting with the preferred one.
    pub(super) fn members(&self, kind: &str) -> Vec<Member> {
        let view = self.cluster.view();
        let mut members: Vec<Member> = view.iter().filter(|member| member.kind == kind).cloned().collect();
        members.sort_by_key(|member| member.address != self.preferred);
        members
    }

    /// Returns a member of a kind that has its state. Waits for the first one until the timeout.
    pub(super) async fn ready_replica(&self, kind: &str) -> Result<NodeId, BackupError> {
        let deadline = self.cluster.now().saturating_add(self.timeout);
        loop {
            if let Some(member) = self.members(kind).iter().find(|member| member.ready) {
                return Ok(member.id);
            }
            if self.cluster.now() >= deadline {
                return Err(BackupError::Down { kind: kind.into() });
            }
            self.cluster.sleep(POLL).await;
        }
    }
}
