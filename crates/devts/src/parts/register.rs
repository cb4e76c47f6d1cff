//! Adds the handlers and hooks of a part to the table of its node.

use super::handle::{LOG_TARGET, PartHandle, Registration, Route, Routes};
use super::pacing::PeerBacklogs;
use super::part::{Part, PartEvents};
use super::prefixed::{PartName, Prefixed};
use crate::api::context::Context;
use crate::api::event_reader::EventReader;
use crate::api::events::{Events, PartHooks, Runner};
use crate::api::node::{Answer, Node};
use crate::api::outcome::{Failure, reject};
use crate::api::turn::BoxTurn;
use crate::error::{Error, Result};
use crate::members::member::PeerEvent;
use crate::message::event::{Event, Older};
use devts_proto::Life;
use devts_proto::claim::GUEST;
use log::Level;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const TICK: Duration = Duration::from_secs(1);

type Handler<P, E> = fn(&mut P, E, Life, &PartHandle<P>) -> <E as Event>::Reply;

impl<N: Node> Events<N> {
    /// Registers the [`Part`] in one field of the node, under the wire name `Name::NAME`.
    ///
    /// `#[devts::node("kind", parts(field = "name"))]` generates this call.
    pub fn part<Name: PartName, P: Part>(&mut self, field: fn(&mut N) -> &mut P) {
        let place = Arc::new(Place { field, handle: OnceLock::new() });
        let mut table = Table::<N, P, Name> { events: self, place, routes: Vec::new(), name: PhantomData };
        P::events(&mut table);
        let Table { place, routes, .. } = table;
        let backlogs = PeerBacklogs::default();
        let registration =
            Arc::new(Registration { name: Name::NAME, node_kind: N::kind(), routes, backlogs });
        self.parts.push(Box::new(Hooks { place, registration }));
    }
}

/// Where the handlers and hooks of a part find it.
struct Place<N, P> {
    field: fn(&mut N) -> &mut P,
    /// Set once the node has joined.
    handle: OnceLock<PartHandle<P>>,
}

struct Table<'a, N, P, Name> {
    events: &'a mut Events<N>,
    place: Arc<Place<N, P>>,
    routes: Routes,
    name: PhantomData<Name>,
}

impl<N: Node, P: Part, Name: PartName> PartEvents<P> for Table<'_, N, P, Name> {
    fn event<E: Event>(&mut self, handler: Handler<P, E>) {
        self.routes.push(Box::new(Route::<E>::new::<Name>()));
        let mut versions = Versions { table: self, handler };
        versions.version::<E>();
        E::older(&mut versions);
    }
}

/// Registers one handler for several versions of `E`.
struct Versions<'a, 'b, N, P, Name, E: Event> {
    table: &'a mut Table<'b, N, P, Name>,
    handler: Handler<P, E>,
}

impl<N: Node, P: Part, Name: PartName, E: Event> Older<E> for Versions<'_, '_, N, P, Name, E> {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        self.table.events.typed::<Prefixed<Name, O>>(Box::new(PartRunner::<N, P, E, O> {
            place: self.table.place.clone(),
            handler: self.handler,
            name: Prefixed::<Name, E>::NAME,
            version: PhantomData,
        }));
    }
}

/// Runs a part's handler of `E` for events of type `O`, which is `E` itself or an older version of it.
struct PartRunner<N, P, E: Event, O> {
    place: Arc<Place<N, P>>,
    handler: Handler<P, E>,
    name: &'static str,
    version: PhantomData<fn(O)>,
}

impl<N: Node, P: Part, E: Event + From<O>, O: Event> Runner<N> for PartRunner<N, P, E, O> {
    fn run<'a>(&'a self, node: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a> {
        Box::pin(async move {
            while let Some(event) = cx.next(EventReader::next::<O>) {
                cx.core().turn_counter.beat();
                let result = event.map_err(Failure::Decode).and_then(|event| {
                    // Only emitted events are handled before the join, and a part emits none.
                    let early = || Failure::Handler(Error::msg("an event of a part must not be emitted"));
                    let handle = self.place.handle.get().ok_or_else(early)?;
                    let part = (self.place.field)(node);
                    Ok(Answer::Now((self.handler)(part, E::from(event), cx.origin(), handle)))
                });
                if let Err(failure) = cx.settle(result) {
                    reject(node, cx, self.name.into(), failure).await;
                }
                if cx.must_yield() {
                    return;
                }
            }
        })
    }
}

struct Hooks<N, P> {
    place: Arc<Place<N, P>>,
    registration: Arc<Registration>,
}

impl<N, P> Hooks<N, P> {
    fn handle(&self) -> &PartHandle<P> {
        self.place.handle.get().expect("`peer` and `stopping` run after `joined`")
    }
}

impl<N: Node, P: Part> PartHooks<N> for Hooks<N, P> {
    fn starting(&self, node: &mut N, cx: &Context<N>) {
        (self.place.field)(node).starting(cx);
    }

    fn joined<'a>(&'a self, node: &'a mut N, cx: &'a mut Context<N>) -> BoxTurn<'a, Result> {
        Box::pin(async move {
            if cx.kind() == GUEST {
                let text = format!(
                    "part `{}` runs on a guest, to which members send nothing: it can publish messages and list \
                     the entries as of its join, but gets no later messages or changes, and members do not see \
                     its entries. For those, join without `.guest()`",
                    self.registration.name
                );
                cx.core().log_line(Level::Warn, LOG_TARGET, text);
            }
            let field = self.place.field;
            let handle = PartHandle::new(cx.handle(), cx.origin(), field, self.registration.clone());
            let handle = self.place.handle.get_or_init(|| handle).clone();
            field(node).joined(&handle).await?;
            cx.every(TICK, move |node, _| field(node).tick(&handle));
            Ok(())
        })
    }

    fn peer(&self, node: &mut N, event: &PeerEvent) {
        use PeerEvent::{Failed, Joined, Left, Rejoined, Updated};
        if let Joined(member) | Updated(member) | Left(member) | Failed(member) | Rejoined(member) = event
            && member.kind == self.handle().peer_kind()
        {
            (self.place.field)(node).peer(event, self.handle());
        }
    }

    fn stopping(&self, node: &mut N) {
        (self.place.field)(node).stopping(self.handle());
    }
}
