//! Tests which states a store can encode, and how it reports the others.

#![expect(clippy::disallowed_types, reason = "the state machines of users have such types")]

use devts::rt::Runtime;
use devts::sim::Machine as Host;
use devts_fixtures::store::hosts::with_hosts;
use devts_fixtures::{MINUTE, logs};
use devts_store::{At, Check, Machine, Store, StoreHandle};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

/// Each reply is two levels deeper than its parent: the struct, and its list.
#[derive(Default, Serialize, Deserialize)]
struct Post {
    text: String,
    replies: Vec<Post>,
}

impl Post {
    fn thread_len(&self) -> usize {
        std::iter::successors(Some(self), |post| post.replies.first()).count()
    }
}

impl Machine for Post {
    const NAME: &'static str = "post";
    /// The number of posts to put at the start of the thread.
    type Command = usize;
    type Reply = u64;

    fn apply(&mut self, count: usize, at: &mut At) -> u64 {
        for _ in 0..count {
            *self = Post { text: "yes".into(), replies: vec![std::mem::take(self)] };
        }
        at.index()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Catalogue {
    files: BTreeMap<String, File>,
    sizes: Sizes,
}

#[derive(Default, Serialize, Deserialize)]
struct Sizes {
    #[serde(flatten)]
    by_id: BTreeMap<u64, u64>,
}

#[derive(Serialize, Deserialize)]
struct File {
    detail: Detail,
}

#[derive(Serialize, Deserialize)]
enum Detail {
    Modified(SystemTime),
    Setting(Option<serde_json::Value>),
    Labels {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        labels: Vec<String>,
    },
    Stock(Stock),
    Amount(Amount),
}

#[derive(Serialize, Deserialize)]
#[serde(try_from = "i64")]
struct Stock(i64);

impl TryFrom<i64> for Stock {
    type Error = &'static str;

    fn try_from(count: i64) -> Result<Stock, &'static str> {
        (count >= 0).then_some(Stock(count)).ok_or("a stock is never negative")
    }
}

/// Does not round-trip: `Whole` is deserialized as `Fraction`.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Amount {
    Fraction(f64),
    Whole(u64),
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Edit {
    Resize(u64),
    Backdate,
    SetNull,
    ClearLabels,
    Oversell,
    Round,
    Count,
}

/// The key of a map, which is the user's data and must not be logged.
const FILE_NAME: &str = "salaries";

/// Each command that leaves a value which cannot be stored, with the path and the reason to report.
const ODD_EDITS: [(Edit, &str, &str); 4] = [
    (Edit::Backdate, "`files.detail.Modified`", "later than UNIX_EPOCH"),
    (Edit::SetNull, "`files.detail.Setting`", "`Some(None)`"),
    (Edit::ClearLabels, "`files.detail.Labels`", "missing field `labels`"),
    (Edit::Oversell, "`files.detail.Stock`", "a stock is never negative"),
];

impl Machine for Catalogue {
    const NAME: &'static str = "catalogue";
    type Command = Edit;
    type Reply = u64;

    fn apply(&mut self, edit: Edit, at: &mut At) -> u64 {
        let detail = match edit {
            Edit::Resize(size) => {
                self.sizes.by_id.insert(7, size);
                return at.index();
            }
            Edit::Backdate => Detail::Modified(UNIX_EPOCH - MINUTE),
            Edit::SetNull => Detail::Setting(Some(serde_json::Value::Null)),
            Edit::ClearLabels => Detail::Labels { labels: Vec::new() },
            Edit::Oversell => Detail::Stock(Stock(-1)),
            Edit::Round => Detail::Amount(Amount::Whole(1)),
            Edit::Count => Detail::Stock(Stock(1)),
        };
        self.files.insert(FILE_NAME.into(), File { detail });
        at.index()
    }
}

async fn start<M: Machine>(host: &Host, check: &Check<M>) -> devts::Result<StoreHandle<M>> {
    let store = Store::on(Runtime::disk(host, "store".as_ref())?).machine::<M>().check(check);
    Ok(devts::join((), store).expect(1).runtime(host.clone()).await?.into())
}

/// Applies the commands, and waits for the compaction that takes a sample of an idle store. Returns the
/// verdict of `Check`, and the index of the last command.
fn apply_and_compact<M>(commands: impl IntoIterator<Item = M::Command>) -> (Result<(), String>, u64)
where
    M: Machine<Reply = u64>,
{
    let check = Check::<M>::default();
    let last_index = Cell::new(0);
    with_hosts(1, async |world, hosts| {
        let store = start(&hosts[0], &check).await?;
        for command in commands {
            last_index.set(store.apply(command).await?);
        }
        world.sleep(3 * MINUTE).await;
        Ok(())
    });
    (check.verdict(), last_index.get())
}

/// Checks that a compaction stores the state after a command, and that a restart reads it.
fn assert_is_stored<M: Machine>(command: M::Command, read: fn(&M) -> usize, expected: usize) {
    let check = Check::<M>::default();
    with_hosts(1, async |world, hosts| {
        let store = start(&hosts[0], &check).await?;
        store.apply(command).await?;
        world.sleep(3 * MINUTE).await;
        assert_eq!(logs::count("cannot store"), 0);
        store.node().stop().await?;
        let store = start(&hosts[0], &check).await?;
        assert_eq!(store.read(read).await?, expected);
        Ok(())
    });
    assert_eq!(check.verdict(), Ok(()));
}

#[test]
fn state_may_nest_1024_levels() {
    assert_is_stored::<Post>(511, Post::thread_len, 512);
}

#[test]
fn state_that_nests_more_than_1024_levels_is_reported() {
    let violation = apply_and_compact::<Post>([512]).0.unwrap_err();
    assert!(violation.contains("more than 1024 levels") && violation.len() < 500, "{violation}");
    assert!(logs::count("more than 1024 levels") > 0);
}

#[test]
fn state_may_flatten_a_map_with_integer_keys() {
    assert_is_stored::<Catalogue>(Edit::Resize(5), |catalogue| catalogue.sizes.by_id[&7] as usize, 5);
}

#[test]
fn failed_compaction_names_the_field_without_the_keys_of_maps() {
    for (edit, path, reason) in ODD_EDITS {
        _ = apply_and_compact::<Catalogue>([edit]);
        assert!(logs::count(reason) > 0, "{edit:?}");
        assert!(logs::count(path) > 0, "{edit:?}");
        assert_eq!(logs::count(FILE_NAME), 0, "{edit:?}");
    }
}

#[test]
fn check_names_the_command_after_which_the_state_cannot_be_stored() {
    let changing = (Edit::Round, "", "changes when it is serialized and deserialized");
    for (edit, path, reason) in ODD_EDITS.into_iter().chain([changing]) {
        let (verdict, index) = apply_and_compact::<Catalogue>([Edit::Count, edit]);
        let violation = verdict.unwrap_err();
        let command = format!("cannot be stored after command {index} (`{edit:?}`)");
        assert!([&command, path, reason].iter().all(|text| violation.contains(text)), "{violation}");
    }
}
