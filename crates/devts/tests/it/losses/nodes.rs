//! Four kinds of nodes around a shop's orders. Each kind also emits events of its own, which the other kinds
//! do not handle.

use devts::handlers::Gap;
use devts::membership::Life;
use devts::{Builder, Cluster, Context, Event, Node, Process};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Emits the orders, and handles nothing.
    Shop,
    /// Has a state with a `merge` hook.
    Ledger,
    /// Has a state without a `merge` hook.
    Mailer,
    /// Has no state. Its handler has an effect outside of the process.
    Pager,
}

impl Kind {
    pub(super) fn has_state(self) -> bool {
        matches!(self, Kind::Ledger | Kind::Mailer)
    }

    pub(super) fn handles_events_of(self, emitter: Kind) -> bool {
        match emitter {
            Kind::Shop => self != Kind::Shop,
            _ => self == emitter && self.has_state(),
        }
    }
}

/// Identifies an event by its position in the records.
pub(super) type EventId = usize;
pub(super) type Events = BTreeSet<EventId>;
/// What the nodes that started empty have put into their states without an event: their boot numbers.
pub(super) type Imports = BTreeSet<u64>;

#[derive(Serialize, Deserialize, Event)]
#[event("shop.ordered")]
struct Ordered(EventId);

#[derive(Serialize, Deserialize, Event)]
#[event("ledger.booked")]
struct Booked(EventId);

#[derive(Serialize, Deserialize, Event)]
#[event("mailer.mailed")]
struct Mailed(EventId);

#[derive(Serialize, Deserialize, Event)]
#[event("pager.paged")]
struct Paged(EventId);

/// What the hooks and handlers of one process have seen. For a node with a state, `effects` and
/// `imports` are that state.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) effects: Events,
    pub(super) imports: Imports,
    pub(super) gaps: Vec<Gap>,
    /// The events that a state has applied twice.
    pub(super) repeated: Events,
    pub(super) merged_snapshots: usize,
}

#[derive(Clone, Default)]
pub(super) struct Probe {
    pub(super) seen: Arc<Mutex<Seen>>,
    /// Whether the node declares that all changes come from events, which makes checkpoints rare.
    pub(super) is_event_sourced: bool,
}

impl Probe {
    fn apply(&self, event: EventId) {
        let mut seen = self.seen.lock().unwrap();
        if !seen.effects.insert(event) {
            seen.repeated.insert(event);
        }
    }

    fn gap(&self, gap: Gap) {
        self.seen.lock().unwrap().gaps.push(gap);
    }
}

struct Shop(Probe);

#[devts::node("shop")]
impl Node for Shop {
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.0.gap(gap);
    }
}

/// A shop with data, which needs a state for that.
struct StoredShop(Probe);

#[devts::node("shop")]
impl Node for StoredShop {
    #[snapshot]
    fn snapshot(&self) -> u8 {
        0
    }
    #[restore]
    fn restore(&mut self, _: u8) {}
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.0.gap(gap);
    }
}

/// Defines a node whose state is the set of orders and of its own events that it has handled.
macro_rules! node_with_state {
    ($node:ident, $kind:tt, $own_event:ident, { $($other_hooks:tt)* }) => {
        struct $node(Probe);

        #[devts::node($kind)]
        impl Node for $node {
            #[on]
            fn ordered(&mut self, Ordered(event): Ordered) {
                self.0.apply(event);
            }
            #[on]
            fn own_event(&mut self, $own_event(event): $own_event) {
                self.0.apply(event);
            }
            #[snapshot]
            fn snapshot(&self) -> (Events, Imports) {
                let seen = self.0.seen.lock().unwrap();
                (seen.effects.clone(), seen.imports.clone())
            }
            #[restore]
            fn restore(&mut self, (effects, imports): (Events, Imports)) {
                let mut seen = self.0.seen.lock().unwrap();
                seen.effects = effects;
                seen.imports = imports;
            }
            async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
                if self.0.is_event_sourced {
                    cx.set_event_sourced();
                }
                let imports = &mut self.0.seen.lock().unwrap().imports;
                if imports.is_empty() {
                    imports.insert(life_of(cx).boot);
                }
                Ok(())
            }
            async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
                self.0.gap(gap);
            }
            $($other_hooks)*
        }
    };
}

node_with_state!(Ledger, "ledger", Booked, {
    #[merge]
    fn merge(&mut self, (effects, imports): (Events, Imports)) {
        let mut seen = self.0.seen.lock().unwrap();
        seen.effects.extend(effects);
        seen.imports.extend(imports);
        seen.merged_snapshots += 1;
    }
});

node_with_state!(Mailer, "mailer", Mailed, {});

struct Pager(Probe);

#[devts::node("pager")]
impl Node for Pager {
    #[on]
    fn ordered(&mut self, Ordered(event): Ordered) {
        self.0.seen.lock().unwrap().effects.insert(event);
    }
    async fn gap(&mut self, gap: Gap, _: &mut Context<Self>) {
        self.0.gap(gap);
    }
}

/// Applies the settings of a host to the builder of any kind of node.
pub(super) trait Settings {
    fn has_data(&self) -> bool;
    fn apply<N: Node>(&self, builder: Builder<N>) -> Builder<N>;
}

/// Joins a node of this kind. Returns `None` if the start fails.
pub(super) async fn join(
    process: &Process,
    kind: Kind,
    probe: Probe,
    settings: &impl Settings,
) -> Option<Cluster> {
    Some(match kind {
        Kind::Shop if settings.has_data() => {
            Cluster::clone(&*settings.apply(process.join(StoredShop(probe))).await.ok()?)
        }
        Kind::Shop => Cluster::clone(&*settings.apply(process.join(Shop(probe))).await.ok()?),
        Kind::Ledger => Cluster::clone(&*settings.apply(process.join(Ledger(probe))).await.ok()?),
        Kind::Mailer => Cluster::clone(&*settings.apply(process.join(Mailer(probe))).await.ok()?),
        Kind::Pager => Cluster::clone(&*settings.apply(process.join(Pager(probe))).await.ok()?),
    })
}

/// Emits the event of a node of this kind, and returns whether it was accepted.
pub(super) async fn emit(node: &Cluster, kind: Kind, event: EventId) -> bool {
    match kind {
        Kind::Shop => node.emit(Ordered(event)).await.is_ok(),
        Kind::Ledger => node.emit(Booked(event)).include_self().await.is_ok(),
        Kind::Mailer => node.emit(Mailed(event)).include_self().await.is_ok(),
        Kind::Pager => node.emit(Paged(event)).await.is_ok(),
    }
}

pub(super) fn life_of(node: &Cluster) -> Life {
    node.view().member(node.id()).expect("a node is in its own view").life()
}
