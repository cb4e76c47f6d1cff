//! Commands, reads and restarts.

use super::Instance;
use crate::hosts::with_hosts;

#[test]
fn every_node_reads_what_any_node_has_written() {
    with_hosts(1, async |_, hosts| {
        let nodes = Instance::start_all(hosts).await?;
        for (count, writer) in (1..).zip(&nodes) {
            assert_eq!(writer.store.apply("tea".into()).await?, count);
            for reader in &nodes {
                assert_eq!(reader.read().await?.len(), count);
            }
        }
        Ok(())
    });
}
