//! `Shards`: starts the shards of this instance, and finds the instance that serves a key.

use crate::catalog::{self, Catalog, Created};
use crate::placement::Placement;
use crate::shard::Shard;
use devts::{Cluster, NodeHandle, Process, Result};
use futures_util::future::try_join_all;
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
    url: String,
}

impl Shards {
    /// Joins the cluster. The other instances redirect clients to `url`.
    pub async fn start(process: &Process, placement: &Placement, url: String) -> Result<Shards> {
        let count = placement.count;
        let names = Vec::from_iter((0..count).map(|number| format!("{number}-of-{count}")));
        let catalog = process.join(Catalog::default()).data(process.path("catalog")?).await?;
        catalog::created(&catalog, &names).await?;
        let mut local = BTreeMap::new();
        for name in placement.local.iter().map(|number| &names[*number]) {
            let shard = Shard::join(process, name).await?;
            shard.store.node().spawn(publish_while_serving(shard.clone(), url.clone()));
            local.insert(name.clone(), shard);
        }
        Ok(Shards { names, local, catalog, url })
    }

    /// Creates those shards of this instance that have never existed, and returns their number.
    pub async fn create(&self) -> Result<usize> {
        let created = catalog::created(&self.catalog, &self.names).await?;
        let missing = self.local.iter().filter(|(name, _)| !created.contains(*name));
        let creations = try_join_all(missing.map(async |(name, shard)| -> Result {
            shard.store.allow_bootstrap().await?;
            shard.store.barrier().await?;
            Ok(self.catalog.emit(Created(name.clone())).include_self().await?)
        }));
        let count = creations.await?.len();
        self.catalog.sleep(2 * CHECK_INTERVAL).await; // until the replicas have published their URLs
        Ok(count)
    }

    /// Returns the name of a key's shard.
    pub fn name_for(&self, key: &str) -> &str {
        &self.names[(hash(key) % self.names.len() as u64) as usize]
    }

    /// Prefers this instance, unless its replica cannot serve.
    pub fn route(&self, key: &str) -> Route<'_> {
        let name = self.name_for(key);
        let mut urls = self.urls(name);
        if let Some(shard) = self.local.get(name).filter(|_| urls.contains(&self.url)) {
            return Route::Local(shard);
        }
        urls.retain(|url| *url != self.url); // of the previous process of this instance
        match urls.len() {
            0 => Route::Unavailable(name),
            count => Route::Remote(urls.swap_remove((hash(key) >> 32) as usize % count)),
        }
    }

    /// Returns each shard with the URLs that serve it.
    pub fn list(&self) -> impl Iterator<Item = (&str, Vec<String>)> {
        self.names.iter().map(|name| (name.as_str(), self.urls(name)))
    }

    /// Returns a node from which the whole cluster can be reached.
    pub fn node(&self) -> &Cluster {
        &self.catalog
    }

    fn urls(&self, name: &str) -> Vec<String> {
        let view = self.catalog.view();
        let replicas = view.iter().filter(|member| member.ready && member.name() == Some(name));
        replicas.filter_map(|member| member.info::<Option<String>>().ok()?).collect()
    }
}

/// This must never change, whereas the hash of std may with any release.
fn hash(key: &str) -> u64 {
    SipHasher13::new().hash(key.as_bytes())
}

/// `Member::ready` is also true of a replica that is still receiving the data, or is about to stop.
async fn publish_while_serving(shard: Shard, url: String) {
    let node = shard.store.node();
    let mut published = None;
    while let Ok(status) = shard.store.local_status().await {
        let can_serve = status.replica.is_some_and(|replica| replica.can_serve) && !node.is_draining();
        let info = can_serve.then_some(&url);
        if info != published && node.set_info(&info).is_ok() {
            published = info;
        }
        node.sleep(CHECK_INTERVAL).await;
    }
}
