//! `Shards`: starts the shards of this instance, and finds the instance that serves a key.

use crate::catalog::{self, Catalog};
use crate::placement::Placement;
use crate::shard::Shard;
use devts::{Cluster, Member, NodeHandle, Process, Result};
use siphasher::sip::SipHasher13;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a replica checks whether it can serve.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Where a key is served.
pub enum Route<'a> {
    /// On this instance.
    Local(&'a Shard),
    /// On the instance with this URL.
    Remote(String),
    /// Nowhere, because no replica of the shard with this name can serve.
    Unavailable(&'a str),
}

/// The shards, as one instance sees them.
pub struct Shards {
    /// Each name includes the count, so instances that disagree about it share no shard.
    names: Vec<String>,
    local: BTreeMap<String, Shard>,
    catalog: NodeHandle<Catalog>,
}

impl Shards {
    /// Joins the cluster. The other instances redirect clients to `url`.
    pub async fn start(process: &Process, placement: &Placement, url: &str) -> Result<Shards> {
        let count = placement.count;
        let names = Vec::from_iter((0..count).map(|number| format!("{number}-of-{count}")));
        let catalog = catalog::join(process, count).await?;
        let mut local = BTreeMap::new();
        for name in placement.local.iter().map(|number| &names[*number]) {
            let shard = Shard::join(process, name).await?;
            catalog.spawn(publish(shard.clone(), url.into()));
            local.insert(name.clone(), shard);
        }
        Ok(Shards { names, local, catalog })
    }

    /// Returns the name of a key's shard.
    pub fn name_for(&self, key: &str) -> &str {
        &self.names[(hash(key) % self.names.len() as u64) as usize]
    }

    /// Prefers this instance, unless its replica cannot serve.
    pub fn route(&self, key: &str) -> Route<'_> {
        let name = self.name_for(key);
        let mut replicas = self.serving(name);
        if let Some(shard) = self.local.get(name)
            && replicas.iter().any(|(member, _)| member.id == shard.store.node().id())
        {
            return Route::Local(shard);
        }
        // The previous process of this instance can still be in the view.
        replicas.retain(|(member, _)| member.address != self.catalog.address());
        match replicas.len() {
            0 => Route::Unavailable(name),
            count => Route::Remote(replicas.swap_remove((hash(key) >> 32) as usize % count).1),
        }
    }

    /// Returns each shard with the URLs that serve it.
    pub fn list(&self) -> impl Iterator<Item = (&str, Vec<String>)> {
        let urls = |name| self.serving(name).into_iter().map(|(_, url)| url).collect();
        self.names.iter().map(move |name| (name.as_str(), urls(name)))
    }

    /// Returns a node from which the whole cluster can be reached.
    pub fn node(&self) -> &Cluster {
        &self.catalog
    }

    fn serving(&self, name: &str) -> Vec<(Member, String)> {
        let view = self.catalog.view();
        let replicas = view.iter().filter(|member| member.ready && member.name() == Some(name));
        replicas.filter_map(|member| Some((member.clone(), member.info::<Option<String>>().ok()??))).collect()
    }
}

/// This must never change, whereas the hash of std may with any release.
fn hash(key: &str) -> u64 {
    SipHasher13::new().hash(key.as_bytes())
}

/// Publishes the URL of a replica for as long as it serves.
async fn publish(shard: Shard, url: String) {
    let mut published = None;
    loop {
        let info = shard.serves().await.then_some(&url);
        if info != published && shard.store.node().set_info(&info).is_ok() {
            published = info;
        }
        shard.store.node().sleep(CHECK_INTERVAL).await;
    }
}
