//! Passes the trace context that is sent ahead of a message to the handler of that message.

use super::Dispatch;
use crate::sync::scope::Scope;
use crate::traces::{self, TraceContext};
use devts_proto::Life;
use devts_proto::sorted::SortedMap;

/// The trace context for the next message from each sender. The key is the sender (`None` is this node) and
/// whether the message is an emitted event. Events and calls of one sender can overtake each other, so they
/// are tracked separately.
pub(super) type TraceContexts = SortedMap<(Option<Life>, bool), TraceContext>;

impl Dispatch {
    /// Decodes the trace context events in the current batch, and saves the context for the sender's next
    /// message.
    pub(super) fn receive_trace_context(&mut self, origin: Option<Life>) {
        let reader = &mut self.node.turn().reader;
        let context = self.trace_contexts.entry((origin, reader.is_run())).or_default();
        while let Some(body) = reader.body() {
            context.receive(body);
        }
    }

    /// Returns the tracing span for the handler that is about to run.
    #[inline]
    pub(super) fn turn_scope(&mut self, origin: Option<Life>, event: &str, is_background: bool) -> Scope {
        let turn = self.node.turn();
        let parent = self.trace_contexts.remove(&(origin, turn.reader.is_run()));
        // The traces of replayed events were completed by a previous process.
        let parent = parent.filter(|_| !self.core.is_replay());
        traces::turn_scope(event, is_background, turn.from.node, self.core.node, parent)
    }
}
