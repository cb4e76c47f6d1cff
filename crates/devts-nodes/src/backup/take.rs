//! Takes a backup of all node kinds that the cluster has recorded, or that are running.

use super::client::{Backups, is_map_or_store};
use super::error::BackupError;
use super::file::Backup;
use super::progress::Progress;
use crate::hub::node::Hub;
use crate::kv::backup::{Export, SavedEntry};
use devts::__private::{ErasedFuture, founding};
use devts::errors::RequestError;
use devts::rt::File;
use devts::{Node, NodeId};
use devts_store::__private::resume::through_outage;
use devts_store::__private::{Archive, ArchiveWriter, Section};
use futures_util::future::join;
use std::collections::BTreeSet;

/// The node kinds of a cluster, divided by whether a backup includes them.
struct Selection {
    /// The stores and the maps, in the order of the file.
    included: Vec<String>,
    /// The kinds of users' nodes, which are included if they have a state on disk.
    others: Vec<String>,
    /// Each with the reason.
    omitted: Vec<(String, String)>,
}

impl Backups {
    /// Takes a backup in memory. Each store includes every write that was acknowledged before the call.
    ///
    /// The kinds are read one after the other, and a `Kv` in pages, while the cluster keeps serving.
    /// [`Backup::omitted`] names the running kinds that keep no data.
    ///
    /// # Errors
    ///
    /// Fails unless it can read every kind of which the cluster has had data, and that has not been
    /// [retired](Backups::retire). That includes a kind of which no node runs, a store without a quorum, an
    /// incomplete restore, and a state with gaps that a stopped replica may fill. It also fails if a second
    /// store of one kind has data, and one of its nodes responds within 2 s. [`only`](Backups::only) then
    /// backs up the other kinds one by one.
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
            match self.read_kinds(is_stale, file).await {
                Err(error) => Err(self.explain_missing_data(error).await),
                backup => backup,
            }
        })
    }

    async fn read_kinds(&self, is_stale: bool, file: Option<Box<dyn File>>) -> Result<Backup, BackupError> {
        self.refuse_incomplete_restore()?;
        let Selection { included, others, mut omitted } = self.select_kinds();
        let selected = BTreeSet::from_iter(included.iter().chain(&others).cloned());
        let mut states = Vec::new();
        for kind in others {
            let taken = self.take_state(&kind, is_stale).await?;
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
                self.add_store(writer, kind, source, is_stale).await?
            };
        }
        for (kind, saved) in states {
            writer = self.with_file(move || writer.add_state(kind, &saved).map(|()| writer)).await?;
        }
        self.refuse_incomplete_restore()?;
        self.refuse_late_kinds(&selected)?;
        Ok(Backup::read(self.with_file(move || writer.finish(omitted)).await?))
    }

    fn select_kinds(&self) -> Selection {
        let record = founding::record(&self.cluster);
        let view = self.cluster.view();
        // Guests and hubs store nothing.
        let running = view.iter().filter(|member| !member.is_guest()).map(|member| member.kind.as_str());
        let running = running.filter(|kind| kind.split('#').next() != Some(Hub::kind()));
        let kinds = BTreeSet::from_iter(record.kinds_with_data().chain(running).map(String::from));
        let (included, unselected): (Vec<_>, Vec<_>) =
            kinds.into_iter().partition(|kind| self.includes(kind));
        let with_reason = |kind: String| match self.has_recorded_data(&kind) {
            true => (kind, Archive::UNSELECTED_DATA.into()),
            false => (kind, "another kind was selected".into()),
        };
        let omitted = unselected.into_iter().map(with_reason).collect();
        let (mut included, others): (Vec<_>, _) =
            included.into_iter().partition(|kind| is_map_or_store(kind));
        // A store that finds no section of its kind restores the first one. That should be the store
        // of the instance that was addressed.
        included.sort_by_cached_key(|kind| {
            let first = self.members(kind).into_iter().next();
            (Section::is_map_kind(kind), first.map(|member| member.address) != Some(self.preferred))
        });
        Selection { included, others, omitted }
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
        let node = self.source_of_map(&kind).await?;
        let mut entries = Vec::new();
        self.export(node, |page| entries.extend(page)).await.map_err(BackupError::request(&kind))?;
        let encode = move || postcard::to_vec(&entries).expect("all lengths are known");
        self.with_file(move || writer.add_map(kind, &encode()).map(|()| writer)).await
    }

    /// Reads the map of a node in pages, in the order of its keys.
    pub(super) async fn export(
        &self,
        node: NodeId,
        mut receive: impl FnMut(Vec<SavedEntry>),
    ) -> Result<(), RequestError> {
        let mut after = None;
        loop {
            let request =
                || self.cluster.request(node, Export { after: after.clone() }).timeout(self.timeout);
            let page = through_outage(&self.cluster, request).await?;
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(last.key.clone());
            receive(page);
        }
    }
}
