//! A first node without a record takes those in the data directory of its process, up to two levels deep.

use super::replica::MAP;
use super::site::{Site, with_site};
use devts::__private::founding::{self, ClusterId};
use devts::Result;
use devts_fixtures::SECOND;
use devts_nodes::Kv;

/// Starts a map that may create a cluster, and then one in `directory`. Returns the id of the first.
async fn start(site: &Site, directory: &str) -> Result<ClusterId> {
    let instance = &site.instances[0];
    let process = instance.settings.get().process(&instance.machine.start());
    let first = process.join(Kv::default()).data(process.path(MAP)?).bootstrap(true).await?;
    process.join(Kv::default()).name("nested").data(process.path(directory)?).await?;
    site.world.sleep(2 * SECOND).await;
    Ok(founding::record(&first).id)
}

#[test]
fn first_node_takes_the_id_of_a_nested_directory() {
    with_site(1, async |site| {
        let id = start(site, "shards/7").await.unwrap();
        site.instances[0].delete_directory(MAP);
        assert_eq!(start(site, "shards/7").await.unwrap(), id);
    });
}

#[test]
fn directory_below_the_search_is_refused_by_a_new_cluster() {
    with_site(1, async |site| {
        start(site, "shards/7/map").await.unwrap();
        site.instances[0].delete_directory(MAP);
        let error = start(site, "shards/7/map").await.unwrap_err().to_string();
        assert!(error.contains("another cluster"), "{error}");
    });
}
