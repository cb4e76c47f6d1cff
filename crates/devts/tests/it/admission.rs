//! Tests admission rules (`admit`), with certificates and with a shared key.

use crate::common::pki::{Authority, node};
use crate::common::{ArcRuntime, Note, ledger, stop};
use devts::NodeId;
use devts::errors::{JoinError, Refusal};
use devts::security::{Keyring, Peer};
use devts_proto::id::derived_id;
use rcgen::SanType;

on_every_runtime!(
    only_nodes_with_the_right_name_are_admitted,
    uri_san_is_not_treated_as_a_dns_name,
    admission_rule_can_use_kind_and_info_with_a_shared_key,
    joiner_applies_its_own_admission_rule_to_the_seed,
    certificate_that_is_refused_by_id_is_refused_under_its_derived_ids,
    rule_can_list_derived_ids,
    node_urn_matches_in_either_case,
);

fn only_databases(peer: &Peer) -> Result<(), String> {
    if peer.has_name("*.db.example") { Ok(()) } else { Err("only *.db.example".into()) }
}

/// Extracts the rule's rejection message from the error of a refused joiner.
fn refusal(error: JoinError) -> String {
    match error {
        JoinError::Refused { refusal: Refusal::NotAdmitted, text } => text,
        other => panic!("{other}"),
    }
}

async fn only_nodes_with_the_right_name_are_admitted(runtime: ArcRuntime) {
    let authority = Authority::new("test");
    let join = |seeds: Option<std::net::SocketAddr>, name: &str| {
        ledger(&runtime, seeds).security(authority.certificates(&node(&[name]))).admit(only_databases)
    };
    let first = join(None, "a.db.example").await.unwrap();
    let second = join(Some(first.address()), "b.db.example").must_join().await.unwrap();
    for seed in [&first, &second] {
        let files = authority.certificates(&node(&["a.web.example"]));
        let error = ledger(&runtime, seed.address()).security(files).await.unwrap_err();
        assert_eq!(refusal(error), "only *.db.example");
    }
    first.send(second.id(), Note(1)).delivered().await.unwrap();
    assert_eq!([&first, &second].map(|node| node.view().len()), [2, 2]);
    stop([second, first]).await;
}

/// A CA can be constrained to certain DNS names, but that constraint does not apply to URIs.
async fn uri_san_is_not_treated_as_a_dns_name(runtime: ArcRuntime) {
    let authority = Authority::new("test");
    let first = authority.certificates(&node(&["a.db.example"]));
    let first = ledger(&runtime, ()).security(first).admit(only_databases).await.unwrap();
    let mut web = node(&["a.web.example"]);
    web.subject_alt_names.push(SanType::URI("b.db.example".try_into().unwrap()));
    let joining = ledger(&runtime, first.address()).security(authority.certificates(&web));
    assert_eq!(refusal(joining.await.unwrap_err()), "only *.db.example");
    first.stop().await.unwrap();
}

async fn admission_rule_can_use_kind_and_info_with_a_shared_key(runtime: ArcRuntime) {
    let keys: Keyring = Keyring::generate().unwrap().parse().unwrap();
    let rule = |peer: &Peer| {
        assert!(peer.names().is_empty());
        match peer.info::<String>() {
            Ok(zone) if peer.kind == "ledger" && zone == "north" => Ok(()),
            _ => Err(format!("{} is not in the north", peer.id)),
        }
    };
    let join = |seeds: Option<std::net::SocketAddr>, zone: &str| {
        ledger(&runtime, seeds).security(keys.clone()).info(&zone).admit(rule)
    };
    let first = join(None, "north").await.unwrap();
    let second = join(Some(first.address()), "north").must_join().await.unwrap();
    let error = join(Some(first.address()), "south").await.unwrap_err();
    assert!(refusal(error).ends_with("is not in the north"));
    stop([second, first]).await;
}

async fn joiner_applies_its_own_admission_rule_to_the_seed(runtime: ArcRuntime) {
    let authority = Authority::new("test");
    let files = |name| authority.certificates(&node(&[name]));
    let web = ledger(&runtime, ()).security(files("a.web.example")).await.unwrap();
    let joining = ledger(&runtime, web.address()).security(files("a.db.example")).admit(only_databases);
    let error = joining.await.unwrap_err();
    assert!(matches!(error, JoinError::SeedRefused { refusal: Refusal::NotAdmitted, .. }), "{error}");
    let text = error.to_string();
    assert!(text.starts_with("this node refused") && text.ends_with(": only *.db.example"), "{text}");
    web.stop().await.unwrap();
}

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// Returns which of the joiners a member with this rule admits. Each joiner is the node URN of its
/// certificate, and its node id or `None` for a guest.
async fn admitted<const N: usize>(
    runtime: &ArcRuntime,
    admits: impl Fn(&Peer) -> bool + Send + 'static,
    joiners: [(&str, Option<NodeId>); N],
) -> [bool; N] {
    let authority = Authority::new("test");
    let rule = move |peer: &Peer| if admits(peer) { Ok(()) } else { Err("no".into()) };
    let first = ledger(runtime, ()).security(authority.certificates(&node(&[]))).admit(rule).await.unwrap();
    let mut verdicts = [false; N];
    for (verdict, (urn, id)) in verdicts.iter_mut().zip(joiners) {
        let joining = ledger(runtime, first.address()).security(authority.certificates(&node(&[urn])));
        let stopped = match id {
            Some(id) => async { Ok(joining.node_id(id).must_join().await?.stop().await) }.await,
            None => async { Ok(joining.guest().await?.stop().await) }.await,
        };
        *verdict = stopped.map(Result::unwrap).map_err(|error| assert_eq!(refusal(error), "no")).is_ok();
    }
    first.stop().await.unwrap();
    verdicts
}

const FIVE: &str = "urn:devts:node:0000000000000005";
const SIX: &str = "urn:devts:node:0000000000000006";

async fn certificate_that_is_refused_by_id_is_refused_under_its_derived_ids(runtime: ArcRuntime) {
    for (urn, bound, expected) in [(FIVE, id(5), false), (SIX, id(6), true)] {
        let joiners = [(urn, Some(bound)), (urn, Some(derived_id(bound, 1))), (urn, None)];
        assert_eq!(admitted(&runtime, |peer| peer.id != id(5), joiners).await, [expected; 3]);
    }
}

async fn rule_can_list_derived_ids(runtime: ArcRuntime) {
    let [listed, other] = [1, 2].map(|slot| derived_id(id(5), slot));
    let joiners = [id(5), listed, other].map(|id| (FIVE, Some(id)));
    let allow_list = move |peer: &Peer| [id(5), listed].contains(&peer.id);
    assert_eq!(admitted(&runtime, allow_list, joiners).await, [true, true, false]);
    assert_eq!(admitted(&runtime, move |peer| peer.id != listed, joiners).await, [true, false, true]);
}

async fn node_urn_matches_in_either_case(runtime: ArcRuntime) {
    let lower = "urn:devts:node:00000000000000ab";
    let upper = "urn:devts:node:00000000000000AB";
    for denied in [lower, upper, "URN:DEVTS:NODE:00000000000000AB"] {
        let joiners = [(lower, None), (upper, None), (SIX, None)];
        let verdicts = admitted(&runtime, move |peer| !peer.has_name(denied), joiners).await;
        assert_eq!(verdicts, [false, false, true], "{denied}");
    }
}
