//! Tests of which commands run the observers of a state machine.

use bytes::Bytes;
use devts::sim::{Fault, MachineId, Run, Shared, Sim, block_on, seeds};
use devts::{Feed, FeedItem, Result};
use devts_fixtures::logs;
use devts_fixtures::store::stores::leader;
use devts_fixtures::store::workload::completes_within;
use devts_store::{At, Machine, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Likes(BTreeMap<String, u64>);

#[derive(Serialize, Deserialize)]
enum Change {
    Like(String),
    /// Marks no key.
    Clear,
    /// Fills the Raft log.
    Padding(Bytes),
}

impl Machine for Likes {
    const NAME: &'static str = "likes";
    type Command = Change;
    type Reply = ();

    fn apply(&mut self, change: Change, at: &mut At) {
        match change {
            Change::Like(post) => {
                at.mark_changed(&post);
                *self.0.entry(post).or_default() += 1;
            }
            Change::Clear => self.0.clear(),
            Change::Padding(_) => at.mark_changed("padding"),
        }
    }
}

/// Observes a post that has no likes yet, and counts the runs of the closure.
async fn observe(likes: &StoreHandle<Likes>, post: &str, runs: &Shared<u32>) -> Result<Feed<u64>> {
    let key = post.to_owned();
    let runs = runs.clone();
    let count = move |likes: &Likes| {
        runs.with(|runs| *runs += 1);
        likes.0.get(&key).copied().unwrap_or_default()
    };
    let mut feed = likes.observe_key(post, count).await?;
    assert_eq!(feed.next().await, Some(FeedItem::Item(0)));
    Ok(feed)
}

#[test]
fn command_runs_only_the_observers_of_the_keys_that_it_marks() {
    block_on(1, async |runtime| {
        let store = Store::on(runtime.disk("store".as_ref())?).machine::<Likes>();
        let likes = StoreHandle::from(devts::join((), store).expect(1).runtime(runtime).await?);
        likes.apply(Change::Clear).await?; // so that the store has started
        let runs = Shared::<u32>::default();
        let mut posts = Vec::new();
        for post in 0..100 {
            posts.push(observe(&likes, &post.to_string(), &runs).await?);
        }
        let mut whole = likes.observe(|likes| likes.0.len()).await?;
        assert_eq!((whole.next().await, runs.get()), (Some(FeedItem::Item(0)), 100));

        likes.put("key", "a write to the map is no command").await?;
        likes.apply(Change::Like("7".into())).await?;
        assert_eq!(posts[7].next().await, Some(FeedItem::Item(1)));
        assert_eq!((whole.next().await, runs.get()), (Some(FeedItem::Item(1)), 101));

        likes.apply(Change::Clear).await?;
        assert_eq!((posts[7].next().await, runs.get()), (Some(FeedItem::Item(0)), 201));
        Result::Ok(())
    })
    .unwrap();
}

#[test]
#[ignore = "slow"]
fn observer_of_a_key_sees_a_change_that_arrives_in_a_snapshot() {
    seeds(1).check(|sim: &mut Sim<Store<Likes>>| {
        sim.processes(3, async |process, _| {
            Ok(process.join(Store::on(process.disk("store")?).machine::<Likes>()))
        });
        completes_within(sim, 40, async |run: Run<Store<Likes>>| -> Result {
            let leader = leader(&run).await;
            let follower = (leader + 1) % 3;
            let [writer, reader] = [leader, follower].map(|at| StoreHandle::from(run.node(at).unwrap()));
            let mut post = observe(&reader, "7", &Shared::default()).await?;
            logs::capture();
            run.apply(&Fault::isolate(MachineId(follower), 3))?;
            run.sleep(Duration::from_secs(10)).await;
            writer.apply(Change::Like("7".into())).await?;
            for _ in 0..8 {
                writer.apply(Change::Padding(vec![0; 1_000_000].into())).await?;
            }
            run.apply(&Fault::Heal)?;
            assert_eq!(post.next().await, Some(FeedItem::Item(1)));
            assert_eq!(logs::count("sending the state of `likes`"), 1);
            Ok(())
        });
    });
}
