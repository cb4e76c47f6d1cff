//! Opens a node's data directory and loads the recovered events into the engine. `dispatch::replay` later
//! replays their turns.

use crate::api::state_hooks::StateHooks;
use crate::data::log::Log;
use crate::data::record::Run;
use crate::data::record_file::RecordFile;
use crate::data::roster::RosterFile;
use crate::data::{DataError, Identity, Journal, Owner, Recovered, copy_mark, when_unused};
use crate::event_set::is_marker;
use crate::members::kind::KindTag;
use crate::members::origins::Origins;
use crate::message::definitions;
use crate::node_core::join_error::JoinError;
use crate::start::options::{self, Options};
use crate::sync::on_disk;
use crate::text::date::format_utc;
use devts_proto::NodeId;
use devts_proto::claim::TypeEntry;
use devts_proto::engine::Engine;
use devts_rt::Runtime;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// With fewer stored bytes than this, a snapshot costs too little to be worth avoiding.
const SMALL_DATA: usize = 256 << 10;

/// Opens the directory of `Builder::data` or of `Builder::keep_id`. The latter holds a journal without
/// records.
pub(super) async fn open_directory(
    runtime: &Arc<dyn Runtime>,
    options: &Options,
) -> Result<Option<((Journal, Recovered), RecordFile)>, JoinError> {
    let Some(path) = options.data.as_ref().or(options.id_directory.as_ref()) else { return Ok(None) };
    let (journal, (stored, record)) =
        open(runtime, path, options::owner(options), options.config.join_timeout).await?;
    let location = runtime.disk_location(path);
    if options.data.is_none() && (stored.state.is_some() || !stored.event_set.is_empty()) {
        let advice = "to load it, use `data` instead of `keep_id`";
        log::warn!(target: "devts", "ignoring the state in {}: {advice}", location.display());
    }
    // If a volume is not mounted and a peer supplies the state, this line is the only hint.
    let found = match stored.last_boot(journal.identity().node) {
        0 if options.id_directory.is_some() && !stored.is_new => "the node's id".to_owned(),
        0 => "none yet".to_owned(),
        boot => format!("left by the process that started at {}", format_utc(Duration::from_micros(boot))),
    };
    log::info!(target: "devts", "data in {}: {found}", location.display());
    Ok(Some(((journal, stored), record)))
}

/// Opens the journal. If a previous process still holds its lock, waits up to `lock_timeout` for it to be
/// released.
async fn open(
    runtime: &Arc<dyn Runtime>,
    path: &Path,
    owner: Owner,
    lock_timeout: Duration,
) -> Result<(Journal, (Recovered, RecordFile)), JoinError> {
    let random = || super::identity::random(&**runtime);
    let new =
        Identity { node: NodeId::new(random()?.max(1)).expect("the value is nonzero"), disk: random()? };
    let directory = path.to_path_buf();
    let files = runtime.clone();
    // A relative path depends on the working directory, so messages show the resolved location.
    let location = runtime.disk_location(path);
    let opened =
        when_unused(runtime, &location, lock_timeout, move || read(&*files, &directory, &owner, new)).await;
    let (journal, (mut stored, record)) =
        opened.map_err(|source| JoinError::Data { directory: location.clone(), source })?;
    stored.is_new = journal.identity().disk == new.disk;
    journal.warn_of_leftovers(&location);
    Ok((journal, (stored, record)))
}

/// Explains a duplicate node id that was read from `directory` rather than configured, and marks that
/// directory as a copy.
///
/// This process has held the directory's lock, so the other one must have read the id from another copy. The
/// resulting error is not retryable: a clone that keeps retrying would take the id as soon as the original
/// restarts, and lock the original out.
pub(super) async fn refuse_copied_directory(
    runtime: Arc<dyn Runtime>,
    error: JoinError,
    directory: Option<PathBuf>,
) -> JoinError {
    let (&JoinError::IdInUse { address, .. }, Some(path)) = (&error, directory) else { return error };
    let directory = runtime.disk_location(&path);
    let files = runtime.clone();
    if let Err(error) = on_disk(runtime, move || copy_mark::set(&*files.disk(&path)?, address)).await {
        log::warn!(target: "devts", "cannot mark {} as a copy: {error}", directory.display());
    }
    JoinError::Data { directory, source: DataError::Copied { address } }
}

fn read(
    runtime: &dyn Runtime,
    path: &Path,
    owner: &Owner,
    new: Identity,
) -> Result<(Journal, (Recovered, RecordFile)), DataError> {
    let disk = runtime.disk(path).map_err(DataError::io("the directory"))?;
    copy_mark::check(&*disk)?;
    Journal::open_with(disk.clone(), owner, new, |found| {
        let mut stored = Recovered::read(found)?;
        let record = RecordFile::read(&*disk)?;
        stored.roster = RosterFile::read(&*disk)?;
        Ok((stored, record))
    })
}

/// Restores the engine and the kinds of the stored origins, and returns the write buffer that continues the
/// journal.
pub(super) fn resume(engine: &mut Engine, origins: &Origins, stored: &mut Recovered) -> Arc<Log> {
    for (origin, types) in &stored.types {
        if let Some(kind) = KindTag::in_table(types) {
            origins.classify(*origin, kind, false);
        }
    }
    let me = engine.me().life;
    engine.restore_emitters(std::mem::take(&mut stored.emitters));
    engine.restore_emitters(stored.later_emitters(me.node, me.boot));
    restore(engine, stored);
    let log = Log::after(stored);
    log.set_origins(engine.ended().collect(), engine.emitters());
    Arc::new(log)
}

/// Returns whether the node should catch up through the events that it has missed instead of a snapshot.
/// `own_types` is the type table of this process.
pub(super) fn prefers_events(
    stored: &Recovered,
    node: NodeId,
    own_types: &[TypeEntry],
    hooks: &StateHooks,
) -> bool {
    let mut own_tables = stored.types.iter().filter(|(life, types)| life.node == node && !types.is_empty());
    // The stored state lacks the effects of the events that the previous binary could not handle.
    let has_same_handlers = own_tables.next_back().is_some_and(|(_, previous)| {
        definitions::handled(previous) == definitions::handled(own_types)
            && !definitions::has_undecodable(previous)
    });
    let events = &stored.event_set;
    let is_complete = !events.is_empty() && !events.gaps.iter().any(|gap| events.is_recent(&gap));
    let bytes = stored.len + stored.state.as_ref().map_or(0, |state| state.bytes.len());
    // The others may run an earlier release, whose snapshot this node could neither restore nor merge.
    let mut handled = definitions::types_in(definitions::handled(own_types).unwrap_or_default());
    let may_refuse_snapshot = !hooks.merge && handled.any(|(ty, _)| ty.version > 1);
    has_same_handlers && is_complete && (hooks.events_commute || may_refuse_snapshot || bytes >= SMALL_DATA)
}

/// Loads the recovered positions and events into the engine. This node's disk may hold the only copy of these
/// events.
fn restore(engine: &mut Engine, stored: &mut Recovered) {
    engine.keep_data();
    if stored.is_new {
        return; // even if the members remember a process with this node's id, its state is lost
    }
    for Run { origin, first, count, events, .. } in stored.events.drain(..) {
        if !engine.restore_events(origin, first, count, &events) {
            engine.restore(&[(origin, first - 1)].into()); // the stored state covers the earlier events
            engine.restore_events(origin, first, count, &events);
        }
    }
    let mut positions = stored.event_set.listed.clone();
    positions.retain(|origin, _| !is_marker(*origin));
    engine.restore(&positions);
    stored.event_set.forgotten.in_order().for_each(|(origin, last)| engine.restore_forgotten(origin, last));
    stored.ages.iter().for_each(|(origin, age)| engine.restore_age(*origin, *age));
    stored.tracked_types().into_iter().for_each(|(origin, types)| engine.restore_types(origin, types));
}

#[cfg(test)]
mod tests {
    use super::{Engine, Recovered, restore};
    use crate::data::Found;
    use crate::data::record::{Records, StoredState};
    use crate::event_set::EventSet;
    use bytes::Bytes;
    use devts_proto::claim::put_event_header;
    use devts_proto::config::Config;
    use devts_proto::engine::Me;
    use devts_proto::{Instant, Life, NodeId};
    use std::time::Duration;

    #[test]
    fn recovery_advances_position_past_recorded_gaps_only() {
        let life = |boot| Life { node: NodeId::new(1).expect("it is not zero"), boot };
        let me = Me {
            life: life(2),
            address: ([127, 0, 0, 1], 1).into(),
            kind: "test".into(),
            info: Bytes::new(),
        };
        let mut engine = Engine::new(Instant::from_origin(Duration::ZERO), Config::default(), me, 1);
        let origin = life(1);
        let mut event = Vec::new();
        put_event_header(&mut event, 0, 0);
        let mut position = |state: Option<Bytes>, events: &[u64], gap: Option<(u64, u64)>| {
            let mut log = Records::default();
            for number in events {
                if let Some((first, last)) = gap.filter(|(_, last)| last + 1 == *number) {
                    log.gap(origin, first, last);
                }
                log.events(origin, *number, 1, &event);
            }
            let found = Found { state, commits: vec![log.bytes.into()] };
            restore(&mut engine, &mut Recovered::read(found).expect("all records are known"));
            engine.vector()[&origin]
        };
        assert_eq!(position(None, &[1, 5, 7], Some((2, 4))), 5, "event 6 is missing");
        let event_set = EventSet { listed: [(origin, 9)].into(), ..EventSet::default() };
        let state = StoredState { event_set, ..StoredState::default() }.encode();
        assert_eq!(position(Some(state.into()), &[8, 9, 11], None), 9, "event 10 is missing");
    }
}
