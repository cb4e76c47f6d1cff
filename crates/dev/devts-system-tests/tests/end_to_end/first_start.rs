//! Tests that only an operator creates a cluster, with each file in `examples/deploy`. The tests need root
//! and are skipped without it.

use crate::deploy::Deployment;
use crate::partition::skipped;
use crate::pods::{Pods, shell};
use crate::process::{NOT_CREATED, Process};

const NETWORK: &str = "10.78.0.";

#[test]
#[ignore = "needs network namespaces"]
fn kubernetes_pods_without_their_volumes_wait_for_init() {
    check("init-pods", Deployment::kubernetes());
}

#[test]
#[ignore = "needs network namespaces"]
fn new_ephemeral_pods_wait_for_init() {
    check("init-ephemeral", Deployment::ephemeral());
}

#[test]
#[ignore = "needs network namespaces"]
fn compose_containers_without_their_volumes_wait_for_init() {
    check("init-compose", Deployment::compose());
}

#[test]
#[ignore = "needs network namespaces"]
fn systemd_units_without_their_volumes_wait_for_init() {
    check("init-systemd", Deployment::systemd());
}

fn check(test: &str, deployment: Deployment) {
    let pods = match Pods::new(test, NETWORK, deployment) {
        Ok(pods) => pods,
        Err(error) => return skipped("the first start of a deployment", &error),
    };
    let running = pods.form();
    let repeated = pods.init();
    assert!(repeated.contains("already exists"), "{repeated}");
    pods.wait_for_response(2, "/unique/ada", "Lovelace");

    kill(running);
    pods.lose_volumes();
    kill(start_waiting(&pods));
    // What the waiting pods have left on their volumes must not count as a cluster either.
    let _running = start_waiting(&pods);

    // The printed command needs none of the service's variables.
    let (is_success, output) = shell(pods.bare_command(2), &init_command(&pods, 1));
    assert!(is_success && output.contains("created the cluster"), "{output}");
    (0..3).for_each(|pod| pods.wait_for_response(pod, "/ready/store", "ready\n"));
    let response = pods.request(0, "PUT", "/unique/ada", "Yonath").unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

/// Kills the service in each pod, and waits until it has released its port and its files.
fn kill(mut running: Vec<Process>) {
    running.iter().for_each(|pod| pod.signal_child("KILL"));
    for pod in &mut running {
        pod.wait_exit();
    }
}

fn init_command(pods: &Pods, pod: usize) -> String {
    format!("devts init {NETWORK}{}:2233 --key {} --cluster store", pod + 1, pods.key_file().display())
}

/// Starts all pods, and checks that each place where an operator would look has the reason and the command.
fn start_waiting(pods: &Pods) -> Vec<Process> {
    let running = Vec::from([0, 1, 2].map(|pod| pods.start(pod)));
    let hints = [0, 1, 2]
        .map(|pod| format!("{NOT_CREATED}. If this is its first start, run `{}`", init_command(pods, pod)));
    for (pod, hint) in hints.iter().enumerate() {
        running[pod].wait_log(hint);
        pods.wait_for_probe(pod, hint);
    }
    let (is_success, status) = shell(pods.command(0), "devts store status store-0:2233 --timeout 60");
    assert!(!is_success && hints.iter().any(|hint| status.contains(hint)), "{status}");
    for (pod, hint) in hints.iter().enumerate() {
        pods.wait_for_probe(pod, hint);
    }
    running
}
