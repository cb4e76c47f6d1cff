//! Keeps the events that this binary cannot read, and handles those that another binary has kept.

use crate::api::event_reader::EventReader;
use crate::dispatch::Dispatch;
use crate::dispatch::table::Handler;
use crate::event_set::Gap;
use crate::unread::{KeptEvent, MAX_KEPT_BYTES};
use bytes::Bytes;
use devts_codec::encode::{Codec, codec_id, has_field_names};
use devts_proto::Life;
use log::Level;

impl Dispatch {
    /// Returns whether the current turn has events that a replicated state could depend on.
    fn is_replicating(&mut self) -> bool {
        self.hooks.snapshot && self.hooks.restore && self.node.turn().reader.is_run()
    }

    pub(in crate::dispatch) fn is_replica(&self, origin: Life) -> bool {
        self.core.origins.kind(origin).is_some_and(|kind| kind.is_same_kind(self.core.origins.own()))
    }

    /// Returns whether the origin or a current member is a replica that handles this unhandled type.
    fn is_handled_by_replica(&self, origin: Life, ty: u16) -> bool {
        let is_member =
            |life: Life| self.core.views.view().member(life.node).is_some_and(|member| member.life() == life);
        self.targets.replicas_handling(origin, ty).any(|replica| replica == origin || is_member(replica))
    }

    /// Keeps the events of the current turn, which have no handler, if another release has one. Most nodes
    /// handle only some of a cluster's events on purpose.
    pub(in crate::dispatch) fn keep_unhandled(&mut self, origin: Life, ty: u16) {
        let Some(target) = self.targets.get(Some(origin), ty) else { return };
        if self.core.is_replay() && self.unreadable.no_handler(target) {
            return self.keep_events(origin, ty, |_| true);
        }
        let is_handled = self.is_handled_by_replica(origin, ty);
        if !is_handled && !self.targets.has_outdated_handler(origin, ty) {
            return;
        }
        if !self.targets.may_be_emitted_twice(origin, ty) {
            self.keep_events(origin, ty, |_| true);
        } else if is_handled {
            // Handling it later could repeat the effect of its twin.
            self.note_partial("an event that is emitted in two versions");
        }
    }

    /// Keeps events of the current turn. `is_wanted` gets their positions in the batch, starting at 1.
    pub(in crate::dispatch) fn keep_events(
        &mut self,
        origin: Life,
        ty: u16,
        is_wanted: impl Fn(u32) -> bool,
    ) {
        let is_replicating = self.is_replicating();
        let Some(target) = self.targets.get(Some(origin), ty).filter(|_| is_replicating) else { return };
        let mut has_room = true;
        for (position, body) in
            self.node.turn().reader.positioned().filter(|(position, _)| is_wanted(*position))
        {
            has_room &= self.unread.keep(KeptEvent {
                origin,
                number: self.core.outcomes.number_after(position),
                name: target.ty.name.clone(),
                version: target.ty.version,
                codec: target.ty.codec,
                fingerprint: target.fingerprint.hash,
                body: Bytes::copy_from_slice(&body), // a slice would keep the whole batch alive
                is_tried: true,
            });
        }
        let what = format!("event `{}` version {}", target.ty.name.escape_debug(), target.ty.version);
        if !has_room {
            self.unreadable.has_dropped = true;
            let text = format!(
                "the unread events exceed {} MiB, so only a complete replica can supply further ones: finish \
                 the upgrade",
                MAX_KEPT_BYTES >> 20
            );
            self.core.log_problem(Level::Error, "devts::node", "too many unread", text);
        }
        self.note_unread(&what, has_room);
        self.unread_changed();
    }

    /// Records that the events of the current turn were handled without some of their fields. Nodes of other
    /// kinds often read only the fields that they need.
    #[cold]
    pub(in crate::dispatch) fn note_dropped_fields(&mut self, origin: Life, ty: u16, name: &str) {
        if self.is_replica(origin) && self.targets.is_handled_by(origin, ty) {
            self.note_partial(&format!("a field of event `{name}`"));
        }
    }

    fn note_partial(&mut self, what: &str) {
        if self.is_replicating() {
            let turn = self.node.turn();
            for (position, _) in turn.reader.positioned() {
                let number = self.core.outcomes.number_after(position);
                self.unread.add_partial(Gap { origin: turn.from, first: number, last: number });
            }
            self.note_unread(what, false);
            self.unread_changed();
        }
    }

    pub(in crate::dispatch) fn has_handler_for_any(&self, events: &[KeptEvent]) -> bool {
        events.iter().any(|event| find_handler(&self.targets.handlers, event).is_some())
    }

    pub(super) async fn handle_kept_events(&mut self) {
        for event in self.unread.take_events() {
            if event.is_tried || self.ended.is_some() || !self.handle_kept(&event).await {
                self.unread.keep(KeptEvent { is_tried: true, ..event });
            }
        }
    }

    /// Returns whether a handler has run.
    async fn handle_kept(&mut self, event: &KeptEvent) -> bool {
        let Some((handler, codec)) = find_handler(&self.targets.handlers, event) else { return false };
        self.turn(Some(event.origin), "an unread event", |node| {
            node.turn().codec = codec;
            node.turn().reader = EventReader::single(event.body.clone());
            node.handle(handler)
        })
        .await;
        let turn = self.node.turn();
        let has_run = turn.undecodable.take().is_none();
        if has_run && turn.reader.has_dropped_fields() {
            self.unread.add_partial(event.range());
        } else if has_run && !self.hooks.merge && !self.hooks.events_commute {
            self.unread.add_late(event.range());
            let text = format!(
                "handling events `{}` out of order: an earlier release could not read them",
                event.name
            );
            self.core.log_problem(Level::Warn, "devts::node", "late", text);
        }
        if self.scheduler.is_out_of_time() {
            self.yield_during_replay().await;
        }
        has_run
    }
}

fn find_handler(handlers: &[Handler], event: &KeptEvent) -> Option<(usize, Codec)> {
    handlers.iter().enumerate().find_map(|(index, handler)| {
        let ours =
            handler.typed.filter(|ours| handler.name == event.name && ours.version == event.version)?;
        let fits = has_field_names(ours.codec) || ours.fingerprint.hash == event.fingerprint;
        (fits && codec_id(ours.codec) == event.codec).then_some((index, ours.codec))
    })
}
