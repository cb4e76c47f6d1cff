//! Tests the files in `examples/deploy`. They must be consistent with each other, and the service must form a
//! cluster with exactly the environment that they define, running as PID 1 on three hosts. The tests that
//! emulate hosts need root and are skipped without it.

use crate::http::Site;
use crate::machines::Machines;
use crate::partition::skipped;
use crate::process::{Directory, Process, Runtime, TIMEOUT, free_port, program};
use devts::Keyring;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::{Duration, Instant};
use yaml_rust2::{Yaml, YamlLoader};

const SERVICE: &str = include_str!("../../deploy/service.rs");
const KUBERNETES: &str = include_str!("../../deploy/kubernetes.yaml");
const COMPOSE: &str = include_str!("../../deploy/compose.yaml");
const DOCKERFILE: &str = include_str!("../../deploy/Dockerfile");
pub(crate) const SYSTEMD: &str = include_str!("../../deploy/store.service");

fn of_kind(kind: &str) -> Vec<Yaml> {
    let manifests = YamlLoader::load_from_str(KUBERNETES).unwrap();
    manifests.into_iter().filter(|manifest| manifest["kind"].as_str() == Some(kind)).collect()
}

fn text(yaml: &Yaml) -> String {
    yaml.clone().into_string().unwrap_or_else(|| panic!("{yaml:?} is not a string"))
}

#[test]
fn the_kubernetes_manifests_are_consistent() {
    let set = &of_kind("StatefulSet")[0]["spec"];
    let pod = &set["template"]["spec"];
    let labels = &set["template"]["metadata"]["labels"];
    assert_eq!(&set["selector"]["matchLabels"], labels);
    assert_eq!(&pod["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"], labels);
    assert_eq!(&of_kind("PodDisruptionBudget")[0]["spec"]["selector"]["matchLabels"], labels);
    let services = of_kind("Service");
    assert!(services.iter().all(|service| &service["spec"]["selector"] == labels));
    let headless = services.iter().find(|service| service["metadata"]["name"] == set["serviceName"]).unwrap();
    assert_eq!(headless["spec"]["clusterIP"].as_str(), Some("None"));
    assert_eq!(headless["spec"]["publishNotReadyAddresses"].as_bool(), Some(true));

    let container = &pod["containers"][0];
    let volume = &pod["volumes"][0];
    let port = |index: usize| {
        (text(&container["ports"][index]["name"]), container["ports"][index]["containerPort"].as_i64())
    };
    assert_eq!([port(0), port(1)], [("cluster".into(), Some(2233)), ("http".into(), Some(8080))]);
    assert_eq!(container["readinessProbe"]["httpGet"]["port"].as_str(), Some("http"));
    assert_eq!(container["readinessProbe"]["httpGet"]["path"].as_str(), Some("/ready"));
    let claim = &set["volumeClaimTemplates"][0]["metadata"];
    let mounted = [0, 1].map(|index| container["volumeMounts"][index]["name"].clone());
    assert_eq!(mounted, [volume["name"].clone(), claim["name"].clone()]);
    let setting = |name: &str| {
        let set = container["env"]
            .as_vec()
            .unwrap()
            .iter()
            .find(|variable| variable["name"].as_str() == Some(name));
        text(&set.unwrap()["value"])
    };
    assert_eq!(setting("DEVTS_EXPECT").parse().ok(), set["replicas"].as_i64());
    assert_eq!(setting("DEVTS_DATA"), text(&container["volumeMounts"][1]["mountPath"]));
    let secret = format!("secret generic {} --from-file=cluster.keys", text(&volume["secret"]["secretName"]));
    assert!(KUBERNETES.contains(&secret), "the header comment must create the mounted secret");
}

/// Shutdown needs 5 s to drain requests, 24 s for a schedule's default grace period and margin, and 10 s to
/// leave the cluster.
#[test]
fn stop_timeouts_allow_for_a_scheduled_run() {
    let needed = 5 + 24 + 10;
    let pod = &of_kind("StatefulSet")[0]["spec"]["template"]["spec"];
    let (_, delay) = environment_of_pods().into_iter().find(|(name, _)| name == "STOP_DELAY").unwrap();
    let seconds = |text: &str| text.trim_end_matches('s').parse::<i64>().unwrap();
    assert!(pod["terminationGracePeriodSeconds"].as_i64().unwrap() >= needed + seconds(&delay));
    let compose = &YamlLoader::load_from_str(COMPOSE).unwrap()[0];
    assert!(seconds(&text(&compose["x-store"]["stop_grace_period"])) >= needed);
    assert!(
        seconds(SYSTEMD.lines().find_map(|line| line.strip_prefix("TimeoutStopSec=")).unwrap()) >= needed
    );
}

/// The pods must be admitted to namespaces that enforce the `restricted` Pod Security Standard or a quota.
#[test]
fn pods_satisfy_restricted_policy_and_resource_quotas() {
    let pod = &of_kind("StatefulSet")[0]["spec"]["template"]["spec"];
    let container = &pod["containers"][0];
    assert_eq!(pod["securityContext"]["runAsNonRoot"].as_bool(), Some(true));
    assert_eq!(pod["securityContext"]["seccompProfile"]["type"].as_str(), Some("RuntimeDefault"));
    assert_eq!(container["securityContext"]["allowPrivilegeEscalation"].as_bool(), Some(false));
    assert_eq!(container["securityContext"]["capabilities"]["drop"][0].as_str(), Some("ALL"));
    let user = DOCKERFILE.lines().find_map(|line| line.strip_prefix("USER ")).unwrap();
    assert_eq!(pod["securityContext"]["fsGroup"].as_i64(), user.parse().ok(), "USER must be numeric");
    for (kind, name) in [("requests", "cpu"), ("requests", "memory"), ("limits", "cpu"), ("limits", "memory")]
    {
        assert!(container["resources"][kind][name].as_str().is_some(), "{kind} of {name}");
    }
}

/// Several builds of one image at the same time would fail.
#[test]
fn only_one_compose_service_builds_the_shared_image() {
    let compose = &YamlLoader::load_from_str(COMPOSE).unwrap()[0];
    let services = compose["services"].as_hash().unwrap().values();
    assert_eq!(services.filter(|service| !service["build"].is_badvalue()).count(), 1);
    let store = &compose["x-store"];
    assert!(store["build"].is_badvalue() && !store["image"].is_badvalue());
    assert_eq!(store["pull_policy"].as_str(), Some("never"));
}

#[test]
fn each_compose_service_has_its_own_volume() {
    let compose = &YamlLoader::load_from_str(COMPOSE).unwrap()[0];
    let directory = text(&compose["x-store"]["environment"]["DEVTS_DATA"]);
    let volume = |(_, service): (&Yaml, &Yaml)| text(&service["volumes"][0]);
    let mounted: Vec<String> = compose["services"].as_hash().unwrap().iter().map(volume).collect();
    let expected =
        compose["volumes"].as_hash().unwrap().keys().map(|name| format!("{}:{directory}", text(name)));
    assert_eq!(mounted, expected.collect::<Vec<_>>());
    assert_eq!(text(&compose["x-store"]["environment"]["DEVTS_EXPECT"]), mounted.len().to_string());
}

#[test]
fn the_service_reads_every_setting() {
    for file in [KUBERNETES, COMPOSE, SYSTEMD] {
        let words = file.split(|c: char| !c.is_ascii_uppercase() && c != '_');
        let settings: Vec<&str> = words.filter(|word| word.starts_with("DEVTS_")).collect();
        assert!(settings.len() >= 4, "{settings:?}");
        for setting in settings {
            assert!(SERVICE.contains(&format!("setting({setting:?})")), "{setting}");
        }
    }
}

/// Follows the instructions at the top of `service.rs`.
#[test]
fn three_services_run_on_one_machine() {
    let directory = Directory::new("services");
    let key = directory.path().join("cluster.keys");
    std::fs::write(&key, Keyring::generate().unwrap()).unwrap();
    let addresses = [0; 3].map(|_| format!("127.0.0.1:{}", free_port()));
    let sites = addresses.each_ref().map(|address| {
        let port = free_port();
        let mut command = Command::new(program("service"));
        command
            .env("DEVTS_SEEDS", addresses.join(","))
            .env("DEVTS_EXPECT", "3")
            .env("DEVTS_CLUSTER", "store");
        command.env("DEVTS_KEY_FILE", &key).env("DEVTS_BIND", address).env("HTTP_PORT", port.to_string());
        Site { process: Process::run(Runtime::Tokio, command, address), port }
    });
    let wait = |what: &str, is_true: &dyn Fn(&Site) -> bool| {
        let end = Instant::now() + TIMEOUT;
        while !sites.iter().all(is_true) {
            assert!(Instant::now() < end, "{what}: {:?}", sites[0].process.logged());
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    wait("ready", &|site| TcpStream::connect((Ipv4Addr::LOCALHOST, site.port)).is_ok());
    assert_eq!(sites[0].request_with("PUT", "/store/drink", "", b"tea").0, 200);
    wait("the same value", &|site| site.request_with("GET", "/store/drink", "", b"") == (200, "tea".into()));
    assert_eq!(sites[0].request_with("PUT", &format!("/store/{}", "k".repeat(2000)), "", b"tea").0, 400);
}

/// Builds the command for a single-node cluster at `address`.
pub(crate) fn alone(address: &str, http_port: u16) -> Command {
    let mut command = Command::new(program("service"));
    command.envs([("DEVTS_SEEDS", address), ("DEVTS_BIND", address)]);
    command.envs([("DEVTS_EXPECT", "1"), ("DEVTS_CLUSTER", "store")]);
    command.env("DEVTS_KEYS", Keyring::generate().unwrap()).env("HTTP_PORT", http_port.to_string());
    command
}

#[test]
fn the_service_logs_why_it_cannot_listen() {
    let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let command = alone(&taken.local_addr().unwrap().to_string(), free_port());
    Process::run(Runtime::Tokio, command, "on a taken port").wait_log("Address already in use");
}

/// A supervisor restarts a failing service repeatedly. If it joined first, every restart would cost the
/// cluster a full state transfer.
#[test]
fn the_service_does_not_join_without_its_http_port() {
    let taken = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    let command = alone(&format!("127.0.0.1:{}", free_port()), taken.local_addr().unwrap().port());
    let mut process = Process::run(Runtime::Tokio, command, "without its HTTP port");
    process.wait_log("cannot listen on HTTP port");
    assert!(!process.wait_exit().success());
    assert!(!process.logged().concat().contains("cluster port"), "{:?}", process.logged());
}

/// Three hosts, `store-0` to `store-2`, that stand in for pods or containers. The name `store` resolves to
/// all of them.
struct Pods {
    machines: Machines,
    directory: Directory,
    environment: Vec<(String, String)>,
    /// The socket that receives systemd readiness notifications.
    systemd: UnixDatagram,
}

impl Pods {
    fn new(test: &str, network: &str, environment: Vec<(String, String)>) -> Result<Pods, String> {
        let names = [0, 1, 2].map(|pod| format!("store-{pod} store-{pod}.store store"));
        let machines = Machines::within(test, network, &names.each_ref().map(String::as_str))?;
        let directory = Directory::new(test);
        // Use CRLF line endings, as an editor on Windows would.
        let key = format!("# store\r\n{}\r\n", Keyring::generate().unwrap());
        std::fs::write(directory.path().join("cluster.keys"), key).unwrap();
        let systemd = UnixDatagram::bind(directory.path().join("notify")).unwrap();
        systemd.set_nonblocking(true).unwrap();
        Ok(Pods { machines, directory, environment, systemd })
    }

    /// Starts the service as PID 1 of a pod.
    fn start(&self, pod: usize) -> Process {
        let [ip, by @ ..] = self.machines.on(pod);
        let mut command = Command::new(ip);
        command.args(by).args(["unshare", "--pid", "--fork", "--kill-child"]).arg(program("service"));
        command.env("HOSTNAME", format!("store-{pod}"));
        command.env("NOTIFY_SOCKET", self.directory.path().join("notify"));
        for (name, value) in &self.environment {
            let here = |name: String| self.directory.path().join(name).display().to_string();
            let value = match name.as_str() {
                "DEVTS_KEY_FILE" => here("cluster.keys".into()),
                "DEVTS_DATA" => here(format!("volume-{pod}")),
                _ => value.clone(),
            };
            command.env(name, format!("{value}\r")); // as if read from a file with CRLF endings
        }
        Process::run(Runtime::Tokio, command, &format!("pod {pod}"))
    }

    /// Sends an HTTP request from inside the pod. Fails if the connection fails.
    fn request(&self, pod: usize, method: &str, path: &str, body: &str) -> Result<String, String> {
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: store\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        let script = r#"exec 3<>"/dev/tcp/$0/8080" && printf %s "$1" >&3 && cat <&3"#;
        self.machines.run(pod, &["bash", "-c", script, &format!("store-{pod}"), &request])
    }

    /// Polls `path` until the pod responds with `body`.
    fn wait_for_response(&self, pod: usize, path: &str, body: &str) {
        let end = Instant::now() + TIMEOUT;
        loop {
            let response = self.request(pod, "GET", path, "");
            if response
                .as_ref()
                .is_ok_and(|response| response.starts_with("HTTP/1.1 200") && response.ends_with(body))
            {
                return;
            }
            assert!(Instant::now() < end, "pod {pod}, {path}: {response:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Starts all pods, and waits until they share a value.
    fn form(&self) -> Vec<Process> {
        let running = [0, 1, 2].map(|pod| self.start(pod)).into();
        (0..3).for_each(|pod| self.wait_for_response(pod, "/ready", "ready\n"));
        let response = self.request(0, "PUT", "/store/drink", "tea").unwrap();
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        (1..3).for_each(|pod| self.wait_for_response(pod, "/store/drink", "tea"));
        running
    }
}

/// Sends SIGTERM to process 1 of each pod, as the container runtime does, and waits until all have exited.
/// The pods are signalled together so that their `STOP_DELAY`s overlap.
fn stop(pods: &mut [Process]) {
    pods.iter().for_each(|pod| pod.signal_child("TERM"));
    for pod in pods {
        assert!(pod.wait_exit().success());
    }
}

/// Returns the environment of a pod, including the `HTTP_PORT` that Kubernetes adds if a service is named
/// `http`.
fn environment_of_pods() -> Vec<(String, String)> {
    let container = &of_kind("StatefulSet")[0]["spec"]["template"]["spec"]["containers"][0];
    let variables = container["env"].as_vec().unwrap().iter();
    let variables = variables.map(|variable| (text(&variable["name"]), text(&variable["value"])));
    variables.chain([("HTTP_PORT".into(), "tcp://10.96.0.7:80".into())]).collect()
}

/// A pod without peers keeps retrying after the join timeout. It does not block the boot of its machine, and
/// it can be stopped meanwhile. This is a separate test because it waits for the real timeout.
#[test]
fn a_lone_pod_keeps_waiting_for_its_peers() {
    let pods = match Pods::new("lone-pod", "10.78.0.", environment_of_pods()) {
        Ok(pods) => pods,
        Err(error) => return skipped("the service in a single pod", &error),
    };
    let alone = pods.start(0);
    alone.wait_log("no cluster found within");
    assert!(pods.request(0, "GET", "/ready", "").is_err());
    let mut notice = [0; 16];
    let length = pods.systemd.recv(&mut notice).unwrap();
    assert_eq!(&notice[..length], b"READY=1");
    stop(&mut [alone]);

    // The aborted join leaves nothing on the volume that prevents the pod from founding the cluster later.
    pods.form();
}

#[test]
fn kubernetes_pods_form_a_cluster() {
    let pods = match Pods::new("pods", "10.78.0.", environment_of_pods()) {
        Ok(pods) => pods,
        Err(error) => return skipped("the service in three pods", &error),
    };
    let mut running = pods.form();

    // After SIGTERM, a pod keeps serving for a while, because Kubernetes takes some time to stop routing to
    // it.
    let start = Instant::now();
    let mut last = Duration::ZERO;
    running[2].signal_child("TERM");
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

    // The map survives on the volumes while all pods are down.
    let mut running = [0, 1, 2].map(|pod| pods.start(pod));
    (0..3).for_each(|pod| pods.wait_for_response(pod, "/store/drink", "tea"));
    stop(&mut running);
}

#[test]
fn pods_without_ipv4_form_a_cluster() {
    match Pods::new("pods-6", "fd78::", environment_of_pods()) {
        Ok(pods) => stop(&mut pods.form()),
        Err(error) => skipped("the service in three pods without IPv4", &error),
    }
}

#[test]
fn compose_containers_form_a_cluster() {
    let compose = &YamlLoader::load_from_str(COMPOSE).unwrap()[0];
    let variables = compose["x-store"]["environment"].as_hash().unwrap().iter();
    let environment = variables.map(|(name, value)| (text(name), text(value)));
    match Pods::new("containers", "10.78.0.", environment.collect()) {
        Ok(pods) => stop(&mut pods.form()),
        Err(error) => skipped("the service in three containers", &error),
    }
}
