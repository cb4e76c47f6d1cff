//! Equal jobs are recognized whatever the iteration order of their maps and sets, and others are told apart.
#![expect(clippy::disallowed_types, reason = "the tests need collections with a random order")]

use super::hosts::with_instances;
use devts::Error;
use devts_fixtures::{SECOND, logs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};

fn fields<M: FromIterator<(String, u32)>>(shift: u32) -> M {
    (0..12).map(|field| (field.to_string(), (field + shift) % 12)).collect()
}

/// Asserts the number of children of a parent that pushes `first`, fails, and then pushes `second`.
fn assert_children<A, B>(first: Vec<A>, second: Vec<B>, expected: u64)
where
    A: Serialize + DeserializeOwned + Clone + Send + 'static,
    B: Serialize + DeserializeOwned + Clone + Send + 'static,
{
    with_instances(1, async |hosts| {
        let queues = hosts.queues[0].clone();
        hosts.jobs(0).workers_with(1, async move |_, attempt| {
            if attempt.number == 1 {
                queues.queue("children").push_all(first).await?;
                return Err(Error::msg("the database went away"));
            }
            queues.queue("children").push_all(second).await?;
            Ok(())
        });
        hosts.jobs(0).push(0).await?;
        hosts.sleep(3 * SECOND).await;
        assert_eq!(hosts.jobs(0).stats().await?.completed, 1);
        assert_eq!(hosts.queues[0].queue::<()>("children").stats().await?.ready, expected);
        Ok(())
    });
}

#[derive(Clone, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    fields: HashMap<String, u32>,
}

#[derive(Clone, Serialize, Deserialize)]
enum Child {
    Map(HashMap<String, u32>),
    Sets { sets: Vec<Option<HashSet<(String, u32)>>> },
    Flattened(Flattened),
    Route(Vec<u32>, HashMap<String, u32>),
}

fn children(shift: u32) -> Vec<Child> {
    vec![
        Child::Map(fields(shift)),
        Child::Map(fields(shift)),
        Child::Sets { sets: vec![Some(fields(shift))] },
        Child::Flattened(Flattened { fields: fields(shift) }),
        Child::Route(vec![shift, 1 - shift], fields(0)),
    ]
}

#[test]
fn retried_parent_repeats_no_child_with_a_hash_map_or_a_hash_set() {
    assert_children(children(0), children(0), 5);
}

#[test]
fn children_that_differ_only_in_the_positions_of_their_values_are_all_queued() {
    assert_children(children(0), children(1), 10);
}

/// The hash of the store's digests has the same value for the encodings of these texts.
#[test]
fn retried_parent_queues_a_new_child_that_resembles_an_earlier_one() {
    assert_children(vec![String::from("14989")], vec![String::from("64988")], 2);
}

/// The hash of the store's digests has the same value for these texts.
#[test]
fn retried_parent_tells_similar_keys_and_similar_queues_apart() {
    with_instances(1, async |hosts| {
        let queues = hosts.queues[0].clone();
        hosts.jobs(0).workers_with(1, async move |_, attempt| {
            let text = if attempt.number == 1 { "16250" } else { "36252" };
            queues.queue("children").push_all([()]).dedup_key(|()| text.into()).await?;
            queues.queue(text).push_all([()]).await?;
            if attempt.number == 1 { Err(Error::msg("the database went away")) } else { Ok(()) }
        });
        hosts.jobs(0).push(0).await?;
        hosts.sleep(3 * SECOND).await;
        let ready = async |name| hosts.queues[0].queue::<()>(name).stats().await.unwrap().ready;
        assert_eq!([ready("children").await, ready("36252").await], [2, 1]);
        Ok(())
    });
}

#[test]
fn duplicate_in_another_iteration_order_is_not_logged_as_different() {
    with_instances(1, async |hosts| {
        let queue = hosts.queues[0].queue("children");
        for (shift, warnings) in [(0, 0), (0, 0), (1, 1)] {
            queue.push(children(shift)).dedup_key("key").await?;
            assert_eq!(logs::count("different content"), warnings);
        }
        Ok(())
    });
}
