//! Tests when a restarted node handles the events that it has missed, and when it needs a snapshot instead.

use devts::handlers::{Answer, Events, Handler};
use devts::sim::{Machine, World};
use devts::{Context, Event, Node, NodeHandle, Result};
use devts_fixtures::{SECOND, try_with_world};
use serde::{Deserialize, Serialize};

const LARGE: usize = 300_000;

#[derive(Serialize, Deserialize, Event)]
#[event("register.set")]
struct Set(u64);

/// Only the second version of the node handles this event.
#[derive(Serialize, Deserialize, Event)]
#[event("register.double")]
struct Double;

#[derive(Clone, Default, Serialize, Deserialize)]
struct State {
    value: u64,
    padding: String,
}

/// A value that each event overwrites, so the order of the events matters.
#[derive(Default)]
struct Register<const VERSION: u8> {
    state: State,
    /// The value that the `joined` hook has seen.
    at_join: u64,
    /// The number of states that were restored, including that from the disk.
    restored: usize,
}

impl<const VERSION: u8> Node for Register<VERSION> {
    fn kind() -> &'static str {
        "register"
    }

    fn events(on: &mut Events<Self>) {
        on.event::<Set>();
        if VERSION == 2 {
            on.event::<Double>();
        }
        on.snapshot(|register| Ok(register.state.clone()));
        on.restore(|register, state| {
            register.state = state;
            register.restored += 1;
            Ok(())
        });
    }

    async fn joined(&mut self, _: &mut Context<Self>) -> Result {
        self.at_join = self.state.value;
        Ok(())
    }
}

impl<const VERSION: u8> Handler<Set> for Register<VERSION> {
    async fn handle(&mut self, Set(value): Set, _: &mut Context<Self>) -> Result<Answer<()>> {
        self.state.value = value;
        Ok(().into())
    }
}

impl<const VERSION: u8> Handler<Double> for Register<VERSION> {
    async fn handle(&mut self, _: Double, _: &mut Context<Self>) -> Result<Answer<()>> {
        self.state.value *= 2;
        Ok(().into())
    }
}

/// Two running nodes of the second version, and the machine of the node that restarts.
struct Scene {
    world: World,
    peers: [NodeHandle<Register<2>>; 2],
    machine: Machine,
}

impl Scene {
    fn run(padding: usize, test: impl AsyncFnOnce(&Scene) -> Result) {
        try_with_world(1, async |world| {
            let state = State { value: 1, padding: "x".repeat(padding) };
            let first = devts::join((), Register { state, ..Register::default() })
                .runtime(world.machine("a"))
                .await?;
            let second =
                devts::join(first.address(), Register::default()).runtime(world.machine("b")).await?;
            test(&Scene { world: world.clone(), peers: [first, second], machine: world.machine("c") }).await
        });
    }

    async fn start<const VERSION: u8>(&self) -> Result<NodeHandle<Register<VERSION>>> {
        let builder = devts::join(self.peers[0].address(), Register::default());
        Ok(builder.runtime(self.machine.clone()).data("register").await?)
    }

    async fn emit(&self, peer: usize, event: impl Event) -> Result {
        assert!(self.peers[peer].emit(event).include_self().await.is_ok());
        self.world.sleep(SECOND).await;
        Ok(())
    }

    /// Starts and stops the node. Returns the value at its join, and whether it has fetched a snapshot.
    async fn restart<const VERSION: u8>(&self) -> Result<(u64, bool)> {
        let node = self.start::<VERSION>().await?;
        let outcome = node.with(|register, _| (register.at_join, register.restored > 1)).await?;
        node.stop().await?;
        Ok(outcome)
    }
}

#[test]
fn large_state_catches_up_through_the_events_of_one_emitter_before_its_joined_hook() {
    for (padding, needs_snapshot) in [(LARGE, false), (0, true)] {
        Scene::run(padding, async |scene| {
            scene.restart::<2>().await?;
            scene.emit(1, Set(21)).await?;
            scene.emit(1, Double).await?;
            assert_eq!(scene.restart::<2>().await?, (42, needs_snapshot));
            Ok(())
        });
    }
}

#[test]
fn events_of_several_emitters_take_effect_in_the_order_that_the_members_saw() {
    Scene::run(LARGE, async |scene| {
        scene.restart::<2>().await?;
        for (first, second, value) in [(0, 1, 7), (1, 0, 8)] {
            scene.emit(first, Set(0)).await?;
            scene.emit(second, Set(value)).await?;
            assert_eq!(scene.restart::<2>().await?, (value, true));
        }
        Ok(())
    });
}

#[test]
fn upgrade_gets_the_effects_of_events_that_the_previous_version_skipped() {
    Scene::run(LARGE, async |scene| {
        let previous = scene.start::<1>().await?;
        scene.emit(0, Double).await?;
        previous.stop().await?;
        scene.emit(0, Double).await?;
        assert_eq!(scene.restart::<2>().await?, (4, true));
        Ok(())
    });
}

#[test]
fn previous_version_gets_the_effects_of_missed_events_that_it_cannot_handle() {
    Scene::run(LARGE, async |scene| {
        scene.restart::<1>().await?;
        scene.emit(0, Set(3)).await?;
        scene.emit(0, Double).await?;
        assert_eq!(scene.restart::<1>().await?, (6, true));
        Ok(())
    });
}
