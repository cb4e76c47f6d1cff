//! Tests the data directories that `Services` creates, on a real disk.

use devts::{Process, Result};
use devts_nodes::Services;
use std::collections::BTreeSet;

/// Deployed instances depend on the directory names, and on the order in which the nodes join.
#[tokio::test]
async fn directories_and_join_order_are_stable() -> Result {
    let process = Process::temporary()?;
    Services::start(&process).await?;
    assert_eq!(format!("{process:?}"), r#"Process { nodes: ["kv", "hub", "raft-store/queues"], .. }"#);
    let directories = std::fs::read_dir(process.data_dir()?)?.map(|entry| entry.unwrap().file_name());
    assert_eq!(directories.collect::<BTreeSet<_>>(), ["kv".into(), "queues".into()].into());
    process.stop().await
}

#[tokio::test]
async fn failed_start_names_the_directory_and_can_be_retried() -> Result {
    let process = Process::temporary()?;
    Services::start(&process).await?.store().put("key", "value").await?;
    process.stop().await?;
    let queues = process.path("queues")?;
    for file in std::fs::read_dir(&queues)? {
        std::fs::write(file?.path(), "this is not a write-ahead log".repeat(100))?;
    }

    let restarted = Process::new(()).with_data(process.data_dir()?);
    let error = format!("{:?}", Services::start(&restarted).await.unwrap_err());
    assert!(error.contains(queues.to_str().unwrap()), "{error}");
    assert_eq!(format!("{restarted:?}"), "Process { nodes: [], .. }");

    std::fs::remove_dir_all(queues)?;
    Services::builder().bootstrap(true).start(&restarted).await?.store().put("key", "value").await?;
    restarted.stop().await
}
