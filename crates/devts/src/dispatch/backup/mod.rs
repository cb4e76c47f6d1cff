//! Serves [`BackupRequest`]s, so that the state of every node can be backed up and restored.
//!
//! A restore installs the backup on one replica, which starts a new generation. The other replicas get it
//! through state transfer (`transfer::generations`).

mod install;
mod transfers;

use super::Dispatch;
use super::encoding::encode_in_background;
use crate::api::reply::Replier;
use crate::event_set::{EventSet, Gap, describes_lineage};
use crate::message::backup::{BackupRequest, BackupResponse, Position, Report, SavedState};
use crate::message::event;
use crate::queues::command::Command;
use crate::queues::mailbox::Item;
use devts_proto::NodeId;
use devts_proto::engine::Outcome;
use install::InitialState;
use std::collections::VecDeque;
use transfers::Transfers;

const MAX_PIECE: usize = 1 << 20;

/// A response, or the reason for a refusal.
type Served = Result<BackupResponse, String>;

#[derive(Default)]
pub(super) struct Backups {
    /// Each request has an `Item::Backup` in the mailbox, which no later call overtakes.
    requests: VecDeque<(BackupRequest, Replier)>,
    transfers: Transfers,
    /// Whether the node has applied a state, or has run a handler.
    pub(super) has_earlier_data: bool,
    initial: Option<InitialState>,
}

impl Dispatch {
    /// Queues the current call as an item of its own, because hooks cannot run within a batch of calls.
    pub(super) fn receive_backup_request(&mut self, replier: Replier) {
        let body = self.node.turn().reader.body();
        let Some(Ok(request)) = body.map(event::decode::<BackupRequest, BackupRequest>) else {
            return replier.refuse(Outcome::Remote, "cannot decode the request");
        };
        self.backups.requests.push_back((request, replier));
        self.core.mailbox.push(Item::Backup);
    }

    pub(super) async fn serve_backup_request(&mut self) {
        let (request, replier) = self.backups.requests.pop_front().expect("each item has a request");
        let transfers = &self.backups.transfers;
        let ended = match request {
            BackupRequest::Read { transfer, .. }
            | BackupRequest::Verify { transfer }
            | BackupRequest::Install { transfer, .. } => transfers.outcome(transfer),
            _ => None,
        };
        if let Some(served) = ended {
            return respond(replier, served);
        }
        let served = match request {
            BackupRequest::Survey => Ok(BackupResponse::Report(self.backup_report())),
            _ if !self.hooks.snapshot || !self.hooks.restore => {
                Err("the node has no `snapshot` and `restore` hooks".into())
            }
            BackupRequest::Check { schema } => self.check_backup(&schema).await,
            BackupRequest::Save { after } | BackupRequest::Install { after, .. }
                if self.is_behind(&after) =>
            {
                Ok(BackupResponse::Behind)
            }
            BackupRequest::Install { generation, .. } if self.event_set.generation() < generation => {
                Ok(BackupResponse::Behind)
            }
            BackupRequest::Save { .. } => return self.save_state(replier),
            BackupRequest::Read { transfer, offset } => transfers.read(transfer, offset, self.max_piece()),
            BackupRequest::Create => Ok(transfers.start(&self.core, self.requester(&replier), Vec::new())),
            BackupRequest::Write { transfer, piece } => transfers.append(transfer, &piece),
            BackupRequest::Verify { transfer } => {
                let served = self.verify_backup(transfer).await;
                self.backups.transfers.end(transfer, served)
            }
            BackupRequest::Install { transfer, mode, .. } => {
                let served = self.install_backup(transfer, mode).await;
                self.backups.transfers.end(transfer, served)
            }
            BackupRequest::Follow { donor, generation } => {
                self.learn_generation(donor.origin(), generation);
                Ok(BackupResponse::Report(self.backup_report()))
            }
        };
        respond(replier, served);
    }

    fn backup_report(&self) -> Report {
        let life = self.life.expect("requests are held until the node has joined");
        let emitted = Position::new(life, self.core.outbox().count());
        Report {
            is_persistent: self.core.log.is_some() && self.hooks.snapshot && self.hooks.restore,
            can_merge: self.hooks.merge,
            is_empty: false,
            knows_initial_state: self.backups.initial.is_some(),
            missing_events: self.event_set.gaps.count().saturating_add(self.unread.count()),
            emitted,
            generation: self.event_set.generation(),
            is_durable: self.core.log.as_ref().is_none_or(|log| log.has_handled_events()),
            max_piece: self.max_piece() as u64,
        }
    }

    fn max_piece(&self) -> usize {
        (self.core.config.engine.max_message / 2).clamp(1, MAX_PIECE)
    }

    /// Returns whether events up to these positions are still to come.
    fn is_behind(&self, positions: &[Position]) -> bool {
        positions.iter().any(|position| match Some(position.origin()) == self.life {
            true => self.core.outbox().waiting_events().any(|(first, _)| first <= position.last),
            false => self.event_set.last(position.origin()) < position.last,
        })
    }

    fn requester(&self, replier: &Replier) -> NodeId {
        replier.request().map_or(self.core.node, |(life, _)| life.node)
    }

    fn save_state(&mut self, replier: Replier) {
        let mut events = self.without_ignored(self.applied_events(false));
        // The node's own queued events follow the backup. As gaps, no node could fill them after a restore.
        if let Some(origin) = self.life {
            events.trim_trailing_gap(Gap { origin, first: 1, last: events.last(origin) });
        }
        let EventSet { listed, gaps, .. } = events;
        let origins = self.event_set.forgotten.in_order().chain(listed);
        let saved = origins.filter(|(origin, last)| *last > 0 || describes_lineage(*origin));
        let positions = saved.map(|(origin, last)| Position::new(origin, last)).collect();
        // Kept events and states are a part of the backup.
        let missing_events = self.event_set.gaps.count().saturating_add(self.unread.uncovered().count());
        let snapshot = match self.take_snapshot(Ok) {
            Ok(snapshot) => snapshot,
            Err(why) => return respond(replier, Err(why)),
        };
        let core = self.core.clone();
        let transfers = self.backups.transfers.clone();
        let requester = self.requester(&replier);
        // A deferred request still counts against a limit once it is cancelled.
        if let Some((to, request)) = replier.request() {
            self.core.command(Command::Deferred { to, request });
        }
        self.core.tasks.spawn(async move {
            let describe = move |(state, schema)| {
                SavedState { schema, missing_events, positions, gaps }.append_to(state)
            };
            let saved = encode_in_background(&core, snapshot, describe).await;
            respond(replier, saved.map(|saved| transfers.start(&core, requester, saved)));
        });
    }
}

fn respond(replier: Replier, served: Served) {
    match served {
        Ok(response) => replier.answer(&response),
        Err(why) => replier.refuse(Outcome::Remote, &why),
    }
}
