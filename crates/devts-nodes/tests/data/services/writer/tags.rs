//! A node whose state has version 2, and is stored with a copy for version 1.

use devts::{Event, Node};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Serialize, Deserialize, Event)]
#[event("tags.add", version = 2)]
pub(super) struct Add {
    pub(super) tag: String,
    pub(super) priority: u8,
}

pub(super) type TagsV1 = BTreeSet<String>;

/// The priority of each tag.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Tags(pub(super) BTreeMap<String, u8>);

impl From<TagsV1> for Tags {
    fn from(tags: TagsV1) -> Tags {
        Tags(tags.into_iter().map(|tag| (tag, 0)).collect())
    }
}

impl From<Tags> for TagsV1 {
    fn from(tags: Tags) -> TagsV1 {
        tags.0.into_keys().collect()
    }
}

#[devts::node("tags")]
impl Node for Tags {
    #[on]
    fn add(&mut self, Add { tag, priority }: Add) {
        self.0.insert(tag, priority);
    }

    #[snapshot]
    fn snapshot(&self) -> Tags {
        self.clone()
    }

    #[restore(version = 2, from(1 = TagsV1), into(1 = TagsV1))]
    fn restore(&mut self, tags: Tags) {
        *self = tags;
    }
}
