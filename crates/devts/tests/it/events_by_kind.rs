//! Tests `Builder::events_from` and `Builder::name`: nodes of other kinds and names do not disturb a node.

use crate::common::{ArcRuntime, Ledger, Note, Page, ledger, life, seeds, stop, until};
use devts::security::NoSecurity;
use devts::sim::Sim;
use devts::{Builder, Bytes, Context, Event, FeedItem, Node, NodeHandle};
use devts_fixtures::{SECOND, with_world};
use devts_sim::{Fault, Machine};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

on_every_runtime!(
    node_receives_only_its_own_kind_and_the_listed_ones,
    subscriber_gets_an_ignored_kind_if_the_node_has_no_handler,
    nodes_with_different_names_share_neither_events_nor_state,
);
in_virtual_time!(
    one_type_joins_with_two_different_states,
    kinds_that_contain_the_separator_still_exchange_events,
    invalid_name_is_refused,
    events_of_a_guest_are_not_ignored,
    default_of_a_type_applies_unless_the_option_is_set_or_the_node_is_a_guest,
    snapshots_pass_between_nodes_with_and_without_a_filter,
    node_that_skips_unhandled_events_gets_a_later_type_that_it_handles_or_follows,
    node_gets_the_unhandled_events_of_a_kind_that_its_process_lacks,
    hanging_handler_does_not_delay_emitters_of_another_kind,
    hanging_handler_does_not_delay_an_ignored_emitter_that_its_node_follows,
);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Event)]
#[event("chat.said")]
struct Said(Bytes);

#[derive(Serialize, Deserialize, Event)]
#[event("chat.hang")]
struct Hang;

fn said(text: &'static str) -> Said {
    Said(text.as_bytes().to_vec().into())
}

/// A node of another kind than `Ledger`, which handles none of its events.
#[derive(Default)]
struct Chat(usize);

#[devts::node("chat")]
impl Node for Chat {
    #[on]
    fn said(&mut self, _: Said) {
        self.0 += 1;
    }

    #[on]
    async fn hang(&mut self, _: Hang, cx: &mut Context<Self>) {
        cx.sleep(20 * SECOND).await;
    }
}

fn chat(runtime: &ArcRuntime, seed: std::net::SocketAddr) -> Builder<Chat> {
    devts::join(seed, Chat::default()).runtime(runtime.clone()).must_join()
}

async fn total(node: &NodeHandle<Ledger>) -> usize {
    node.with(|ledger, _| ledger.total()).await.unwrap()
}

async fn assert_no_gaps(node: &NodeHandle<Ledger>) {
    assert_eq!(node.with(|ledger, _| ledger.gaps.clone()).await.unwrap(), [""; 0]);
}

async fn node_receives_only_its_own_kind_and_the_listed_ones(runtime: ArcRuntime) {
    let closed = ledger(&runtime, ()).events_from(&[]).await.unwrap();
    let open = ledger(&runtime, closed.address()).events_from(&["chat"]).must_join().await.unwrap();
    let chat = chat(&runtime, closed.address()).await.unwrap();
    until(&runtime, async || chat.view().len() == 3).await;
    chat.emit(Note(1)).await.unwrap();
    until(&runtime, async || total(&open).await == 1).await;
    open.emit(Note(2)).await.unwrap();
    chat.send(closed.id(), Note(3)).await.unwrap();
    until(&runtime, async || total(&closed).await == 2).await;
    let from_chat = life(&chat);
    assert_eq!(closed.with(move |ledger, _| ledger.of(from_chat)).await.unwrap(), [3]);
    assert_no_gaps(&closed).await;
    stop([chat]).await;
    stop([open, closed]).await;
}

async fn subscriber_gets_an_ignored_kind_if_the_node_has_no_handler(runtime: ArcRuntime) {
    let closed = ledger(&runtime, ()).events_from(&[]).await.unwrap();
    let chat = chat(&runtime, closed.address()).await.unwrap();
    let mut notes = closed.follow::<Note>();
    until(&runtime, async || closed.view().len() == 2).await;
    let mut lines = closed.follow::<Said>();
    chat.emit(said("after")).await.unwrap();
    chat.emit(Note(1)).await.unwrap();
    chat.emit(said("last")).await.unwrap();
    assert_eq!(lines.next().await, Some(FeedItem::Item(said("after"))));
    assert_eq!(lines.next().await, Some(FeedItem::Item(said("last"))));
    closed.emit(Note(2)).include_self().await.unwrap();
    assert_eq!(notes.next().await, Some(FeedItem::Item(Note(2))));
    assert_eq!(total(&closed).await, 1);
    stop([chat]).await;
    stop([closed]).await;
}

async fn nodes_with_different_names_share_neither_events_nor_state(runtime: ArcRuntime) {
    let unnamed = ledger(&runtime, ()).await.unwrap();
    let named = |name| ledger(&runtime, unnamed.address()).name(name).must_join();
    unnamed.emit(Note(1)).include_self().await.unwrap();
    let likes = named("likes").await.unwrap();
    let views = named("views").await.unwrap();
    assert_eq!(likes.kind(), "ledger#likes");
    for (node, count) in [(&unnamed, 1), (&likes, 3), (&views, 4)] {
        for number in 0..count {
            node.emit(Note(number)).include_self().await.unwrap();
        }
    }
    let more_likes = named("likes").await.unwrap();
    likes.emit(Note(9)).include_self().await.unwrap();
    until(&runtime, async || total(&more_likes).await == 4).await;
    for (node, count) in [(&unnamed, 2), (&likes, 4), (&views, 4)] {
        assert_eq!(total(node).await, count, "{}", node.kind());
        assert_no_gaps(node).await;
    }
    stop([more_likes, views, likes, unnamed]).await;
}

/// Defines a node of the kind `set`, whose event and state have an element of the given type.
macro_rules! set {
    ($module:ident, $element:ty) => {
        mod $module {
            use super::*;

            #[derive(Serialize, Deserialize, Event)]
            #[event("set.add")]
            pub(super) struct Add(pub(super) $element);

            #[derive(Default)]
            pub(super) struct Set {
                pub(super) elements: Vec<$element>,
                pub(super) conflicts: usize,
            }

            #[devts::node("set")]
            impl Node for Set {
                #[on]
                fn add(&mut self, Add(element): Add) {
                    self.elements.push(element);
                }

                #[snapshot]
                fn snapshot(&self) -> Vec<$element> {
                    self.elements.clone()
                }

                #[restore]
                fn restore(&mut self, elements: Vec<$element>) {
                    self.elements = elements;
                }

                async fn peer(&mut self, event: devts::membership::PeerEvent, _: &mut Context<Self>) {
                    self.conflicts +=
                        usize::from(matches!(event, devts::membership::PeerEvent::Incompatible(_)));
                }
            }
        }
    };
}
set!(numbers, u64);
set!(words, String);

async fn one_type_joins_with_two_different_states(runtime: ArcRuntime) {
    let ids = devts::join((), numbers::Set::default()).runtime(runtime.clone()).await.unwrap();
    ids.emit(numbers::Add(7)).include_self().await.unwrap();
    let tags = devts::join(ids.address(), words::Set::default()).name("tags").runtime(runtime.clone());
    let tags = tags.must_join().await.unwrap();
    tags.emit(words::Add("tea".into())).include_self().await.unwrap();
    runtime.sleep(SECOND).await;
    assert_eq!(ids.with(|set, _| (set.elements.clone(), set.conflicts)).await.unwrap(), (vec![7], 0));
    assert_eq!(
        tags.with(|set, _| (set.elements.clone(), set.conflicts)).await.unwrap(),
        (vec!["tea".into()], 0)
    );
}

async fn kinds_that_contain_the_separator_still_exchange_events(runtime: ArcRuntime) {
    struct Shard;
    #[devts::node("ledger#1")]
    impl Node for Shard {}

    let node = ledger(&runtime, ()).await.unwrap();
    let shard = devts::join(node.address(), Shard).runtime(runtime.clone()).must_join().await.unwrap();
    shard.emit(Note(1)).await.unwrap();
    until(&runtime, async || total(&node).await == 1).await;
}

async fn invalid_name_is_refused(runtime: ArcRuntime) {
    for name in ["", "a b", "a#b", "../a", &"a".repeat(65)] {
        let error = ledger(&runtime, ()).name(name).await.unwrap_err().to_string();
        assert!(error.contains("`name`") && error.contains("1 to 64"), "{error}");
    }
}

async fn node_that_skips_unhandled_events_gets_a_later_type_that_it_handles_or_follows(runtime: ArcRuntime) {
    let process = devts::Process::from_vars([("DEVTS_SEEDS", "")]).unwrap();
    let writer = process.join(Ledger::default()).runtime(runtime.clone()).await.unwrap();
    let handler = process.join(Chat::default()).await.unwrap();
    let delivered = async || handler.stats().await.unwrap().counted.engine.events_delivered;
    for number in 0..10 {
        writer.emit(Note(number)).await.unwrap();
        runtime.sleep(SECOND).await;
    }
    runtime.sleep(SECOND).await;
    assert_eq!(delivered().await, 2, "the first events show that the node has no `rejected` hook");

    writer.emit(said("the first of its type")).await.unwrap();
    until(&runtime, async || handler.with(|chat, _| chat.0).await.unwrap() == 1).await;

    let subscriber = process.join(Chat::default()).name("follows").await.unwrap();
    for number in 10..15 {
        writer.emit(Note(number)).await.unwrap();
        runtime.sleep(SECOND).await;
    }
    runtime.sleep(SECOND).await;
    let mut notes = subscriber.follow::<Note>();
    writer.emit(Note(15)).await.unwrap();
    assert_eq!(notes.next().await, Some(FeedItem::Item(Note(15))));
}

/// The node may be the only one that can resend these events after all nodes of their kind have stopped.
async fn node_gets_the_unhandled_events_of_a_kind_that_its_process_lacks(runtime: ArcRuntime) {
    let writer = ledger(&runtime, ()).await.unwrap();
    ledger(&runtime, writer.address()).await.unwrap();
    let other_kind = chat(&runtime, writer.address()).await.unwrap();
    for number in 0..10 {
        writer.emit(Note(number)).await.unwrap();
        runtime.sleep(SECOND).await;
    }
    assert_eq!(other_kind.stats().await.unwrap().counted.engine.events_delivered, 10);
}

async fn events_of_a_guest_are_not_ignored(runtime: ArcRuntime) {
    let closed = ledger(&runtime, ()).events_from(&[]).await.unwrap();
    let guest = chat(&runtime, closed.address()).guest().await.unwrap();
    guest.emit(Note(1)).await.unwrap();
    until(&runtime, async || total(&closed).await == 1).await;
}

async fn default_of_a_type_applies_unless_the_option_is_set_or_the_node_is_a_guest(runtime: ArcRuntime) {
    struct Private(usize);
    #[devts::node("private")]
    impl Node for Private {
        const EVENTS_FROM: Option<&'static [&'static str]> = Some(&[]);

        #[on]
        fn note(&mut self, _: Note) {
            self.0 += 1;
        }
    }

    let emitter = ledger(&runtime, ()).await.unwrap();
    let join = || devts::join(emitter.address(), Private(0)).runtime(runtime.clone()).must_join();
    let closed = join().await.unwrap();
    let open = join().events_from(&["ledger"]).await.unwrap();
    let guest = join().guest().await.unwrap();
    runtime.sleep(SECOND).await;
    emitter.emit(Note(1)).await.unwrap();
    runtime.sleep(SECOND).await;
    for (node, count) in [(closed, 0), (open, 1), (guest, 1)] {
        assert_eq!(node.with(|private, _| private.0).await.unwrap(), count);
    }
}

async fn snapshots_pass_between_nodes_with_and_without_a_filter(runtime: ArcRuntime) {
    let mut donor = ledger(&runtime, ()).events_from(&[]).await.unwrap();
    let chat = chat(&runtime, donor.address()).await.unwrap();
    let talker = chat.clone();
    let _talking = chat.spawn(async move {
        while talker.emit(said("in flight")).await.is_ok() {
            talker.sleep(Duration::from_millis(3)).await;
        }
    });
    for round in 1..=4 {
        donor.emit(Note(0)).include_self().await.unwrap();
        let joiner = ledger(&runtime, chat.address()).must_join();
        let started = runtime.now();
        let joiner = if round % 2 == 0 { joiner.events_from(&[]) } else { joiner }.await.unwrap();
        assert!(runtime.now() - started < Duration::from_millis(100), "the donor waited for ignored events");
        assert_eq!(total(&joiner).await, round);
        std::mem::replace(&mut donor, joiner).stop().await.unwrap();
        runtime.sleep(SECOND).await;
        assert_no_gaps(&donor).await;
    }
}

/// Starts a ledger and a chat whose handler hangs. The chat can queue 1 MiB of events that it does not need.
async fn with_hanging_chat(
    runtime: &ArcRuntime,
    configure: fn(Builder<Chat>) -> Builder<Chat>,
) -> (NodeHandle<Ledger>, NodeHandle<Chat>) {
    let mut config = devts::Config::lan();
    config.engine.history = 4 << 20;
    config.engine.receive_window = 1 << 20;
    config.engine.receive_budget = 4 << 20;
    let writer = ledger(runtime, ()).config(config.clone()).await.unwrap();
    let chat = configure(chat(runtime, writer.address()).config(config)).await.unwrap();
    // A call does not make the chat a receiver of the ledger's events.
    writer.send(chat.id(), Hang).await.unwrap();
    runtime.sleep(SECOND).await;
    (writer, chat)
}

async fn emit_without_delay(runtime: &ArcRuntime, writer: &NodeHandle<Ledger>, pages: u64) {
    let started = runtime.now();
    for number in 0..pages {
        writer.emit(Page::new(number)).await.unwrap();
    }
    assert!(runtime.now() - started < SECOND);
    assert_eq!(writer.counted().engine.slow, 0);
}

/// The hanging node has not called `events_from`.
async fn hanging_handler_does_not_delay_emitters_of_another_kind(runtime: ArcRuntime) {
    let (writer, chat) = with_hanging_chat(&runtime, |chat| chat).await;
    emit_without_delay(&runtime, &writer, 3000).await;
    runtime.sleep(SECOND).await;
    writer.emit(said("wanted")).await.unwrap();
    until(&runtime, async || chat.with(|chat, _| chat.0).await.unwrap() == 1).await;
    assert_eq!((chat.counted().unknown, chat.counted().missed), (3000, 0));
}

async fn hanging_handler_does_not_delay_an_ignored_emitter_that_its_node_follows(runtime: ArcRuntime) {
    let (writer, chat) = with_hanging_chat(&runtime, |chat| chat.events_from(&[])).await;
    let mut pages = chat.follow::<Page>();
    emit_without_delay(&runtime, &writer, 3000).await;
    let mut next = 0;
    while next < 3000 {
        match pages.next().await.unwrap() {
            FeedItem::Item(page) => assert_eq!(page.0, std::mem::replace(&mut next, page.0 + 1)),
            FeedItem::Lagged(count) => next += count,
        }
    }
    assert_eq!(next, 3000);
}

fn disk_contains(machine: &Machine, text: &str) -> bool {
    let disk = machine.disk();
    disk.list().iter().any(|name| {
        let file = disk.open(name).unwrap();
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_exact_at(0, &mut bytes).unwrap();
        bytes.windows(text.len()).any(|window| window == text.as_bytes())
    })
}

#[test]
fn journal_has_no_event_of_an_ignored_kind_and_a_restart_does_not_miss_them() {
    for seed in seeds() {
        with_world(seed, async |world| {
            let machine = world.machine("n1");
            let other: ArcRuntime = Arc::new(world.machine("n2"));
            let address = format!("{}:2233", world.at(1).unwrap().ip());
            let chat = devts::join((), Chat::default()).runtime(other.clone()).bind(address);
            let chat = chat.security(NoSecurity::plaintext_i_accept_the_risk()).await.unwrap();
            let start = |machine: Machine| {
                let node =
                    devts::join(chat.address(), Ledger::default()).bind(format!("{}:2233", machine.ip()));
                node.runtime(machine)
                    .security(NoSecurity::plaintext_i_accept_the_risk())
                    .data("data")
                    .events_from(&[])
            };
            let node = start(machine.clone()).await.unwrap();
            node.emit(Note(1)).include_self().await.unwrap();
            node.emit(said("its own text")).await.unwrap();
            chat.emit(said("foreign text")).await.unwrap();
            world.sleep(2 * SECOND).await;
            assert!(disk_contains(&machine, "its own text") && !disk_contains(&machine, "foreign text"));

            world.apply(&Fault::kill(machine.id())).unwrap();
            chat.emit(said("meanwhile")).await.unwrap();
            let node = start(machine.start()).await.unwrap();
            world.sleep(20 * SECOND).await;
            assert_eq!(total(&node).await, 1);
            assert_no_gaps(&node).await;
        });
    }
}

/// After a restart of all processes, no member knows the kind of the origins in the journals.
#[test]
fn stored_events_do_not_reach_a_node_of_another_name() {
    for seed in seeds() {
        with_world(seed, async |world| {
            let mut machines = [world.machine("n1"), world.machine("n2"), world.machine("n3")];
            let seed_address = format!("{}:2233", machines[0].ip());
            let start = |machine: &Machine, name: Option<&str>| {
                let node = devts::join(seed_address.as_str(), Ledger::default()).runtime(machine.clone());
                let node = node
                    .bind(format!("{}:2233", machine.ip()))
                    .security(NoSecurity::plaintext_i_accept_the_risk());
                name.into_iter().fold(node.data("data"), Builder::name)
            };
            let views = start(&machines[0], Some("views")).await.unwrap();
            let unnamed = start(&machines[1], None).await.unwrap();
            unnamed.emit(Note(1)).include_self().await.unwrap();
            world.sleep(SECOND).await;
            world.apply(&Fault::kill(machines[1].id())).unwrap();
            let emitter = start(&machines[2], Some("views")).await.unwrap();
            emitter.emit(Note(2)).await.unwrap();
            emitter.emit(Note(3)).await.unwrap();
            until(&(Arc::new(machines[0].clone()) as ArcRuntime), async || total(&views).await == 2).await;
            world.sleep(SECOND).await;
            for machine in [&machines[0], &machines[2]] {
                world.apply(&Fault::kill(machine.id())).unwrap();
            }
            machines = machines.each_ref().map(Machine::start);
            let views = start(&machines[0], Some("views")).await.unwrap();
            let unnamed = start(&machines[1], None).await.unwrap();
            world.sleep(20 * SECOND).await;
            assert_eq!((total(&views).await, total(&unnamed).await), (2, 1));
            assert_no_gaps(&views).await;
            assert_no_gaps(&unnamed).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn named_nodes_keep_the_delivery_guarantees_under_random_faults() {
    devts::sim::seeds(8).check(|sim: &mut Sim<Ledger>| {
        let run = sim.processes(3, async |process, _| {
            process.join(Chat::default()).events_from(&[]).await?;
            let views = process.join(Ledger::default()).name("views").data(process.path("views")?).await?;
            let emitter = views.clone();
            views.spawn(async move {
                loop {
                    _ = emitter.emit(Note(u64::MAX)).include_self().await;
                    emitter.sleep(Duration::from_millis(300)).await;
                }
            });
            Ok(process.join(Ledger::default()).name("likes").data(process.path("likes")?))
        });
        sim.workload(async |run| {
            for number in (0..).take_while(|_| !run.is_over()) {
                if let Some(node) = run.pick() {
                    _ = node.emit(Note(number)).include_self().await; // its process may have been killed
                }
                run.sleep(Duration::from_millis(200)).await;
            }
            Ok(())
        });
        let foreign = sim.observe(|ledger| ledger.notes.values().any(|notes| notes.contains(&u64::MAX)));
        sim.always("no event of another name is applied", move || foreign.all(|is_foreign| !is_foreign));
        sim.eventually("all processes are ready", Duration::from_secs(60), move || {
            (0..3).all(|node| run.process(node).is_some_and(|process| process.ready().is_ok()))
        });
    });
}
