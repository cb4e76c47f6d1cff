//! The requests that read the tree and set watches.

use super::hub::Watcher;
use super::watches::Target;
use crate::tree::acl::{self, Acl, Identities};
use crate::tree::{Code, EventType, Tree};
use crate::wire::MAX_RESPONSE_BYTES;
use crate::wire::jute::Writer;
use crate::wire::request::{Query, Read, SetWatches};
use crate::wire::response::{Body, Notification};
use anyhow::{Result, ensure};

pub(super) fn look_up(tree: &Tree, read: &Read, identities: &Identities) -> Result<Body> {
    if matches!(read.query, Query::Children | Query::ChildrenAndStat) {
        check_size_of_children(tree, &read.path)?;
    }
    Ok(body(tree, read, identities))
}

/// Sets the watch that a read asks for, unless the read has failed. Only `exists` can watch an absent znode.
pub(super) fn set_watch(read: &Read, body: &Body, watcher: &Watcher) -> Result<()> {
    let awaits_creation = read.query == Query::Exists && matches!(body, Err(Code::NoNode));
    if read.sets_watch && (body.is_ok() || awaits_creation) {
        let target =
            if matches!(read.query, Query::Exists | Query::Data) { Target::Data } else { Target::Children };
        watcher.watch(target, &read.path)?;
    }
    Ok(())
}

/// Fails before a response that is too large takes any memory.
fn check_size_of_children(tree: &Tree, path: &str) -> Result<()> {
    let mut bytes = 0;
    for name in tree.znodes.children(path) {
        bytes += size_of::<i32>() + name.len();
        ensure!(bytes <= MAX_RESPONSE_BYTES, "the names of a znode's children exceed 16 MiB");
    }
    Ok(())
}

fn body(tree: &Tree, Read { query, path, .. }: &Read, identities: &Identities) -> Body {
    let znode = tree.znodes.get(path)?;
    if *query != Query::Acl {
        znode.acl.require(acl::READ, identities)?;
    }
    let body = Writer::default();
    let with_children =
        |body: Writer| tree.znodes.children(path).fold(body.int(znode.meta.children), Writer::buffer);
    Ok(match query {
        Query::Exists => body.stat(znode.stat()),
        Query::Data => body.data(znode.data.as_ref()).stat(znode.stat()),
        Query::Acl => body.acl(&znode.acl.shown_to(identities)?).stat(znode.stat()),
        Query::Children => with_children(body),
        Query::ChildrenAndStat => with_children(body).stat(znode.stat()),
    })
}

/// Sets the watches of a client that has reconnected, and fires those whose change it has missed meanwhile.
pub(super) fn set_watches(tree: &Tree, lists: SetWatches, watcher: &Watcher) -> Result<Body> {
    let SetWatches { seen_zxid, data, creation, children } = lists;
    let resume = |target, path: String, missed| match missed {
        Some(event) => {
            // A deleted znode has no ACL, and `exists` shows its absence to any client too.
            let acl = tree.znodes.get(&path).map_or_else(|_| Acl::default(), |znode| znode.acl.clone());
            watcher.notify(Notification { zxid: tree.zxid, event, path, acl })
        }
        None => watcher.watch(target, &path),
    };
    for path in data {
        let missed = match tree.znodes.get(&path) {
            Ok(znode) => (znode.meta.mzxid > seen_zxid).then_some(EventType::DataChanged),
            Err(_) => Some(EventType::Deleted),
        };
        resume(Target::Data, path, missed)?;
    }
    for path in creation {
        let missed = tree.znodes.get(&path).is_ok().then_some(EventType::Created);
        resume(Target::Data, path, missed)?;
    }
    for path in children {
        let missed = match tree.znodes.get(&path) {
            Ok(znode) => (znode.meta.pzxid > seen_zxid).then_some(EventType::ChildrenChanged),
            Err(_) => Some(EventType::Deleted),
        };
        resume(Target::Children, path, missed)?;
    }
    Ok(Ok(Writer::default()))
}
