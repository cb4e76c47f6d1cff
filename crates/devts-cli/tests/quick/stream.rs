//! Tests for `devts stream`, and for the commands that meet several stores in one instance.

use crate::cluster::{Member, Running, failure, json, text};
use devts::Process;
use devts_nodes::Services;
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::streams::Streams;
use std::time::{Duration, Instant};

/// Runs `test` with the port of an instance that has `Services`, streams and a store of its own.
fn with_instance(test: impl AsyncFnOnce(&str, Services, Streams, StoreHandle) -> devts::Result) {
    let run = async {
        let process = Process::temporary()?;
        let services = Services::builder().bind(0).start(&process).await?;
        let streams = Streams::start(&process).await?;
        let own = process.join(Store::on(devts::rt::directory(&process.path("own")?)?)).await?;
        test(&own.address().port().to_string(), services, streams, own.into()).await?;
        process.stop().await
    };
    devts::block_on(run).unwrap();
}

#[test]
fn streams_can_be_listed_and_followed_from_a_cursor() {
    with_instance(async |port, _, streams, _| {
        let first = streams.append("room/7", String::from("one")).await?.to_string();
        let second = streams.append("room/7", vec![2, 2]).await?;
        let list = json(&["stream", "list", port]);
        assert_eq!((&list[0]["name"], &list[0]["messages"]), (&"room/7".into(), &2.into()));
        assert!(text(&["stream", "list", port]).contains("room/7"));

        let follow = |from| ["stream", "follow", port, "room/7", "--no-wait", "--from", from];
        assert_eq!(text(&follow("oldest")), format!("{first} \"one\"\n{second} [2,2]\n"));
        assert_eq!(json(&follow(&first))["cursor"], second.to_string());
        let foreign = "f".repeat(32);
        assert_eq!(json(&follow(&foreign))["lagged"], true);
        assert_eq!(failure(&follow("yesterday")).0, 2);

        let mut live = Running::start(&["stream", "follow", port, "room/7", "--from", &first]);
        live.wait_for("[2,2]");
        streams.append("room/7", String::from("three")).await?;
        live.wait_for("three");
        live.stop();
        Ok(())
    });
}

#[test]
fn cluster_without_streams_is_reported() {
    let member = Member::start(1, None);
    let (code, error) = failure(&["stream", "list", &member.port()]);
    assert_eq!((code, error.contains("no streams")), (4, true), "{error}");
}

#[test]
fn leases_of_all_stores_are_listed_without_via() {
    with_instance(async |port, services, _, own| {
        services.lease("digest").spawn(async |_| std::future::pending().await);
        services.lease("both").spawn(async |_| std::future::pending().await);
        own.lease("both").spawn(async |_| std::future::pending().await);
        let end = Instant::now() + Duration::from_secs(30);
        while json(&["leases", port]).as_array().unwrap().len() < 3 {
            assert!(Instant::now() < end, "the leases were never acquired");
        }
        let leases = json(&["leases", port]);
        let stores = [0, 1, 2].map(|row| leases[row]["store"].as_str().unwrap());
        assert_eq!(stores, ["raft-store", "raft-store/queues", "raft-store/queues"]);
        let shown = text(&["leases", port]);
        assert!(shown.contains("raft-store/queues") && shown.contains("digest"), "{shown}");
        assert_eq!(json(&["leases", port, "--via", "raft-store"]).as_array().unwrap().len(), 1);

        text(&["leases", port, "--renumber", "digest"]);
        let (_, error) = failure(&["leases", port, "--renumber", "both"]);
        assert!(error.contains("`--via KIND`"), "{error}");
        Ok(())
    });
}
