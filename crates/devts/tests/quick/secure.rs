//! Tests encryption with a cluster key: the errors at both ends if the keys differ, and key rotation at run
//! time.

use crate::common::{ArcRuntime, Ledger, Note, ledger, life, stop, until};
use devts::NodeHandle;
use devts::errors::{JoinError, Refusal};
use devts::security::{Keyring, NoSecurity};
use devts::sim::{SimCluster, World};
use devts_fixtures::{Operate, with_world};
use std::net::SocketAddr;
use std::time::Duration;

on_every_runtime!(
    nodes_with_the_same_key_form_a_cluster,
    joiner_with_the_wrong_key_gets_a_descriptive_error,
    joiner_without_a_key_gets_a_descriptive_error,
    clusters_with_different_names_and_one_key_do_not_merge,
    #[ignore = "slow"]
    keys_are_rotated_under_load,
);

fn key(number: u8) -> String {
    let bytes = [number; 32];
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    format!("devtskey1_{}{:08x}", hex(&bytes), devts_proto::checksum::crc32c(0, &bytes))
}

fn keys(text: &str) -> Keyring {
    text.parse().unwrap()
}

async fn notes_of(node: &NodeHandle<Ledger>, origin: &NodeHandle<Ledger>) -> Vec<u64> {
    let life = life(origin);
    node.with(move |ledger, _| ledger.of(life)).await.unwrap()
}

async fn nodes_with_the_same_key_form_a_cluster(runtime: ArcRuntime) {
    let join = |seeds: Option<SocketAddr>| ledger(&runtime, seeds).security(keys(&key(1)));
    let first = join(None).await.unwrap();
    let second = join(Some(first.address())).must_join().await.unwrap();
    // Enough data to need many socket reads and writes.
    for number in 0..50_000 {
        first.emit(Note(number)).await.unwrap();
    }
    until(&runtime, async || notes_of(&second, &first).await.len() == 50_000).await;
    assert!(notes_of(&second, &first).await.into_iter().eq(0..50_000));
    second.send(first.id(), Note(7)).delivered().await.unwrap();
    assert_eq!(notes_of(&first, &second).await, [7]);
    stop([second, first]).await;
}

async fn joiner_with_the_wrong_key_gets_a_descriptive_error(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).security(keys(&key(1))).await.unwrap();
    let joining = || ledger(&runtime, first.address()).security(keys(&key(2)));
    for joiner in [joining(), joining().must_join()] {
        let error = joiner.await.unwrap_err();
        assert!(
            matches!(&error, JoinError::Untrusted { address, .. } if *address == first.address()),
            "{error}"
        );
        assert!(error.to_string().contains("it has another cluster key"), "{error}");
    }
    // The joiner accepts the first node's key, but authenticates with a key that the first node does not
    // accept.
    let error =
        ledger(&runtime, first.address()).security(keys(&[key(2), key(1)].join(","))).await.unwrap_err();
    assert!(error.to_string().contains("it refuses this node's cluster key"), "{error}");
    first.stop().await.unwrap();
}

async fn joiner_without_a_key_gets_a_descriptive_error(runtime: ArcRuntime) {
    let secured = ledger(&runtime, ()).security(keys(&key(1))).await.unwrap();
    let error = ledger(&runtime, secured.address()).await.unwrap_err();
    assert!(matches!(error, JoinError::Refused { refusal: Refusal::NotThatNode, .. }), "{error}");
    let expected = format!("seed address {}: it belongs to a cluster that needs a key (", secured.address());
    assert!(error.to_string().starts_with(&expected), "{error}");
    let open = ledger(&runtime, ()).security(NoSecurity::plaintext_i_accept_the_risk()).await.unwrap();
    let error = ledger(&runtime, open.address()).security(keys(&key(1))).await.unwrap_err();
    assert!(matches!(error, JoinError::Untrusted { .. }), "{error}");
    assert!(error.to_string().contains("it runs without a cluster key"), "{error}");
    stop([secured, open]).await;
}

async fn clusters_with_different_names_and_one_key_do_not_merge(runtime: ArcRuntime) {
    let orders = ledger(&runtime, ()).cluster("orders").security(keys(&key(1))).await.unwrap();
    let billing = ledger(&runtime, orders.address()).cluster("billing").security(keys(&key(1)));
    let error = billing.await.unwrap_err().to_string();
    let why = "it belongs to cluster \"orders\", and this node to cluster \"billing\"";
    assert_eq!(error, format!("seed address {}: {why}", orders.address()));
    orders.stop().await.unwrap();
}

async fn keys_are_rotated_under_load(runtime: ArcRuntime) {
    let old = key(1);
    let new = key(2);
    let rings: Vec<Keyring> = (0..3).map(|_| keys(&old)).collect();
    let mut nodes = vec![ledger(&runtime, ()).security(rings[0].clone()).await.unwrap()];
    for ring in &rings[1..] {
        let seed = nodes[0].address();
        nodes.push(ledger(&runtime, seed).security(ring.clone()).must_join().await.unwrap());
    }
    let mut emitted = 0;
    for step in [format!("{old},{new}"), format!("{new},{old}"), new.clone()] {
        for ring in &rings {
            ring.replace(&step).unwrap();
            for _ in 0..100 {
                nodes[0].emit(Note(emitted)).await.unwrap();
                emitted += 1;
                runtime.sleep(Duration::from_millis(1)).await;
            }
        }
    }
    for node in &nodes[1..] {
        until(&runtime, async || notes_of(node, &nodes[0]).await.len() as u64 == emitted).await;
        assert!(notes_of(node, &nodes[0]).await.into_iter().eq(0..emitted), "in order, each once");
        let reported = node.with(|ledger, _| (ledger.gaps.clone(), ledger.peers.clone())).await.unwrap();
        assert!(reported.0.is_empty() && !reported.1.iter().any(|peer| peer == "Failed"), "{reported:?}");
    }
    assert!(nodes[0].counted().engine.links_up >= 4, "links that used the old key are replaced");
    let late = |key: &str| ledger(&runtime, nodes[1].address()).security(keys(key)).must_join();
    let error = late(&old).await.unwrap_err();
    assert!(matches!(error, JoinError::Untrusted { .. }), "the old key is revoked: {error}");
    nodes.push(late(&new).await.unwrap());
    stop(nodes).await;
}

/// Removing a key closes all links of the cluster within a second. No member may be declared failed because
/// of that.
#[test]
fn removing_a_key_causes_no_member_failure() {
    let world = World::new(1);
    let ring = keys(&key(1));
    let joining = ring.clone();
    let cluster = SimCluster::new(&world, 8, move |place| {
        devts::join(place.seeds(), Ledger::default()).security(joining.clone())
    });
    let counted = world.block_on(async {
        cluster.form(Duration::from_secs(30)).await.expect("eight nodes find each other");
        for step in [[key(1), key(2)].join(" "), [key(2), key(1)].join(" "), key(2)] {
            ring.replace(&step).unwrap();
            world.sleep(Duration::from_secs(10)).await;
        }
        cluster.running().iter().map(|node| (node.view().len(), node.counted().engine)).collect::<Vec<_>>()
    });
    for (members, counted) in counted.unwrap() {
        assert_eq!((members, counted.failed, counted.rejoined), (8, 0, 0));
        assert!(counted.links_up >= 14, "each link was replaced: {}", counted.links_up);
    }
}

#[test]
fn key_file_is_reloaded_at_run_time() {
    let path = std::env::temp_dir().join(format!("devts-cluster-keys-{}", std::process::id()));
    let file = path.clone();
    std::fs::write(&path, key(1)).unwrap();
    let members = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, move |place| {
            devts::join(place.seeds(), Ledger::default()).security(Keyring::from_file(&file).unwrap())
        });
        cluster.start_in_turn(0..2, Duration::from_secs(5)).await;
        for keys in [[key(1), key(2)].join("\r\n"), key(2)] {
            std::fs::write(&path, keys).unwrap();
            world.sleep(Duration::from_secs(61)).await;
        }
        cluster.start(2).unwrap(); // this node only knows the new key
        world.sleep(Duration::from_secs(5)).await;
        cluster.running().iter().map(|node| node.view().len()).collect::<Vec<_>>()
    });
    std::fs::remove_file(&path).unwrap();
    assert_eq!(members, [3, 3, 3]);
}
