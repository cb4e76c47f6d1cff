//! Erases the type of the user's node, so that dispatch is compiled once instead of once per node type.

use crate::api::context::Context;
use crate::api::events::{Entry, Events};
use crate::api::handle::{Job, NodeHandle};
use crate::api::node::Node;
use crate::api::state_hooks::{ApplyHook, DecodeFn, Decoded, Snapshot, StateHooks};
use crate::api::turn::{BoxTurn, Turn};
use crate::diagnostics::monitor::Turns;
use crate::error::Result;
use crate::event_set::Gap;
use crate::members::member::PeerEvent;
use crate::message::rejected::Rejected;
use crate::node_core::Core;
use crate::node_core::join_error::TableError;
use devts_codec::encode::with_state_depth;
use devts_proto::Life;
use devts_rt::Disk;
use std::any::Any;
use std::sync::Arc;

/// The type-erased hooks and handlers of a node. Dispatch runs the returned futures one at a time.
pub(crate) trait AnyNode: Send {
    fn joined(&mut self) -> BoxTurn<'_, Result>;
    fn peer(&mut self, event: PeerEvent) -> BoxTurn<'_>;
    fn gap(&mut self, gap: Gap) -> BoxTurn<'_>;
    fn rejected(&mut self, rejected: Rejected) -> BoxTurn<'_>;
    fn stopping(&mut self) -> BoxTurn<'_>;
    /// Runs the handler with index `handler` on the next unread events of the current batch.
    fn handle(&mut self, handler: usize) -> BoxTurn<'_>;
    /// Runs a closure that `with` or `call` has queued as an
    /// [`Item::Job`](crate::queues::mailbox::Item::Job).
    fn job(&mut self, job: Box<dyn Any + Send>) -> BoxTurn<'_>;

    fn snapshot(&mut self) -> Result<Snapshot>;
    /// Returns the decoder of the `merge` or `restore` hook, if that hook works in steps.
    fn decoder(&self, merging: bool) -> Option<DecodeFn>;
    /// Runs a hook that has no [decoder](AnyNode::decoder).
    fn apply_at_once(&mut self, merging: bool, state: &[u8]) -> Result;
    /// Runs one step of a hook that has a decoder, and returns the rest of the state.
    fn apply_step(&mut self, merging: bool, state: Decoded) -> Result<Option<Decoded>>;

    /// Returns the context of the running handler, hook or closure.
    fn turn(&mut self) -> &mut Turn;
    /// See [`Context::must_yield`].
    fn must_yield(&self) -> bool;
    /// Lets each registered monitor inspect the node's state, and publishes its shared state if `is_readable`
    /// is set. Called while no handler is running.
    fn after_turn(&mut self, is_readable: bool);
}

/// A node that is about to join.
pub(crate) struct NewNode {
    pub(crate) entries: Vec<Entry>,
    pub(crate) state_hooks: StateHooks,
    /// The problem with the node's event table that prevents it from joining, if any.
    pub(crate) fault: Option<TableError>,
    /// The directory of a store.
    pub(crate) directory: Option<Arc<dyn Disk>>,
    /// Builds the running node from the shared core and a random seed.
    pub(crate) host: Box<dyn FnOnce(Arc<Core>, u64) -> Box<dyn AnyNode> + Send>,
}

impl NewNode {
    pub(crate) fn new<N: Node>(mut node: N, mut events: Events<N>, turns: Turns<N>) -> NewNode {
        NewNode {
            fault: events.fault(),
            directory: node.__directory(),
            state_hooks: events.state_hooks(),
            entries: std::mem::take(&mut events.entries),
            host: Box::new(|core, seed| {
                let before = Life { node: core.node, boot: 0 };
                let cx = Context::new(NodeHandle::new(core), before, seed);
                events.parts.iter().for_each(|part| part.starting(&mut node, &cx));
                Box::new(TypedNode { node, cx, events, turns })
            }),
        }
    }
}

/// A node together with everything that is generic over its type.
struct TypedNode<N> {
    node: N,
    cx: Context<N>,
    events: Events<N>,
    turns: Turns<N>,
}

impl<N: Node> AnyNode for TypedNode<N> {
    fn joined(&mut self) -> BoxTurn<'_, Result> {
        Box::pin(async {
            // Parts start before the node's hook and stop after it, so that both hooks can use them.
            for part in &self.events.parts {
                part.joined(&mut self.node, &mut self.cx).await?;
            }
            self.node.joined(&mut self.cx).await
        })
    }

    fn peer(&mut self, event: PeerEvent) -> BoxTurn<'_> {
        Box::pin(async {
            self.events.parts.iter().for_each(|part| part.peer(&mut self.node, &event));
            self.node.peer(event, &mut self.cx).await;
            self.cx.turn.is_default_hook &= self.events.parts.is_empty();
        })
    }

    fn gap(&mut self, gap: Gap) -> BoxTurn<'_> {
        Box::pin(self.node.gap(gap, &mut self.cx))
    }

    fn rejected(&mut self, rejected: Rejected) -> BoxTurn<'_> {
        Box::pin(self.node.rejected(rejected, &mut self.cx))
    }

    fn stopping(&mut self) -> BoxTurn<'_> {
        Box::pin(async {
            self.node.stopping(&mut self.cx).await;
            self.events.parts.iter().rev().for_each(|part| part.stopping(&mut self.node));
            self.cx.turn.is_default_hook &= self.events.parts.is_empty();
        })
    }

    fn handle(&mut self, handler: usize) -> BoxTurn<'_> {
        self.events.runners[handler].run(&mut self.node, &mut self.cx)
    }

    fn job(&mut self, job: Box<dyn Any + Send>) -> BoxTurn<'_> {
        let job = job.downcast::<Job<N>>().expect("the job was queued for this node type");
        job(&mut self.node, &mut self.cx)
    }

    fn snapshot(&mut self) -> Result<Snapshot> {
        let hook = self.events.snapshot.as_ref().expect("the caller has checked that the hook exists");
        let node = &mut self.node;
        with_state_depth(&mut || {
            let node: &mut N = node; // a shared reference would need `N: Sync`
            (hook.take)(node)
        })
    }

    fn decoder(&self, merging: bool) -> Option<DecodeFn> {
        match apply_hook(&self.events, merging) {
            ApplyHook::AtOnce(_) => None,
            ApplyHook::InSteps(steps) => Some(steps.decode),
        }
    }

    fn apply_at_once(&mut self, merging: bool, state: &[u8]) -> Result {
        let ApplyHook::AtOnce(apply) = apply_hook(&self.events, merging) else {
            unreachable!("the hook has no decoder")
        };
        let node = &mut self.node;
        with_state_depth(&mut || apply(node, state))
    }

    fn apply_step(&mut self, merging: bool, state: Decoded) -> Result<Option<Decoded>> {
        let ApplyHook::InSteps(steps) = apply_hook(&self.events, merging) else {
            unreachable!("the hook has a decoder")
        };
        (steps.step)(&mut self.node, state)
    }

    fn turn(&mut self) -> &mut Turn {
        &mut self.cx.turn
    }

    fn must_yield(&self) -> bool {
        self.cx.must_yield()
    }

    fn after_turn(&mut self, is_readable: bool) {
        self.cx.publishers.iter().for_each(|publish| publish(&mut self.node, is_readable));
        self.turns.iter_mut().for_each(|sees| sees(&self.node));
    }
}

fn apply_hook<N>(events: &Events<N>, merging: bool) -> &ApplyHook<N> {
    let hook = if merging { &events.merge } else { &events.restore };
    hook.as_ref().expect("the caller has checked that the hook exists")
}
