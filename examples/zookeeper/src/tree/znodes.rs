//! `Znodes`: the data of the tree, with an index of the ephemeral znodes.

use super::Code;
use super::acl::Acl;
use super::path::{RESERVED, ROOT};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Znode {
    /// Clients distinguish null from empty data.
    pub data: Option<Bytes>,
    pub acl: Acl,
    pub meta: Meta,
}

/// What ZooKeeper's `Stat` is computed from, with the same names.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Meta {
    /// The commands that have created the znode, last set its data, and last changed its children.
    pub czxid: u64,
    pub mzxid: u64,
    pub pzxid: u64,
    /// In milliseconds since the Unix epoch.
    pub ctime: u64,
    pub mtime: u64,
    /// How often the data and the ACL have been set.
    pub version: i32,
    pub aversion: i32,
    /// The session of an ephemeral znode, or 0.
    pub owner: u64,
    pub children: i32,
    /// The number of children that were ever created, which is the suffix of the next sequential one.
    pub sequence: i32,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Stat {
    pub meta: Meta,
    pub data_len: usize,
}

impl Znode {
    pub fn stat(&self) -> Stat {
        Stat { meta: self.meta, data_len: self.data.as_ref().map_or(0, Bytes::len) }
    }
}

/// The collections are persistent: a clone shares all that has not changed since.
#[derive(Clone, Serialize, Deserialize)]
pub struct Znodes {
    /// By [`key`].
    all: OrdMap<String, Arc<Znode>>,
    /// The owner and the path of each ephemeral znode.
    ephemerals: OrdSet<(u64, String)>,
}

/// Replaces the last slash with a character that sorts first, so that siblings are next to each other.
fn key(path: &str) -> String {
    match path.rsplit_once('/') {
        Some((parent, name)) if path != ROOT => [parent, "\0", name].concat(),
        _ => path.into(),
    }
}

impl Default for Znodes {
    fn default() -> Znodes {
        let paths = [(ROOT, 1), (RESERVED, 2), ("/zookeeper/config", 0), ("/zookeeper/quota", 0)];
        let all = paths.map(|(path, children)| {
            let meta = Meta { children, ..Meta::default() };
            (key(path), Arc::new(Znode { data: Some(Bytes::new()), acl: Acl::default(), meta }))
        });
        Znodes { all: all.into_iter().collect(), ephemerals: OrdSet::new() }
    }
}

impl Znodes {
    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub fn get(&self, path: &str) -> Result<&Znode, Code> {
        // Such a path could be taken for the key of another one.
        if path.contains('\0') {
            return Err(Code::NoNode);
        }
        self.all.get(&key(path)).map(Arc::as_ref).ok_or(Code::NoNode)
    }

    /// Returns the names of a znode's children.
    pub fn children(&self, path: &str) -> impl Iterator<Item = &str> {
        let parent = if path == ROOT { "" } else { path };
        let siblings = self.all.range(format!("{parent}\0")..format!("{parent}\x01"));
        siblings.map(|(key, _)| &key[parent.len() + 1..])
    }

    pub(super) fn ephemerals_of(&self, session: u64) -> Vec<String> {
        let owned = self.ephemerals.range((session, String::new())..(session + 1, String::new()));
        owned.map(|(_, path)| path.clone()).collect()
    }

    /// Adds, replaces or removes a znode, and returns the previous one.
    pub(super) fn put(&mut self, path: &str, znode: Option<Arc<Znode>>) -> Option<Arc<Znode>> {
        let owner_of = |znode: &Option<Arc<Znode>>| znode.as_ref().map_or(0, |znode| znode.meta.owner);
        let owner = owner_of(&znode);
        let previous = match znode {
            Some(znode) => self.all.insert(key(path), znode),
            None => self.all.remove(&key(path)),
        };
        if owner_of(&previous) != 0 {
            self.ephemerals.remove(&(owner_of(&previous), path.into()));
        }
        if owner != 0 {
            self.ephemerals.insert((owner, path.into()));
        }
        previous
    }
}
