//! Tests admission rules (`admit`), with certificates and with a shared key.

use crate::common::pki::{Authority, node};
use crate::common::{ArcRuntime, Note, ledger, stop};
use devts::{JoinError, Keyring, Peer, Refusal};
use rcgen::SanType;

on_every_runtime!(
    only_nodes_with_the_right_name_are_admitted,
    uri_san_is_not_treated_as_a_dns_name,
    admission_rule_can_use_kind_and_info_with_a_shared_key,
    joiner_applies_its_own_admission_rule_to_the_seed,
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
