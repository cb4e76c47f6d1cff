//! Tests membership: views, member lookup, the change stream, member info and graceful leaves.

use crate::common::cut::Cable;
use crate::common::workers::Worker;
use crate::common::{ArcRuntime, Ledger, ledger, ledgers, stop, until};
use devts::errors::InfoError;
use devts::membership::{MembershipEvent, PeerEvent};
use devts::sim::Fault;
use devts::why::{Standing, What, WhyError};
use devts::{Member, NodeHandle, NodeId};
use devts_fixtures::with_world;
use std::net::SocketAddr;
use std::time::Duration;

on_every_runtime!(
    view_and_find_node_return_the_members,
    the_membership_stream_reports_every_change,
    info_reaches_all_members,
    member_info_cannot_be_read_as_an_incompatible_type,
    a_changed_address_reaches_all_members_without_a_failure,
    a_leave_is_not_reported_as_a_failure,
    the_peer_hook_reports_only_later_joiners,
    why_explains_members_that_left_and_unknown_nodes,
);

in_virtual_time!(why_names_the_observers_of_a_failure_and_shows_the_return);

async fn view_and_find_node_return_the_members(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 3).await;
    for node in &nodes {
        let view = node.view();
        assert!(view.is_sorted_by_key(|member| member.id));
        assert!(view.iter().all(|member| member.kind == "ledger"));
        let other = node.find_node(|member| member.id != node.id()).unwrap();
        assert_eq!(view.member(other.id), Some(&other));
        assert_eq!(node.find_node(|member| member.kind == "none"), None);
        assert!(!view.iter().any(Member::is_guest));
    }
    let guest = ledger(&runtime, nodes[0].address()).guest().await.unwrap();
    until(&runtime, async || nodes[0].view().member(guest.id()).is_some_and(Member::is_guest)).await;
    guest.stop().await.unwrap();
    stop(nodes).await;
}

async fn the_membership_stream_reports_every_change(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).await.unwrap();
    let mut stream = first.membership();
    let Some(MembershipEvent::Snapshot(view)) = stream.next().await else { panic!("a snapshot comes first") };
    assert_eq!(view.len(), 1);
    let mut version = view.version();
    let second = ledger(&runtime, first.address()).must_join().await.unwrap();
    let id = second.id();
    second.stop().await.unwrap();
    let mut seen = Vec::new();
    while seen.last() != Some(&"left") {
        let Some(MembershipEvent::Changed { event, version: next }) = stream.next().await else {
            panic!("a change")
        };
        assert_eq!(next, version + 1);
        version = next;
        if event.id() == id {
            seen.push(match event {
                PeerEvent::Joined(_) => "joined",
                PeerEvent::Left(_) => "left",
                PeerEvent::Updated(_) => "updated",
                _ => "else",
            });
        }
    }
    assert_eq!((seen.first(), seen.contains(&"else")), (Some(&"joined"), false));
    first.stop().await.unwrap();
    while let Some(event) = stream.next().await {
        assert!(matches!(event, MembershipEvent::Changed { .. }));
    }
}

async fn member_info_cannot_be_read_as_an_incompatible_type(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).info(&64i64).await.unwrap();
    let mut changes = first.membership();
    let second = ledger(&runtime, first.address()).info(&("x", 7i32)).must_join().await.unwrap();
    let member = second.view().member(first.id()).cloned().unwrap();
    assert_eq!(member.info::<i128>(), Ok(64));
    assert!(member.info::<u32>().unwrap_err().to_string().contains("i64 is read as u32"));
    // The type check must already work in the `Joined` event.
    let joined = loop {
        if let Some(MembershipEvent::Changed { event: PeerEvent::Joined(member), .. }) = changes.next().await
        {
            break member;
        }
    };
    assert_eq!(joined.info(), Ok(("x".to_string(), 7i64)));
    assert!(joined.info::<(String, u32)>().unwrap_err().to_string().contains("i32 is read as u32"));
    second.set_info(&14u32).unwrap();
    until(&runtime, async || first.find_node(|member| member.info::<u32>() == Ok(14)).is_some()).await;
    stop([second, first]).await;
}

async fn info_reaches_all_members(runtime: ArcRuntime) {
    let first = ledger(&runtime, ()).info(&("first", 1u32)).await.unwrap();
    let second = ledger(&runtime, first.address()).must_join().await.unwrap();
    let seen = || second.view().member(first.id()).and_then(|member| member.info::<(String, u32)>().ok());
    assert_eq!(seen(), Some(("first".into(), 1)));
    first.set_info(&("changed", 2u32)).unwrap();
    until(&runtime, async || seen() == Some(("changed".into(), 2))).await;
    let error = first.set_info(&"x".repeat(5000)).unwrap_err();
    assert!(matches!(error, InfoError::TooLarge { max: 4096, .. }));
    stop([first, second]).await;
}

async fn a_changed_address_reaches_all_members_without_a_failure(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 3).await;
    let moved = &nodes[2];
    let here = nodes[2].address();
    let there = SocketAddr::new(here.ip(), here.port() ^ 1);
    assert_eq!(moved.set_address(([0; 4], 1).into()), Err(InfoError::Address(([0; 4], 1).into())));
    moved.set_address(there).unwrap();
    assert_eq!(moved.address(), there);
    until(&runtime, async || {
        let at = |node: &NodeHandle<Ledger>| node.view().member(moved.id()).map(|member| member.address);
        nodes.iter().all(|node| at(node) == Some(there))
    })
    .await;
    for node in &nodes {
        let peers = node.with(|ledger: &mut Ledger, _| ledger.peers.clone()).await.unwrap();
        assert!(!peers.contains(&"Failed".to_string()), "{peers:?}");
    }
    stop(nodes).await;
}

async fn a_leave_is_not_reported_as_a_failure(runtime: ArcRuntime) {
    let mut nodes = ledgers(&runtime, 3).await;
    let leaver = nodes.pop().unwrap();
    leaver.stop().await.unwrap();
    for node in &nodes {
        let peers = async || node.with(|ledger: &mut Ledger, _| ledger.peers.clone()).await.unwrap();
        until(&runtime, async || peers().await.contains(&"Left".to_string())).await;
        assert!(!peers().await.contains(&"Failed".to_string()) && node.view().len() == 2);
    }
    stop(nodes).await;
}

async fn the_peer_hook_reports_only_later_joiners(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    until(&runtime, async || {
        let peers = nodes[0].with(|ledger, _| ledger.peers.clone()).await.unwrap();
        peers.contains(&"Joined".to_string())
    })
    .await;
    let peers = nodes[1].with(|ledger, _| ledger.peers.clone()).await.unwrap();
    assert!(!peers.contains(&"Joined".to_string()), "n1 was already a member: {peers:?}");
    stop(nodes).await;
}

async fn why_names_the_observers_of_a_failure_and_shows_the_return(runtime: ArcRuntime) {
    let nodes = ledgers(&runtime, 2).await;
    let cable = Cable::new(runtime.transport());
    let lost = ledger(&runtime, nodes[0].address()).transport(cable.clone()).must_join().await.unwrap();
    for node in &nodes {
        until(&runtime, async || node.view().len() == 3).await;
    }
    let why = async || nodes[0].why(lost.id()).await.unwrap();
    assert_eq!(why().await.state, Standing::Member);
    cable.set_cut(true);
    until(&runtime, async || nodes[0].view().len() == 2).await;
    let down = why().await;
    assert!(matches!(down.state, Standing::Down(_)), "{down}");
    assert_eq!((down.node, down.address), (lost.id(), Some(lost.address())));
    assert!(down.facts.is_sorted_by(|earlier, later| earlier.ago >= later.ago), "{down}");
    let changes: Vec<&What> = down.facts.iter().map(|fact| &fact.what).collect();
    let Some(What::Down(_, votes)) = changes.last() else { panic!("{down}") };
    assert!(changes[0] == &What::In && votes.observers == 2 && votes.heard.is_empty(), "{down}");
    assert!(votes.lost.contains(&nodes[0].id()), "{down}");
    let counters = nodes[0].counted().engine;
    assert!(counters.failed == 1 && counters.reports_told >= 1 && counters.rejoined == 0, "{counters:?}");
    cable.set_cut(false);
    until(&runtime, async || nodes[0].view().len() == 3).await;
    let back = why().await;
    let since = |fact: &&devts::why::Fact| fact.what == What::In;
    assert!(back.state == Standing::Member && back.facts.iter().filter(since).count() == 2, "{back}");
    assert_eq!(nodes[0].counted().engine.rejoined, 1);
    for node in [&nodes[1], &lost] {
        until(&runtime, async || node.view().len() == 3).await;
    }
    stop(nodes).await;
    lost.stop().await.unwrap();
}

async fn why_explains_members_that_left_and_unknown_nodes(runtime: ArcRuntime) {
    let mut nodes = ledgers(&runtime, 3).await;
    let leaver = nodes.pop().unwrap();
    let id = leaver.id();
    let unknown_id = NodeId::new(u64::MAX).unwrap();
    let itself = leaver.why(id).await.unwrap();
    assert_eq!((itself.state, itself.address), (Standing::Member, Some(leaver.address())));
    leaver.stop().await.unwrap();
    assert_eq!(leaver.why(id).await, Err(WhyError::Stopped));
    until(&runtime, async || nodes[0].view().len() == 2).await;
    let left = nodes[0].call(move |_, cx| Box::pin(async move { cx.handle().why(id).await })).await.unwrap();
    let left = left.unwrap();
    assert!(matches!(left.state, Standing::Left(_)), "{left}");
    assert_eq!(left.facts.last().map(|fact| &fact.what), Some(&What::Left));
    let unknown = nodes[0].why(unknown_id).await.unwrap();
    assert!(unknown.state == Standing::Unknown && unknown.facts.is_empty() && unknown.life.is_none());
    stop(nodes).await;
}

/// The restarted node has a new id, so no member ever reports the first node's failure to the guest.
#[test]
fn guest_joins_the_new_cluster_after_all_members_died() {
    with_world(1, async |world| {
        let [host, other] = ["host", "other"].map(|name| world.machine(name));
        let address = format!("{}:4000", host.ip());
        let first = devts::join((), Worker).runtime(host.clone()).bind(&address).await.unwrap();
        let guest = devts::join(&*address, Worker).guest().runtime(other).await.unwrap();
        let members = || {
            guest
                .view()
                .iter()
                .filter(|member| !member.is_guest())
                .map(|member| member.id)
                .collect::<Vec<_>>()
        };
        assert_eq!(members(), [first.id()]);
        world.apply(&Fault::kill(host.id())).unwrap();
        world.sleep(Duration::from_secs(30)).await;
        assert_eq!(members(), []);
        let second = devts::join((), Worker).runtime(host.start()).bind(&address).await.unwrap();
        world.sleep(Duration::from_secs(30)).await;
        assert_eq!(members(), [second.id()]);
    });
}
