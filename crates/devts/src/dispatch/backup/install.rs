//! Checks a backup against this node, and installs it.

use super::Served;
use crate::api::state_hooks::Snapshot;
use crate::api::state_type::Fields;
use crate::dispatch::Dispatch;
use crate::dispatch::encoding::{encode_in_background, is_all_zeros};
use crate::dispatch::unread::Incoming;
use crate::error;
use crate::message::backup::{BackupResponse, Mode, Report, SavedState};
use crate::node_core::turn::{TurnMarker, guard};
use crate::sync::on_disk;
use crate::unread::Unread;
use log::Level;

/// The length and the checksum of an encoded state.
pub(super) type InitialState = (usize, u32);

fn digest(state: &[u8]) -> InitialState {
    (state.len(), crc32c::crc32c(state))
}

impl Dispatch {
    /// Records what a state without data looks like, if the node has started from nothing. It must be called
    /// right after the `joined` hook, before which the state may not be valid.
    pub(in crate::dispatch) fn note_initial_state(&mut self) {
        if self.core.log.is_some() && self.hooks.snapshot && !self.backups.has_earlier_data {
            // The first checkpoint reports a hook that fails.
            let encoded =
                guard(TurnMarker::new(&self.core), || self.node.snapshot().and_then(Snapshot::encode));
            let Ok(Ok((state, _))) = encoded else { return };
            let (len, checksum) = digest(&state);
            self.backups.initial = Some((len, checksum));
            self.note_len_of_state(state.len());
            if !self.hooks.merge && !is_all_zeros(&state) {
                self.event_set.note_initial_checksum(checksum);
            }
        }
    }

    /// Returns whether the state has no data. A node that has never seen its initial state recognizes only
    /// zeros and empty collections.
    async fn is_state_empty(&mut self) -> Result<bool, String> {
        let initial = self.backups.initial;
        if !self.unread.is_empty() {
            return Ok(false);
        }
        let snapshot = self.run_snapshot_hook(Ok)?;
        encode_in_background(&self.core, snapshot, move |(state, _)| match initial {
            Some(initial) => initial == digest(&state),
            None => is_all_zeros(&state),
        })
        .await
    }

    pub(super) async fn check_backup(&mut self, schema: &str) -> Served {
        self.check_backup_schema(schema)?;
        let is_empty = self.is_state_empty().await.unwrap_or(false);
        Ok(BackupResponse::Report(Report { is_empty, ..self.backup_report() }))
    }

    fn check_backup_schema(&self, schema: &str) -> Result<(), String> {
        self.hooks
            .versions
            .mismatch(schema)
            .map_or(Ok(()), |why| Err(format!("the state in the backup {why}")))
    }

    /// Takes an upload, and converts its state to this binary's version.
    async fn read_backup(&mut self, transfer: u64) -> Result<(SavedState, Incoming), String> {
        let uploaded = self.backups.transfers.take(transfer)?;
        let split = on_disk(self.core.runtime.clone(), move || SavedState::split(uploaded)).await;
        let (saved, mut state) = split.ok_or("the state is damaged, or is from a later release")?;
        self.check_backup_schema(&saved.schema)?;
        let unread = Unread::take_from(&mut state).map_err(|error| error::line(error.as_ref()))?;
        let events = saved.events().ranges();
        let incoming =
            self.read_incoming(state, events, unread).await.map_err(|error| error::line(error.as_ref()))?;
        Ok((saved, incoming))
    }

    pub(super) async fn verify_backup(&mut self, transfer: u64) -> Served {
        let (_, incoming) = self.read_backup(transfer).await?;
        Ok(BackupResponse::Verified { is_read_in_part: incoming.state.fields == Fields::More })
    }

    pub(super) async fn install_backup(&mut self, transfer: u64, mode: Mode) -> Served {
        let (saved, mut incoming) = self.read_backup(transfer).await?;
        incoming.discards_ours = mode == Mode::Replace;
        let merging = mode == Mode::Keep && !self.is_state_empty().await?;
        if merging && !self.hooks.merge {
            return Err("the node has received data in the meantime".into());
        }
        let len = incoming.state.bytes.len();
        let result = self.apply_incoming(merging, incoming).await;
        self.finish_turn(result)
            .ok_or("its hook has panicked")?
            .map_err(|error| error::line(error.as_ref()))?;

        // A backup is missing the later changes of its lineages, and no event shows those that calls have
        // made. So an old disk must merge this state, unless it cannot or is to be discarded.
        let adopts_lineages = mode == Mode::Replace || !self.hooks.merge;
        self.event_set.add_saved_events(self.life, saved.events(), adopts_lineages);
        self.note_change_without_event();
        self.event_set.start_generation(&self.core, mode == Mode::Keep);
        self.core.log.iter().for_each(|log| log.applied_snapshot(len));
        self.read_kept().await;
        self.checkpoint();
        self.announce_rank();
        let text =
            if merging { "merged a backup into the state" } else { "replaced the state with a backup" };
        self.core.log_line(Level::Info, "devts::node", text);
        Ok(BackupResponse::Report(self.backup_report()))
    }
}
