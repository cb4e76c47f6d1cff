//! Routes the messages that every node serves by itself, without a handler.

use super::Dispatch;
use crate::message::applied::AppliedQuery;
use crate::message::backup::BackupRequest;
use crate::message::event::Event;
use crate::traces::TRACEPARENT;
use devts_proto::Life;
use devts_proto::claim::TypeEntry;

#[derive(Clone, Copy, Debug)]
pub(super) enum BuiltIn {
    /// The trace context of the sender's next message. It is emitted or sent.
    TraceContext,
    /// The request of an emitter that waits with `everywhere`.
    AppliedQuery,
    /// A step of a backup or a restore.
    Backup,
}

impl BuiltIn {
    pub(super) fn of(ty: &TypeEntry) -> Option<BuiltIn> {
        match ty.name.as_str() {
            TRACEPARENT => Some(BuiltIn::TraceContext),
            AppliedQuery::NAME if ty.version == AppliedQuery::VERSION => Some(BuiltIn::AppliedQuery),
            BackupRequest::NAME if ty.version == BackupRequest::VERSION => Some(BuiltIn::Backup),
            _ => None,
        }
    }
}

impl Dispatch {
    /// Serves the current message if it is built in, and returns whether it was. A built-in type that is used
    /// in another way, for example to open a channel, counts as unknown.
    #[inline(never)] // keeps the path to the handlers small
    pub(super) fn serve_built_in(&mut self, origin: Option<Life>, ty: u16) -> bool {
        let turn = self.node.turn();
        match self.targets.get(origin, ty).and_then(|target| target.built_in) {
            Some(BuiltIn::TraceContext) if turn.replier.is_none() && turn.opened.is_none() => {
                self.receive_trace_context(origin);
            }
            Some(BuiltIn::AppliedQuery) => {
                let Some(replier) = turn.replier.take() else { return false };
                self.receive_applied_query(origin, replier);
            }
            Some(BuiltIn::Backup) => {
                let Some(replier) = turn.replier.take() else { return false };
                self.receive_backup_request(replier);
            }
            Some(BuiltIn::TraceContext) | None => return false,
        }
        true
    }
}
