//! Runs the `service` example as PID 1 on three emulated hosts, with exactly the environment that the files
//! in `examples/deploy` define. The tests need root and are skipped without it.

use crate::deploy::{COMPOSE, Deployment};
use crate::machines::Machines;
use crate::page::Visitor;
use crate::partition::skipped;
use crate::process::{NOT_CREATED, Process, Runtime, devts, program};
use crate::systemd::next_notification;
use devts::Cluster;
use devts::process::{security_from_env, variable};
use devts::security::Keyring;
use devts_examples::say;
use devts_harness::http::Request;
use devts_harness::{Directory, run, wait_for, wait_until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use yaml_rust2::YamlLoader;

/// The environment variable that makes this binary join as a guest. It holds the listen address.
const GUEST: &str = "DEVTS_TEST_GUEST";

const HOSTS: [&str; 3] = ["a", "b", "c"];

/// Three hosts, `store-0` to `store-2`, that stand in for pods or containers. The name `store` resolves to
/// all of them. The systemd unit knows them as `a`, `b` and `c`.
pub(crate) struct Pods {
    machines: Machines,
    directory: Directory,
    deployment: Deployment,
    /// The socket that receives the systemd notifications of pod 0.
    systemd: UnixDatagram,
}

impl Pods {
    pub(crate) fn new(test: &str, network: &str, deployment: Deployment) -> Result<Pods, String> {
        let names = [0, 1, 2].map(|pod| format!("store-{pod} store-{pod}.store store {}", HOSTS[pod]));
        let machines = Machines::within(test, network, &names.each_ref().map(String::as_str))?;
        let directory = Directory::new(test);
        // Use CRLF line endings, as an editor on Windows would.
        let key = format!("# store\r\n{}\r\n", Keyring::generate().unwrap());
        std::fs::write(directory.path().join("cluster.keys"), key).unwrap();
        let systemd = UnixDatagram::bind(directory.path().join("notify")).unwrap();
        Ok(Pods { machines, directory, deployment, systemd })
    }

    /// Returns the path of a file or directory that belongs to one pod.
    fn file(&self, pod: usize, name: &str) -> PathBuf {
        self.directory.path().join(format!("{pod}-{name}"))
    }

    pub(crate) fn key_file(&self) -> PathBuf {
        self.directory.path().join("cluster.keys")
    }

    /// Returns a command that runs its arguments on the host of a pod, without the pod's environment.
    pub(crate) fn bare_command(&self, pod: usize) -> Command {
        let [ip, prefix @ ..] = self.machines.on(pod);
        let mut command = Command::new(ip);
        command.args(prefix).env("HOSTNAME", format!("store-{pod}"));
        command
    }

    /// Returns a command that runs its arguments in a pod, with the pod's environment.
    pub(crate) fn command(&self, pod: usize) -> Command {
        let mut command = self.bare_command(pod);
        for (name, value) in &self.deployment.environment {
            let value = match name.as_str() {
                "DEVTS_ADVERTISE" if value == "a:2233" => format!("{}:2233", HOSTS[pod]).into(),
                "DEVTS_KEY_FILE" => self.key_file(),
                "DEVTS_CA_FILE" | "DEVTS_CERT_FILE" | "DEVTS_CERT_KEY_FILE" => self.file(pod, value),
                "DEVTS_DATA" => self.file(pod, "volume"),
                _ => value.into(),
            };
            command.env(name, format!("{}\r", value.display())); // as if read from a file with CRLF endings
        }
        command
    }

    /// Starts the service as PID 1 of a pod.
    pub(crate) fn start(&self, pod: usize) -> Process {
        std::fs::create_dir_all(self.file(pod, "volume")).unwrap(); // as the platform mounts a volume
        let mut command = self.command(pod);
        command.args(["unshare", "--pid", "--fork", "--kill-child"]).arg(program("service"));
        // Only one pod notifies, because the socket's queue is short and most tests do not read it.
        command.envs((pod == 0).then(|| ("NOTIFY_SOCKET", self.directory.path().join("notify"))));
        Process::run(Runtime::Tokio, command, &format!("pod {pod}"))
    }

    /// Sends an HTTP request from inside the pod. Fails if the connection fails. A shell opens the
    /// connection, because the test runs in another network namespace.
    pub(crate) fn request(&self, pod: usize, method: &str, path: &str, body: &str) -> Result<String, String> {
        let request =
            Request::new(format!("{method} {path}")).headers(&[("host", "store"), ("connection", "close")]);
        let request = String::from_utf8(request.body(body).encode()).unwrap();
        let script = r#"exec 3<>"/dev/tcp/$0/8080" && printf %s "$1" >&3 && cat <&3"#;
        self.machines.run(pod, &["bash", "-c", script, &format!("store-{pod}"), &request])
    }

    /// Polls `path` until the pod responds with `body`.
    pub(crate) fn wait_for_response(&self, pod: usize, path: &str, body: &str) {
        let request = || self.request(pod, "GET", path, "");
        let is_expected = |response: String| response.starts_with("HTTP/1.1 200") && response.ends_with(body);
        wait_until(&format!("{body:?} at {path} of pod {pod}"), || request().is_ok_and(is_expected))
            .unwrap_or_else(|error| panic!("{error}: {:?}", request()));
    }

    /// Polls `/ready` until the response contains `text`, and returns that response. The pod must not be
    /// ready meanwhile.
    pub(crate) fn wait_for_probe(&self, pod: usize, text: &str) -> String {
        let probe = || {
            let response = self.request(pod, "GET", "/ready", "").ok()?;
            assert!(response.starts_with("HTTP/1.1 503"), "{response}");
            response.contains(text).then_some(response)
        };
        wait_for(&format!("{text:?} in the probe of pod {pod}"), probe).unwrap()
    }

    /// Runs the `devts init` command that the deployment file shows, and returns its output.
    pub(crate) fn init(&self) -> String {
        let Deployment { init, is_container, .. } = self.deployment;
        let command = if is_container { self.command(0) } else { self.bare_command(0) };
        let (is_success, output) =
            shell(command, &init.replace("/etc/store", self.directory.path().to_str().unwrap()));
        assert!(is_success, "{init}: {output}");
        output
    }

    /// Empties the volumes of all pods, which must not be running.
    pub(crate) fn lose_volumes(&self) {
        (0..3).for_each(|pod| std::fs::remove_dir_all(self.file(pod, "volume")).unwrap());
    }

    /// Starts all pods, creates the cluster, and waits until they share a value.
    pub(crate) fn form(&self) -> Vec<Process> {
        let running = Vec::from([0, 1, 2].map(|pod| self.start(pod)));
        running.iter().for_each(|pod| drop(pod.wait_log(NOT_CREATED)));
        let output = self.init();
        assert!(output.contains("created the cluster"), "{output}");
        (0..3).for_each(|pod| self.wait_for_response(pod, "/ready/store", "ready\n"));
        let response = self.request(0, "PUT", "/store/drink", "tea").unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        (1..3).for_each(|pod| self.wait_for_response(pod, "/store/drink", "tea"));
        let response = self.request(1, "PUT", "/unique/ada", "Lovelace").unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        running
    }

    /// Issues one certificate per pod, bound to a single node id.
    fn issue_certificates(&self) {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "store CA");
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        for pod in 0..3 {
            let mut params = CertificateParams::default();
            let id = format!("urn:devts:node:{:016x}", pod + 1);
            params.subject_alt_names = vec![SanType::URI(id.try_into().unwrap())];
            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &authority).unwrap();
            let write = |name: &str, pem: String| std::fs::write(self.file(pod, name), pem).unwrap();
            write("ca.pem", authority.pem());
            write("node.pem", certificate.pem());
            write("node.key", key.serialize_pem());
        }
    }

    /// Makes each pod drop incoming connections from other hosts, except those to the cluster port.
    fn close_other_ports(&self) {
        let rules = "table inet firewall { chain input { type filter hook input priority 0; \
                     iifname lan tcp dport != 2233 tcp flags & (syn | ack) == syn drop; }; }";
        if let Err(error) = (0..3).try_for_each(|pod| self.machines.run(pod, &["nft", rules]).map(drop)) {
            skipped("a firewall (install nftables)", &error);
        }
    }

    /// Asserts that the pods are three instances with no relayed link. Like the `devts` command in a pod, the
    /// guest that checks this uses that pod's key or certificate.
    fn assert_directly_linked(&self) {
        let mut command = self.command(0);
        command.arg(std::env::current_exe().unwrap()).env(GUEST, "store-0:0");
        command.args(["--exact", "pods::inspect_as_guest", "--nocapture"]);
        let mut guest = Process::run(Runtime::Tokio, command, "guest");
        assert!(guest.wait_exit().success());
        assert_eq!(guest.wait_out("directly linked"), "directly linked: 3 instances, 6 nodes");
    }
}

/// Passes a command line to a shell that can find `devts`. Returns whether it has succeeded, and its stdout
/// followed by its stderr.
pub(crate) fn shell(mut prefix: Command, line: &str) -> (bool, String) {
    let path = format!("{}:{}", devts().parent().unwrap().display(), std::env::var("PATH").unwrap());
    let output = run(prefix.args(["sh", "-c", line]).env("PATH", path)).unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Sends SIGTERM to process 1 of each pod, as the container runtime does, and waits until all have exited.
/// The pods are signalled together so that their `STOP_DELAY`s overlap.
fn stop(pods: &mut [Process]) {
    pods.iter().for_each(|pod| pod.signal_child("TERM"));
    for pod in pods {
        assert!(pod.wait_exit().success());
    }
}

/// A pod without peers keeps retrying after the join timeout. It does not block the boot of its machine, and
/// it can be stopped meanwhile. This is a separate test because it waits for the real timeout.
#[test]
#[ignore = "needs network namespaces"]
fn a_lone_pod_keeps_waiting_for_its_peers() {
    let pods = match Pods::new("lone-pod", "10.78.0.", Deployment::kubernetes()) {
        Ok(pods) => pods,
        Err(error) => return skipped("the service in a single pod", &error),
    };
    let alone = pods.start(0);
    alone.wait_log("no cluster found within");
    assert!(pods.request(0, "GET", "/ready", "").is_err());
    assert_eq!(next_notification(&pods.systemd), "READY=1");
    stop(&mut [alone]);

    // The aborted join leaves nothing on the volume that prevents the pod from founding the cluster later.
    pods.form();
}

#[test]
#[ignore = "needs network namespaces"]
fn kubernetes_pods_form_a_cluster() {
    let pods = match Pods::new("pods", "10.78.0.", Deployment::kubernetes()) {
        Ok(pods) => pods,
        Err(error) => return skipped("the service in three pods", &error),
    };
    let mut running = pods.form();

    // After SIGTERM, a pod is no longer ready but keeps serving for a while, because Kubernetes takes some
    // time to stop routing to it.
    let start = Instant::now();
    let mut last = Duration::ZERO;
    running[2].signal_child("TERM");
    running[2].wait_log("received a stop signal");
    let response = pods.request(2, "GET", "/ready", "").unwrap();
    assert!(response.starts_with("HTTP/1.1 503") && response.ends_with("is stopping\n"), "{response}");
    while pods.request(2, "GET", "/store/drink", "").is_ok_and(|response| response.ends_with("tea")) {
        last = start.elapsed();
    }
    assert!(last > Duration::from_secs(1), "{last:?}");
    assert!(running[2].wait_exit().success());

    // A replaced pod has the state as soon as it is ready.
    running[2] = pods.start(2);
    pods.wait_for_response(2, "/ready", "ready\n");
    assert!(pods.request(2, "GET", "/store/drink", "").unwrap().ends_with("tea"));
    stop(&mut running);

    // The map and the store survive on the volumes while all pods are down.
    let mut running = [0, 1, 2].map(|pod| pods.start(pod));
    (0..3).for_each(|pod| pods.wait_for_response(pod, "/store/drink", "tea"));
    pods.wait_for_response(0, "/unique/ada", "Lovelace");
    stop(&mut running);
}

#[test]
#[ignore = "needs network namespaces"]
fn ephemeral_pods_are_replaced_without_losing_data() {
    let mut pods = match Pods::new("ephemeral-pods", "10.78.0.", Deployment::ephemeral()) {
        Ok(pods) => pods,
        Err(error) => return skipped("the service in pods without volumes", &error),
    };
    let mut running = pods.form();
    pods.deployment.environment.push(("STOP_DELAY".into(), "0".into()));
    for pod in 0..3 {
        stop(&mut running[pod..=pod]);
        std::fs::remove_dir_all(pods.file(pod, "volume")).unwrap();
        running[pod] = pods.start(pod);
        pods.wait_for_response(pod, "/ready/store", "ready\n");
    }
    pods.wait_for_response(0, "/store/drink", "tea");
    pods.wait_for_response(0, "/unique/ada", "Lovelace");

    running.clear();
    pods.lose_volumes();
    let running = [0, 1, 2].map(|pod| pods.start(pod));
    running[0].wait_log(NOT_CREATED);
    pods.wait_for_probe(0, NOT_CREATED);
    assert!(pods.request(0, "GET", "/ready", "").unwrap().starts_with("HTTP/1.1 503"));
}

#[test]
#[ignore = "needs network namespaces"]
fn pods_without_ipv4_form_a_cluster() {
    match Pods::new("pods-6", "fd78::", Deployment::kubernetes()) {
        Ok(pods) => stop(&mut pods.form()),
        Err(error) => skipped("the service in three pods without IPv4", &error),
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn compose_containers_form_a_cluster() {
    let compose = &YamlLoader::load_from_str(COMPOSE).unwrap()[0];
    let pods = match Pods::new("containers", "10.78.0.", Deployment::compose()) {
        Ok(pods) => pods,
        Err(error) => return skipped("the service in three containers", &error),
    };
    let health_check = compose["x-store"]["healthcheck"]["test"].as_vec().unwrap();
    let health_check: Vec<&str> = health_check[1..].iter().map(|word| word.as_str().unwrap()).collect();
    pods.close_other_ports();
    let mut running = pods.form();
    pods.assert_directly_linked();
    pods.machines.run(0, &health_check).unwrap();

    // Dropping a process kills it. The remaining container has no quorum, and still serves the map.
    running.truncate(1);
    let is_unready = || pods.request(0, "GET", "/ready/store", "").unwrap().starts_with("HTTP/1.1 503");
    wait_until("the container to lose its quorum", is_unready).unwrap();
    pods.machines.run(0, &health_check).unwrap();
    stop(&mut running);
}

#[test]
#[ignore = "needs network namespaces"]
fn pods_with_one_certificate_each_link_directly_through_one_port() {
    let mut deployment = Deployment::kubernetes();
    let environment = &mut deployment.environment;
    environment.retain(|(name, _)| !["DEVTS_KEY_FILE", "STOP_DELAY"].contains(&name.as_str()));
    let files =
        [("DEVTS_CA_FILE", "ca.pem"), ("DEVTS_CERT_FILE", "node.pem"), ("DEVTS_CERT_KEY_FILE", "node.key")];
    environment.extend(files.map(|(name, file)| (name.into(), file.into())));
    let pods = match Pods::new("certified-pods", "10.78.0.", deployment) {
        Ok(pods) => pods,
        Err(error) => return skipped("the service in three pods with certificates", &error),
    };
    pods.issue_certificates();
    pods.close_other_ports();
    let mut running = pods.form();
    pods.assert_directly_linked();
    stop(&mut running);
}

/// The entry point of the guest process. Does nothing in a normal test run.
///
/// Waits until every member has a direct link to every other, and prints the size of the cluster.
#[test]
fn inspect_as_guest() -> devts::Result {
    let Some(address) = variable(GUEST)? else { return Ok(()) };
    let seeds = variable("DEVTS_SEEDS")?.unwrap();
    let cluster = variable("DEVTS_CLUSTER")?.unwrap();
    let security = security_from_env()?.unwrap();
    devts::block_on(async {
        let guest =
            devts::join(seeds, Visitor).guest().cluster(cluster).security(security).bind(address).await?;
        while let Err(problem) = check_links(&guest).await {
            say(problem);
            guest.sleep(Duration::from_millis(100)).await;
        }
        let view = guest.view();
        let nodes = view.iter().filter(|member| !member.is_guest()).count();
        say(format_args!("\ndirectly linked: {} instances, {nodes} nodes", view.instances().len()));
        Ok(guest.stop().await?)
    })
}

/// Fails if the link between any two members is missing or relayed.
async fn check_links(guest: &Cluster) -> devts::Result {
    let view = guest.view();
    let members: Vec<_> = view.iter().filter(|member| !member.is_guest()).map(|member| member.id).collect();
    for &member in &members {
        let peers = guest.stats_of(member).await?.peers;
        let is_direct =
            |other| peers.iter().any(|peer| peer.node == other && peer.linked && peer.through.is_empty());
        if let Some(other) = members.iter().find(|other| **other != member && !is_direct(**other)) {
            return Err(devts::Error::msg(format!("{member} has no direct link to {other}")));
        }
    }
    Ok(())
}
