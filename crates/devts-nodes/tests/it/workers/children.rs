//! Equal jobs are recognized whatever the iteration order of their maps and sets.
#![expect(clippy::disallowed_types, reason = "the tests need collections with a random order")]

use super::hosts::{SECOND, with_instances};
use crate::logs;
use devts::Error;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};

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

/// A `BTreeMap` is marked by its bytes, as 0.1.1 marks every job. The JSON object has the same bytes.
#[test]
fn child_that_was_marked_by_its_bytes_is_not_repeated() {
    assert_children::<BTreeMap<_, _>, _>(
        vec![fields(0)],
        vec![serde_json::Value::from_iter(fields::<BTreeMap<_, _>>(0))],
        1,
    );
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
