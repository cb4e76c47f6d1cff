//! A random search for faults of the cluster record.
//!
//! Two sites have the same key or none, no cluster name, and three instances each. After their first starts,
//! each *episode* takes a site from rest through an accident or an operation, with crashes and partitions.
//! The [`oracle`] checks safety throughout. After each episode, the site must serve again without an
//! operator.
//!
//! The search leaves out only what follows from an empty directory having no id, and from the record being as
//! durable as the directories that hold it:
//!
//! * `init` is not repeated on instances that have no copy of the record, because that creates a cluster.
//! * An empty instance with seed addresses of the other site may join that site.
//! * Only one instance at a time has an old disk, so two directories always know of each kind.

mod accidents;
mod customers;
mod operations;
mod oracle;
mod run;
mod turbulence;

use devts_fixtures::{from_seeds, with_world};
use futures_util::future::{Either, select};
use run::{Run, Sabotage};
use std::pin::pin;

const EPISODES_PER_RUN: usize = 3;

#[derive(Clone, Copy, Debug)]
enum Episode {
    ReplaceVolume,
    UnmountVolumes,
    ReturnOldDisk,
    MistypeSeeds,
    MistypeSeedsOfEmptyInstance,
    AddKind,
    RetireKind,
    LoseKind,
    RestoreOnEmptyInstances,
    Replace,
}

const ALL_EPISODES: [Episode; 10] = [
    Episode::ReplaceVolume,
    Episode::UnmountVolumes,
    Episode::ReturnOldDisk,
    Episode::MistypeSeeds,
    Episode::MistypeSeedsOfEmptyInstance,
    Episode::AddKind,
    Episode::RetireKind,
    Episode::LoseKind,
    Episode::RestoreOnEmptyInstances,
    Episode::Replace,
];

async fn play(run: &Run, site: usize, episode: Episode) -> Result<(), String> {
    let involves_both = matches!(episode, Episode::MistypeSeeds | Episode::MistypeSeedsOfEmptyInstance);
    // A site starts when it is first needed, because an idle one takes as long to simulate as a busy one.
    for needed in (0..2).filter(|needed| involves_both || *needed == site) {
        if run.expected(needed, |expected| expected.id.is_none()) {
            run.note("== FirstStart");
            run.first_start(needed).await?;
            run.settle(needed).await?;
        }
    }
    run.note(format!("== {episode:?}"));
    match episode {
        Episode::ReplaceVolume => run.replace_volume(site).await?,
        Episode::UnmountVolumes => run.unmount_volumes(site).await,
        Episode::ReturnOldDisk => run.return_old_disk(site).await?,
        Episode::MistypeSeeds => run.mistype_seeds(site).await,
        Episode::MistypeSeedsOfEmptyInstance => run.mistype_seeds_of_empty_instance(site).await?,
        Episode::AddKind => run.add_kind(site).await,
        Episode::RetireKind => run.retire_kind(site).await?,
        Episode::LoseKind => run.lose_kind(site).await?,
        Episode::RestoreOnEmptyInstances => run.restore_on_empty_instances(site).await?,
        Episode::Replace => run.replace(site).await?,
    }
    if involves_both {
        run.settle(1 - site).await?;
    }
    run.settle(site).await
}

/// Returns the first violation, followed by the history of the run.
fn search(seed: u64, episodes: &[Episode], sabotage: Option<Sabotage>) -> Result<(), String> {
    with_world(seed, async |world| {
        let run = Run::new(world, sabotage);
        let story = async {
            for _ in 0..EPISODES_PER_RUN {
                // Most episodes hit one site, so that they build on each other.
                play(&run, usize::from(run.one_in(8)), episodes[run.below(episodes.len())]).await?;
            }
            Ok(())
        };
        let outcome = match select(pin!(story), pin!(run.supervise())).await {
            Either::Left((outcome, _)) => {
                run.oracle.with(|oracle| oracle.violation.take()).map_or(outcome, Err)
            }
            Either::Right((violation, _)) => Err(violation),
        };
        world.drop_tasks();
        outcome.map_err(|why| format!("{why}\n{}", run.history.borrow().join("\n")))
    })
}

#[test]
#[ignore = "slow"]
fn clusters_stay_apart_keep_their_kinds_and_serve_again() {
    from_seeds("cargo test -p devts-nodes --test it creation::random::clusters", |seed| {
        search(seed, &ALL_EPISODES, None).unwrap_or_else(|violation| panic!("{violation}"));
    });
}

#[test]
#[ignore = "slow"]
fn search_notices_each_missing_protection() {
    let cases = [
        (Sabotage::AlwaysBootstrap, Episode::UnmountVolumes, "which no operator has asked for"),
        (Sabotage::AlwaysBootstrap, Episode::LoseKind, "founded again without a request"),
        (Sabotage::TakeOver, Episode::MistypeSeeds, "of another id"),
        (Sabotage::SecretRetirement, Episode::RetireKind, "a backup is missing"),
    ];
    for (sabotage, episode, symptom) in cases {
        let is_noticed =
            |seed| search(seed, &[episode], Some(sabotage)).is_err_and(|why| why.contains(symptom));
        assert!((0..30).any(is_noticed), "{sabotage:?} goes unnoticed in {episode:?}");
    }
}
