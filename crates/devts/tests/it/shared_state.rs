//! Tests of `toolkit::SharedState`. The tests of `Kv` cover reading it.

use devts::errors::JoinError;
use devts::sim::World;
use devts::toolkit::{SharedState, share_state};
use devts::{Context, Node, Result};

#[derive(Default)]
struct Counters {
    hits: SharedState<u64>,
    misses: SharedState<u64>,
}

#[devts::node("counters")]
impl Node for Counters {
    async fn joined(&mut self, cx: &mut Context<Self>) -> Result {
        share_state(cx, |counters| &mut counters.hits);
        share_state(cx, |counters| &mut counters.misses);
        Ok(())
    }
}

/// A reader could not tell the two values apart.
#[test]
fn sharing_two_values_of_one_type_fails_the_join() {
    let world = World::new(1);
    let joining = devts::join((), Counters::default()).runtime(world.machine("a"));
    let joined = world.block_on(joining.into_future()).unwrap();
    assert!(matches!(joined, Err(JoinError::Hook(_))), "{joined:?}");
}
