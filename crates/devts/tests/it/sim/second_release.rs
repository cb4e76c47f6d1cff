//! The node of the README gains a field in its event and its state, and is deployed under faults.

use devts::codecs::Cbor;
use devts::sim::{Release, seeds};
use devts::{Event, Node, NodeHandle, Process, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("tags.add")]
struct Add1(String);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("tags.add", version = 2, from(1 = Add1))]
struct Add {
    tag: String,
    author: Option<String>,
}

impl From<Add1> for Add {
    fn from(Add1(tag): Add1) -> Add {
        Add { tag, author: None }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tags {
    tags: BTreeSet<String>,
    #[serde(default)]
    authors: BTreeMap<String, String>,
}

impl Tags {
    fn insert(&mut self, add: Add) {
        self.authors.extend(add.author.map(|author| (add.tag.clone(), author)));
        self.tags.insert(add.tag);
    }

    fn extend(&mut self, other: Tags) {
        self.tags.extend(other.tags);
        self.authors.extend(other.authors);
    }
}

struct Old<N>(NodeHandle<N>);

impl<N: Node + Default> Release for Old<N> {
    async fn start(process: &Process) -> Result<Self> {
        Ok(Old(process.join(N::default()).data(process.path("tags")?).await?))
    }

    async fn write(&self, key: u64) -> Result<String> {
        self.0.emit(Add1(key.to_string())).include_self().everywhere().await?;
        Ok("anonymous".into())
    }
}

struct New<N>(NodeHandle<N>);

impl<N: Node + Default + AsRef<Tags>> Release for New<N> {
    async fn start(process: &Process) -> Result<Self> {
        Ok(New(process.join(N::default()).data(process.path("tags")?).await?))
    }

    async fn write(&self, key: u64) -> Result<String> {
        self.0
            .emit(Add { tag: key.to_string(), author: Some("ada".into()) })
            .include_self()
            .everywhere()
            .await?;
        Ok("ada".into())
    }

    async fn read(&self) -> Result<BTreeMap<u64, String>> {
        let Tags { tags, mut authors } = self.0.with(|node, _| node.as_ref().clone()).await?;
        tags.iter().map(|tag| Ok((tag.parse()?, authors.remove(tag).unwrap_or("anonymous".into())))).collect()
    }
}

mod cbor {
    use super::*;

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct First {
        tags: BTreeSet<String>,
    }

    #[devts::node("tags")]
    impl Node for First {
        #[on]
        fn add(&mut self, Add1(tag): Add1) {
            self.tags.insert(tag);
        }
        #[snapshot]
        fn snapshot(&self) -> Cbor<First> {
            Cbor(self.clone())
        }
        #[restore]
        fn restore(&mut self, state: Cbor<First>) {
            *self = state.0;
        }
        #[merge]
        fn merge(&mut self, state: Cbor<First>) {
            self.tags.extend(state.0.tags);
        }
    }

    #[derive(Default)]
    struct Second(Tags);

    #[devts::node("tags")]
    impl Node for Second {
        #[on]
        fn add(&mut self, add: Add) {
            self.0.insert(add);
        }
        #[snapshot]
        fn snapshot(&self) -> Cbor<Tags> {
            Cbor(self.0.clone())
        }
        #[restore]
        fn restore(&mut self, state: Cbor<Tags>) {
            self.0 = state.0;
        }
        #[merge]
        fn merge(&mut self, state: Cbor<Tags>) {
            self.0.extend(state.0);
        }
    }

    impl AsRef<Tags> for Second {
        fn as_ref(&self) -> &Tags {
            &self.0
        }
    }

    #[test]
    #[ignore = "slow"]
    fn new_field_survives_deployments() {
        seeds(3).twice(0).check(|sim| sim.releases::<Old<First>, New<Second>>(3));
    }
}

mod versioned {
    use super::*;

    #[derive(Default)]
    struct First(BTreeSet<String>);

    #[devts::node("tags")]
    impl Node for First {
        #[on]
        fn add(&mut self, Add1(tag): Add1) {
            self.0.insert(tag);
        }
        #[snapshot]
        fn snapshot(&self) -> BTreeSet<String> {
            self.0.clone()
        }
        #[restore]
        fn restore(&mut self, tags: BTreeSet<String>) {
            self.0 = tags;
        }
        #[merge]
        fn merge(&mut self, tags: BTreeSet<String>) {
            self.0.extend(tags);
        }
    }

    impl From<BTreeSet<String>> for Tags {
        fn from(tags: BTreeSet<String>) -> Tags {
            Tags { tags, authors: BTreeMap::new() }
        }
    }

    impl From<Tags> for BTreeSet<String> {
        fn from(state: Tags) -> BTreeSet<String> {
            state.tags
        }
    }

    #[devts::node("tags")]
    impl Node for Tags {
        #[on]
        fn add(&mut self, add: Add) {
            self.insert(add);
        }
        #[snapshot]
        fn snapshot(&self) -> Tags {
            self.clone()
        }
        #[restore(version = 2, from(1 = BTreeSet<String>), into(1 = BTreeSet<String>))]
        fn restore(&mut self, state: Tags) {
            *self = state;
        }
        #[merge]
        fn merge(&mut self, state: Tags) {
            self.extend(state);
        }
    }

    impl AsRef<Tags> for Tags {
        fn as_ref(&self) -> &Tags {
            self
        }
    }

    #[test]
    #[ignore = "slow"]
    fn new_field_survives_deployments() {
        seeds(3).twice(0).check(|sim| sim.releases::<Old<First>, New<Tags>>(3));
    }
}
