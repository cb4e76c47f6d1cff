//! Takes a backup of all node kinds, and lists the kinds that it leaves out.

use super::client::{Backups, is_map_or_store};
use super::error::BackupError;
use super::file::Backup;
use super::progress::Progress;
use crate::hub::node::Hub;
use crate::kv::backup::{Export, SavedEntry};
use devts::__private::ErasedFuture;
use devts::errors::RequestError;
use devts::membership::GUEST;
use devts::remote::{KnownNode, NodeState};
use devts::rt::File;
use devts::{Node, NodeId};
use devts_store::internal::resume::through_outage;
use devts_store::internal::{ArchiveWriter, Section};
use futures_util::future::join;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of old instances that are queried for the nodes that are down, if the first ones do not
/// respond.
const MAX_QUERIED: usize = 3;

/// Whether a kind has a running node, or else how its last node has gone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KindState {
    /// The last node has left gracefully, as it does when a service stops using the kind.
    Left,
    Down,
    Running,
}

/// The node kinds of a cluster, divided by whether a backup includes them.
struct Selection {
    /// The stores and the maps, in the order of the file.
    included: Vec<String>,
    /// The kinds of users' nodes, which are included if they have a state on disk.
    others: Vec<String>,
    /// Each with the reason.
    omitted: Vec<(String, String)>,
    /// Those of `omitted` that may have data.
    missing: Vec<String>,
}

/// Returns how long ago a node departed, or the maximum if it did so before the queried member joined.
fn absence(node: &KnownNode) -> Duration {
    if matches!(node.state, NodeState::Member | NodeState::Suspected) {
        return Duration::ZERO;
    }
    node.gone_for.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).unwrap_or(Duration::MAX)
}

impl Backups {
    /// Takes a backup in memory. Each store includes every write that was acknowledged before the call.
    ///
    /// The kinds are read one after the other, and a `Kv` in pages, while the cluster keeps serving.
    /// [`Backup::omitted`] names the node kinds that are left out. That includes your own nodes if none of
    /// them responds, which is also logged. If the cluster has two stores of one kind, this backs up only one
    /// of them. It logs a warning if the other store has data, unless its nodes take over 2 s to respond.
    ///
    /// # Errors
    ///
    /// Fails if a store has no quorum, or if the last node of a `Kv` or `Store` has failed.
    /// [`only`](Backups::only) then backs up the other kinds one by one.
    pub async fn take(&self) -> Result<Backup, BackupError> {
        self.take_all(false, None).await
    }

    /// Takes a backup without needing a quorum, from the most recent replica of each store that is running.
    ///
    /// Writes that this replica has not received are missing. [`Part::index`](super::Part::index) says how
    /// far it has got. If two stores of one kind have data, this logs a warning and backs up the store of
    /// the [preferred](Backups::prefer) instance, even if that store is superseded.
    ///
    /// # Errors
    ///
    /// Fails if no running node of a store has a replica, or if a node does not respond.
    pub async fn take_stale(&self) -> Result<Backup, BackupError> {
        self.take_all(true, None).await
    }

    /// Like [`take`](Backups::take), but streams the backup into a file, so a store may be larger than
    /// memory.
    ///
    /// `file` must be open for reading and writing. It is overwritten, and fsynced at the end.
    ///
    /// ```no_run
    /// use std::fs::File;
    ///
    /// # async fn example(backups: devts_nodes::backup::Backups) -> devts::Result {
    /// backups.take_into(Box::new(File::create_new("monday.backup")?)).await?;
    ///
    /// let backup = backups.open(Box::new(File::open("monday.backup")?)).await?;
    /// backups.replace(&backup).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Also fails if the file cannot be written. After an error or a cancellation the file is not a valid
    /// backup, so do not pass the file of the previous backup.
    pub async fn take_into(&self, file: Box<dyn File>) -> Result<Backup, BackupError> {
        self.take_all(false, Some(file)).await
    }

    /// Like [`take_stale`](Backups::take_stale), but streams the backup into a file, as
    /// [`take_into`](Backups::take_into) does.
    ///
    /// # Errors
    ///
    /// Also fails if the file cannot be written.
    pub async fn take_stale_into(&self, file: Box<dyn File>) -> Result<Backup, BackupError> {
        self.take_all(true, Some(file)).await
    }

    #[inline(never)]
    fn take_all(
        &self,
        is_stale: bool,
        file: Option<Box<dyn File>>,
    ) -> ErasedFuture<'_, Result<Backup, BackupError>> {
        ErasedFuture::new(async move {
            let Selection { included, others, mut omitted, mut missing } = self.select_kinds().await?;
            let mut states = Vec::new();
            for kind in others {
                let taken = self.take_state(&kind, is_stale).await?;
                missing.extend(taken.is_missing_data.then(|| kind.clone()));
                omitted.extend(taken.omission.map(|reason| (kind.clone(), reason)));
                states.extend(taken.saved.map(|saved| (kind, saved)));
            }
            omitted.sort();
            if included.is_empty() && states.is_empty() {
                return Err(BackupError::NoNodes);
            }
            let mut writer = self.with_file(move || ArchiveWriter::new(file)).await?;
            for kind in included {
                writer = if Section::is_map_kind(&kind) {
                    self.add_map(writer, kind).await?
                } else {
                    let source = self.choose_source(&kind, is_stale).await?;
                    let writer = self.add_store(writer, kind.clone(), source.node, is_stale).await?;
                    if let Some(warning) = source.other_store {
                        self.warn(&warning);
                        missing.push(kind);
                    }
                    writer
                };
            }
            for (kind, saved) in states {
                writer = self.with_file(move || writer.add_state(kind, &saved).map(|()| writer)).await?;
            }
            Ok(Backup { archive: self.with_file(move || writer.finish(omitted)).await?, missing })
        })
    }

    async fn select_kinds(&self) -> Result<Selection, BackupError> {
        let kinds = self.known_kinds().await?;
        let has_store = !self.store_kinds().is_empty();
        let has_map = kinds.iter().any(|(kind, state)| {
            *state == KindState::Running && Section::is_map_kind(kind) && self.includes(kind)
        });
        let mut included = Vec::new();
        let mut omitted = Vec::new();
        let mut missing = Vec::new();
        for (kind, state) in kinds {
            let is_map = Section::is_map_kind(&kind);
            let reason = match state {
                _ if kind == GUEST || kind.split('#').next() == Some(Hub::kind()) => continue, // they store nothing
                KindState::Left if !self.includes(&kind) => continue,
                _ if !self.includes(&kind) => Some("another kind was selected"),
                KindState::Left if has_store || is_map && has_map || !is_map_or_store(&kind) => {
                    missing.push(kind.clone());
                    Some("all its nodes have stopped")
                }
                _ => None,
            };
            match reason {
                Some(reason) => omitted.push((kind, reason.into())),
                None => included.push(kind),
            }
        }
        let (mut included, others): (Vec<_>, _) =
            included.into_iter().partition(|kind| is_map_or_store(kind));
        // A store that finds no section of its kind restores the first one, and 0.1.0 always does.
        // That should be the store of the instance that was addressed.
        included.sort_by_cached_key(|kind| {
            let first = self.members(kind).into_iter().next();
            (Section::is_map_kind(kind), first.map(|member| member.address) != Some(self.preferred))
        });
        Ok(Selection { included, others, omitted, missing })
    }

    /// Returns all node kinds that the cluster remembers, so that a kind that is down is not overlooked.
    async fn known_kinds(&self) -> Result<BTreeMap<String, KindState>, BackupError> {
        let view = self.cluster.view();
        let mut kinds: BTreeMap<_, _> =
            view.iter().map(|member| (member.kind.clone(), KindState::Running)).collect();
        let mut nodes = self.known_nodes().await?;
        // Where the order is unknown, a failed node counts as the last, so that a crash is never mistaken
        // for a retirement.
        nodes.sort_by_key(|node| (absence(node), node.state == NodeState::Left));
        for node in nodes {
            let state = if node.state == NodeState::Left { KindState::Left } else { KindState::Down };
            kinds.entry(node.kind).or_insert(state);
        }
        Ok(kinds)
    }

    /// Returns the nodes that the oldest responding instance remembers. An instance can only order the
    /// departures that it has seen, and the oldest one has seen the most.
    async fn known_nodes(&self) -> Result<Vec<KnownNode>, BackupError> {
        let view = self.cluster.view();
        let mut members: Vec<_> = view.iter().filter(|member| !member.is_guest()).collect();
        members.sort_by_key(|member| member.boot);
        let mut addresses = BTreeSet::new();
        members.retain(|member| {
            addresses.insert(member.address)
                && (addresses.len() <= MAX_QUERIED || member.address == self.preferred)
        });
        let Some((last, earlier)) = members.split_last() else { return Err(BackupError::NoNodes) };
        let query_each = || async {
            for member in earlier {
                if let Ok(nodes) = self.cluster.nodes_of(member.id).await {
                    return Ok(nodes);
                }
            }
            self.cluster.nodes_of(last.id).await
        };
        through_outage(&self.cluster, query_each).await.map_err(BackupError::request(&last.kind))
    }

    async fn add_store(
        &self,
        mut writer: ArchiveWriter,
        kind: String,
        node: NodeId,
        is_stale: bool,
    ) -> Result<ArchiveWriter, BackupError> {
        let mut progress = Progress::start(self, format!("downloading {kind}"));
        let mut download = self.download(node, is_stale);
        let mut received = download.next_piece().await;
        let mut len = 0;
        loop {
            let (piece, is_last) = received.map_err(BackupError::request(&kind))?;
            len += piece.len() as u64;
            let write = self.with_file(move || writer.add_store_piece(&piece).map(|()| writer));
            if is_last {
                let mut writer = write.await?;
                return self.with_file(move || writer.end_store(kind).map(|()| writer)).await;
            }
            progress.report(len, download.estimated_len());
            let written;
            (written, received) = join(write, download.next_piece()).await;
            writer = written?;
        }
    }

    async fn add_map(&self, mut writer: ArchiveWriter, kind: String) -> Result<ArchiveWriter, BackupError> {
        let node = self.ready_replica(&kind).await?;
        let entries = self.export(node).await.map_err(BackupError::request(&kind))?;
        let encode = move || postcard::to_allocvec(&entries).expect("all lengths are known");
        self.with_file(move || writer.add_map(kind, &encode()).map(|()| writer)).await
    }

    async fn export(&self, node: NodeId) -> Result<Vec<SavedEntry>, RequestError> {
        let mut entries: Vec<SavedEntry> = Vec::new();
        loop {
            let after = entries.last().map(|entry| entry.key.clone());
            let request =
                || self.cluster.request(node, Export { after: after.clone() }).timeout(self.timeout);
            let page = through_outage(&self.cluster, request).await?;
            if page.is_empty() {
                return Ok(entries);
            }
            entries.extend(page);
        }
    }
}
