//! Reads a starting node's cluster record, and derives from its options whether it may start empty.

use super::options::Options;
use crate::data::record_file::RecordFile;
use crate::data::{DataError, Recovered};
use crate::message::record::Holding;
use crate::node_core::founding::{Founding, FoundingSettings};
use crate::node_core::join_error::JoinError;
use crate::secure::Protection;
use crate::sync::on_disk;
use crate::text::address::is_loopback;
use crate::text::shell::quote;
use devts_proto::claim::GUEST;
use devts_proto::cluster_record::{ClusterRecord, IdState, KindState};
use devts_proto::engine::Engine;
use devts_rt::{Disk, Runtime};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The depth to which a process's data directory is searched for cluster records. A storage engine may have
/// millions of files further down.
const MAX_DEPTH: usize = 2;

/// A store has a `store_directory`, which it has not opened yet. Any other node may have `opened` its own.
pub(super) async fn prepare(
    runtime: &Arc<dyn Runtime>,
    options: &Options,
    store_directory: Option<Arc<dyn Disk>>,
    opened: Option<(&Recovered, RecordFile)>,
) -> Result<Founding, JoinError> {
    let (holding, file) = match (store_directory, opened) {
        (Some(directory), _) => (Holding::Unknown, read_record(runtime, directory).await?),
        (None, Some((_, file))) if options.data.is_none() => (Holding::Nothing, file),
        (None, Some((stored, file))) => {
            (if stored.has_data() { Holding::Data } else { Holding::Blank }, file)
        }
        (None, None) => (Holding::Nothing, RecordFile::default()),
    };
    let is_first_node = options.founding.is_none();
    let is_unmarked = holding == Holding::Data && file.predates_ids();
    if let Some(directory) = options.process_data.clone()
        && (is_unmarked || (is_first_node && !file.latest().exists()))
    {
        let for_reading = runtime.clone();
        let kind = options.kind.clone();
        let found =
            on_disk(runtime.clone(), move || record_of_instance(&*for_reading, &directory, &kind)).await;
        let found = found.unwrap_or_default();
        if is_unmarked && found.id.state == IdState::Created {
            let directory = options.data.clone().unwrap_or_default();
            return Err(JoinError::Data { directory, source: DataError::NoRecord });
        }
        file.set_latest(found);
    }
    let mut settings = options.founding.clone().unwrap_or_else(|| settings_of_process(&**runtime, options));
    settings.is_first_node = is_first_node;
    if let Some(is_allowed) = options.bootstrap {
        settings.creates_cluster = is_allowed;
        settings.forbids_new_kind = !is_allowed;
    }
    Ok(Founding::new(settings, Arc::new(file), holding, options.bootstrap == Some(true)))
}

async fn read_record(runtime: &Arc<dyn Runtime>, directory: Arc<dyn Disk>) -> Result<RecordFile, JoinError> {
    let path = directory.directory_path().map(Path::to_path_buf).unwrap_or_default();
    let read = on_disk(runtime.clone(), move || RecordFile::read(&*directory)).await;
    read.map_err(|source| JoinError::Data { directory: path, source })
}

/// Merges the records in a process's data directory, unless they belong to different clusters. This blocks.
///
/// A first node without a record could otherwise create or join another cluster than that of the later nodes.
/// Without an id, only the entry of `kind` counts, because programs on a laptop can share a directory.
fn record_of_instance(runtime: &dyn Runtime, directory: &Path, kind: &str) -> Option<ClusterRecord> {
    let mut merged = ClusterRecord::default();
    for record in records_below(runtime, directory, MAX_DEPTH) {
        if merged.id.conflicts_with(record.id) {
            return None;
        }
        merged.id = merged.id.merged(record.id);
        let mut kinds = record.entries();
        kinds.retain(|(other, _)| record.id.state != IdState::Draft || other == kind);
        merged.merge_kinds(kinds);
    }
    Some(merged)
}

/// Errors are left to the node that opens a directory.
fn records_below(runtime: &dyn Runtime, directory: &Path, depth: usize) -> Vec<Arc<ClusterRecord>> {
    let Some(Ok(disk)) = runtime.has_directory(directory).then(|| runtime.disk(directory)) else {
        return Vec::new();
    };
    let mut records = Vec::from_iter(RecordFile::read(&*disk).map(|file| file.latest()));
    if depth > 0 {
        for name in disk.list().unwrap_or_default() {
            records.extend(records_below(runtime, &directory.join(name), depth - 1));
        }
    }
    records
}

fn settings_of_process(runtime: &dyn Runtime, options: &Options) -> FoundingSettings {
    let name = &options.config.engine.cluster;
    let mut access = options.security.as_ref().map(Protection::command_options).unwrap_or_default();
    if !name.is_empty() {
        access += &format!(" --cluster {}", quote(name));
    }
    let has_cluster = runtime.transport().has_simulated_cluster();
    FoundingSettings {
        is_local: options.security.is_none() && options.seeds.iter().all(|seed| is_loopback(seed)),
        is_first_in_world: has_cluster.is_some_and(|has_cluster| !has_cluster.load(Relaxed)),
        access,
        ..FoundingSettings::default()
    }
}

/// Passes the stored record to the engine.
pub(super) fn restore(engine: &mut Engine, founding: &Founding) {
    let kind = engine.me().kind.clone();
    engine.restore_cluster_record(&founding.file.latest(), !founding.settings.is_local && kind != GUEST);
    // The provisional id that this gives the data keeps it out of any cluster that was created with an id.
    if founding.holding() == Holding::Data && founding.file.predates_ids() {
        engine.record_kinds(&[(&kind, KindState::Founded)]);
    }
}
