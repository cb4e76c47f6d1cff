//! Connections to a shared port reach the node that they are for.

use super::{Cache, Chat, Instance, until_fully_linked};
use crate::common::pki::{Authority, node};
use crate::common::tap::{Listening, Tap};
use crate::common::{ArcRuntime, Count, Ledger, Note, ledger, until};
use devts::errors::JoinError;
use devts::rt::{BoxFuture, Stream, Transport};
use devts::security::{Keyring, NoSecurity, Protection};
use devts::{Builder, NodeId, Process};
use devts_fixtures::forward;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

on_every_runtime!(
    all_nodes_link_directly_with_plaintext_a_key_or_certificates,
    next_node_takes_over_the_port_and_the_last_one_closes_it,
    later_nodes_cannot_override_shared_settings,
);

in_virtual_time!(
    hello_that_arrives_byte_by_byte_is_handed_over,
    nodes_of_a_process_link_although_its_advertised_address_is_unreachable,
    admission_rule_applies_to_every_node,
    concurrent_joins_share_the_port_of_the_first,
    derived_ids_do_not_depend_on_the_join_order,
);

fn bound_certificate(authority: &Authority, id: u64) -> Protection {
    let urn = format!("urn:devts:node:{}", NodeId::new(id).unwrap());
    authority.certificates(&node(&[&urn])).into()
}

async fn all_nodes_link_directly_with_plaintext_a_key_or_certificates(runtime: ArcRuntime) {
    let plaintext = Protection::from(NoSecurity::plaintext_i_accept_the_risk());
    let key = Protection::from(Keyring::generate().unwrap().parse::<Keyring>().unwrap());
    let authority = Authority::new("test");
    let certificates = [1, 2].map(|machine| bound_certificate(&authority, machine));
    for [for_a, for_b] in [[plaintext.clone(), plaintext], [key.clone(), key], certificates] {
        let configure = |security| |first: Builder<Cache>| first.runtime(runtime.clone()).security(security);
        let a = Instance::start(Process::new(()), configure(for_a)).await;
        let b = Instance::start(Process::new(a.cache.address()), configure(for_b)).await;
        let nodes = [a.nodes(), b.nodes()].concat();
        until_fully_linked(&runtime, &nodes).await;

        let mut addresses = vec![a.cache.address(), b.cache.address()];
        addresses.sort();
        assert_eq!(b.chat.view().instances(), addresses);
        b.chat.send(a.ledger.id(), Note(7)).delivered().await.unwrap();
        assert_eq!(b.chat.request(a.ledger.id(), Count).await.unwrap(), 1);
        b.process.stop().await.unwrap();
        a.process.stop().await.unwrap();
    }
}

async fn next_node_takes_over_the_port_and_the_last_one_closes_it(runtime: ArcRuntime) {
    let instance = Instance::start(Process::new(()), |first| first.runtime(runtime.clone())).await;
    let address = instance.cache.address();
    instance.cache.stop().await.unwrap();

    let outsider = ledger(&runtime, address).must_join().await.unwrap();
    assert_eq!(outsider.joined_through(), Some(instance.chat.id()));
    let restarted = instance.process.join(Cache).await.unwrap();
    assert_eq!(restarted.address(), address);
    until_fully_linked(&runtime, &[&outsider, &restarted, &instance.chat, &instance.ledger]).await;
    assert_eq!(instance.process.ready(), Ok(()), "a node that was stopped on request does not count");

    outsider.stop().await.unwrap();
    instance.process.stop().await.unwrap();
    if runtime.name() == "sim" {
        // On a real machine, another test may have taken the port by now.
        runtime.transport().listen(address).await.unwrap();
    }
}

async fn later_nodes_cannot_override_shared_settings(runtime: ArcRuntime) {
    let process = Process::new(());
    let first = process.join(Cache).runtime(runtime.clone()).cluster("shop").await.unwrap();
    let overrides = [
        ("bind", process.join(Chat).bind(0)),
        ("advertise", process.join(Chat).advertise("10.0.0.1:2233")),
        ("security", process.join(Chat).security(NoSecurity::plaintext_i_accept_the_risk())),
        ("admit", process.join(Chat).admit(|_| Ok(()))),
        ("cluster", process.join(Chat).cluster("billing")),
        ("node_id", process.join(Chat).node_id(first.id())),
        ("guest", process.join(Chat).guest()),
    ];
    for (option, builder) in overrides {
        let error = builder.await.unwrap_err();
        assert!(matches!(&error, JoinError::Config(error) if error.field == option), "{option}: {error}");
    }
    // A replaced `Config` has no cluster name and expects no nodes, but both are inherited all the same.
    let chat = process.join(Chat).config(devts::Config::lan()).await.unwrap();
    assert_eq!((chat.view().len(), chat.expected()), (2, 1));
    process.stop().await.unwrap();
}

async fn hello_that_arrives_byte_by_byte_is_handed_over(runtime: ArcRuntime) {
    let key: Keyring = Keyring::generate().unwrap().parse().unwrap();
    for security in [Protection::from(NoSecurity::plaintext_i_accept_the_risk()), key.into()] {
        let configure = |first: Builder<Cache>| {
            let transport = Awkward { inner: runtime.transport(), unreachable: None };
            first.runtime(runtime.clone()).transport(transport).security(security.clone())
        };
        let a = Instance::start(Process::new(()), configure).await;
        let b = Instance::start(Process::new(a.cache.address()), configure).await;
        until_fully_linked(&runtime, &[a.nodes(), b.nodes()].concat()).await;
        b.process.stop().await.unwrap();
        a.process.stop().await.unwrap();
    }
}

async fn nodes_of_a_process_link_although_its_advertised_address_is_unreachable(runtime: ArcRuntime) {
    let behind_nat: SocketAddr = "192.0.2.1:2233".parse().unwrap();
    let transport = Awkward { inner: runtime.transport(), unreachable: Some(behind_nat) };
    let configure =
        |first: Builder<Cache>| first.runtime(runtime.clone()).transport(transport).advertise(behind_nat);
    let instance = Instance::start(Process::new(()), configure).await;
    until_fully_linked(&runtime, &instance.nodes()).await;
    assert_eq!(instance.ledger.address(), behind_nat);
    instance.process.stop().await.unwrap();
}

async fn admission_rule_applies_to_every_node(runtime: ArcRuntime) {
    let intruder = NodeId::new(13).unwrap();
    let rule =
        move |peer: &devts::security::Peer| if peer.id == intruder { Err("not 13".into()) } else { Ok(()) };
    let instance =
        Instance::start(Process::new(()), |first| first.runtime(runtime.clone()).admit(rule)).await;
    instance.cache.stop().await.unwrap();
    let refused = ledger(&runtime, instance.chat.address()).node_id(intruder).must_join().await.unwrap_err();
    assert!(refused.to_string().contains("not 13"), "{refused}");
    instance.process.stop().await.unwrap();
}

async fn concurrent_joins_share_the_port_of_the_first(runtime: ArcRuntime) {
    let process = Process::new(());
    let first = process.join(Cache).runtime(runtime.clone()).into_future();
    let (cache, chat) =
        futures_util::future::try_join(first, process.join(Chat).into_future()).await.unwrap();
    assert_eq!(cache.address(), chat.address());
    until(&runtime, async || cache.view().len() == 2).await;
    process.stop().await.unwrap();
}

async fn derived_ids_do_not_depend_on_the_join_order(runtime: ArcRuntime) {
    let certificate = bound_certificate(&Authority::new("test"), 5);
    let configure = |first: Builder<Cache>| first.runtime(runtime.clone()).security(certificate.clone());
    let before = Instance::start(Process::new(()), configure).await;
    assert_eq!(before.cache.id().get(), 5);
    assert_eq!(before.ledger.id().to_string(), "0d0dbb0ca389c35a", "data directories store this id");
    before.process.stop().await.unwrap();
    runtime.sleep(Duration::from_millis(1)).await;

    let process = Process::new(());
    configure(process.join(Cache)).await.unwrap();
    assert_eq!(process.join(Ledger::default()).await.unwrap().id(), before.ledger.id());
    assert_ne!(process.join(Ledger::default()).await.unwrap().id(), before.ledger.id());
    process.stop().await.unwrap();
}

/// A transport whose accepted streams return one byte per read, and that may not reach one address.
#[derive(Clone, Debug)]
struct Awkward {
    inner: Arc<dyn Transport>,
    unreachable: Option<SocketAddr>,
}

impl Transport for Awkward {
    forward!(inner: resolve);

    fn listen(&self, address: SocketAddr) -> Listening {
        self.on_listener(self.inner.listen(address))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        if self.unreachable == Some(address) {
            return Box::pin(std::future::pending());
        }
        self.inner.connect(address)
    }
}

impl Tap for Awkward {
    const READ_LIMIT: usize = 1;
}
