//! Reads a starting node's cluster record, and derives from its options whether it may start empty.

use super::options::Options;
use crate::data::{Journal, RecordFile, Recovered};
use crate::message::record::Holding;
use crate::node_core::founding::{Founding, FoundingSettings};
use crate::node_core::join_error::JoinError;
use crate::secure::Protection;
use crate::sync::on_disk;
use crate::text::address::is_loopback;
use crate::text::shell::quote;
use devts_proto::claim::GUEST;
use devts_proto::cluster_record::KindState;
use devts_proto::engine::Engine;
use devts_rt::{Disk, Runtime};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Reads the record of a store, which has not opened its `directory` yet.
pub(super) async fn read_record(
    runtime: &Arc<dyn Runtime>,
    directory: Arc<dyn Disk>,
) -> Result<RecordFile, JoinError> {
    let path = directory.directory_path().map(Path::to_path_buf).unwrap_or_default();
    let read = on_disk(runtime.clone(), move || RecordFile::read(&*directory)).await;
    read.map_err(|source| JoinError::Data { directory: path, source })
}

/// `data` is the node's open directory.
pub(super) fn prepare(
    runtime: &dyn Runtime,
    options: &Options,
    data: Option<&(Journal, Recovered)>,
    file: RecordFile,
) -> Founding {
    let mut settings = options.founding.clone().unwrap_or_else(|| settings_of_process(runtime, options));
    if let Some(is_allowed) = options.bootstrap {
        settings.creates_cluster = is_allowed;
        settings.forbids_new_kind = !is_allowed;
    }
    let holding = match data.filter(|_| options.data.is_some()) {
        None => Holding::Nothing,
        Some((_, stored)) if stored.has_data() => Holding::Data,
        Some(_) => Holding::Blank,
    };
    Founding::new(settings, Arc::new(file), holding, options.bootstrap == Some(true))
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
