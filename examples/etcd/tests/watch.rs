//! Tests the watches of one instance with a real client.

use devts::{Process, Result};
use devts_etcd::api;
use devts_etcd::machine::Engine;
use devts_store::Store;
use etcd_client::{Client, WatchOptions};
use std::net::TcpListener;
use std::time::Duration;

async fn start(process: &Process) -> Result<Client> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let engine = Engine::open(&process.path("etcd")?)?;
    let store = process.join(Store::on(process.disk("raft")?).disk_machine(engine.clone())).await?;
    let server = tokio::spawn(api::serve(address, store.into(), engine, process.shutdown_signal()));
    let mut client = Client::connect([address.to_string()], None).await?;
    while client.get("any key", None).await.is_err() {
        assert!(!server.is_finished(), "{:?}", server.await);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(client)
}

/// A client that reconnects resumes after the last revision that it has been told.
#[tokio::test]
async fn watch_gets_no_progress_from_before_its_start() -> Result {
    const FUTURE: i64 = 1;
    const PRESENT: i64 = 2;
    const START: i64 = 5;

    let process = Process::temporary()?;
    let mut client = start(&process).await?;
    let from_start = WatchOptions::new().with_watch_id(FUTURE).with_start_revision(START);
    let mut stream = client.watch("idle", Some(from_start)).await?;
    stream.watch("idle", Some(WatchOptions::new().with_watch_id(PRESENT))).await?;
    stream.request_progress().await?;

    // Each response to the other watch advances the revision, until this one gets a response too.
    loop {
        let response = stream.message().await?.expect("the stream is open");
        if response.created() {
            continue;
        }
        if response.watch_id() == FUTURE {
            let progress = response.header().expect("a response has a header").revision();
            assert!(progress + 1 >= START, "the client would resume at revision {}", progress + 1);
            return process.stop().await;
        }
        client.put("other", "", None).await?;
        stream.request_progress().await?;
    }
}
