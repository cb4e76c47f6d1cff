//! Tests a transport that reports a refused connection only after 2 s, as Windows does.

use devts::Builder;
use devts::rt::{BoxFuture, Listener, Runtime, Stream, Transport};
use devts::security::NoSecurity;
use devts::sim::{Fault, Machine};
use devts_fixtures::nodes::Quiet;
use devts_fixtures::with_world;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

/// Simulated machines have loopback addresses. All other addresses refuse every connection.
#[derive(Debug)]
struct SlowRefusals(Machine);

impl Transport for SlowRefusals {
    fn listen(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Listener>>> {
        self.0.transport().listen(address)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<io::Result<Box<dyn Stream>>> {
        let machine = self.0.clone();
        Box::pin(async move {
            if address.ip().is_loopback()
                && let Ok(stream) = machine.transport().connect(address).await
            {
                return Ok(stream);
            }
            machine.sleep(Duration::from_millis(2050)).await;
            Err(ErrorKind::ConnectionRefused.into())
        })
    }

    fn refusal_delay(&self) -> Duration {
        Duration::from_secs(2)
    }

    fn resolve(&self, name: String) -> BoxFuture<io::Result<Vec<SocketAddr>>> {
        self.0.transport().resolve(name)
    }
}

fn on(machine: &Machine, node: Builder<Quiet>) -> Builder<Quiet> {
    node.runtime(machine.clone())
        .transport(SlowRefusals(machine.clone()))
        .bind(format!("{}:7000", machine.ip()))
}

#[test]
fn killed_process_on_the_same_machine_is_noticed_without_its_refusal() {
    with_world(7, async |world| {
        let [one, two] = ["n1", "n2"].map(|name| world.machine(name));
        let first = on(&one, devts::join((), Quiet)).await.unwrap();
        let _second = on(&two, devts::join("n1:7000", Quiet)).await.unwrap();
        one.sleep(Duration::from_secs(5)).await;
        assert_eq!(first.view().len(), 2);
        world.apply(&Fault::kill(two.id())).unwrap();
        one.sleep(Duration::from_millis(300)).await;
        assert_eq!(first.view().len(), 1);
    });
}

#[test]
fn refusal_by_another_machine_is_not_mistaken_for_a_timeout() {
    with_world(7, async |world| {
        let machine = world.machine("n1");
        let node = on(&machine, devts::join("192.0.2.1:7000", Quiet)).expect(3);
        let error = node.security(NoSecurity::plaintext_i_accept_the_risk()).await.err().unwrap();
        assert!(error.to_string().contains("192.0.2.1:7000 (connection refused)"), "{error}");
    });
}
