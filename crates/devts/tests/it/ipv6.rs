//! Tests clusters that mix IPv6 and IPv4 addresses. These need real sockets, because the simulator only has
//! IPv4.

use crate::common::{self, ArcRuntime, ledger, stop, until};
use devts::stats::Way;
use std::net::{Ipv6Addr, SocketAddr};

async fn nodes_with_ipv4_and_ipv6_addresses(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).bind("[::1]:0").await.unwrap();
    let port = first.address().port();
    assert_eq!(first.address().to_string(), format!("[::1]:{port}"));
    let free = SocketAddr::from((Ipv6Addr::LOCALHOST, devts_harness::free_port().unwrap()));
    let second = ledger(&runtime, format!("[::1]:{port}")).bind(free).advertise(free).must_join();
    let second = second.await.unwrap();
    let third = ledger(&runtime, second.address()).must_join().await.unwrap();
    assert!(third.address().is_ipv4());
    let nodes = [first, second, third];
    for node in &nodes {
        until(&runtime, async || node.view().len() == 3).await;
        until(&runtime, async || {
            node.stats().await.unwrap().peers.iter().all(|peer| peer.way == Way::Stream)
        })
        .await;
    }
    stop(nodes).await;
}

#[test]
fn nodes_with_ipv4_and_ipv6_addresses_share_a_cluster_on_smol() {
    common::smol(|runtime| Box::pin(nodes_with_ipv4_and_ipv6_addresses(runtime)));
}

#[test]
fn nodes_with_ipv4_and_ipv6_addresses_share_a_cluster_on_tokio() {
    common::tokio(|runtime| Box::pin(nodes_with_ipv4_and_ipv6_addresses(runtime)));
}
