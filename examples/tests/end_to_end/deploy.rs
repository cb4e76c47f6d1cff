//! Tests that the Kubernetes, Compose, Docker and systemd files in `examples/deploy` are consistent with each
//! other and with the service. The module `pods` runs the service with their settings.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use yaml_rust2::{Yaml, YamlLoader};

const KUBERNETES: &str = include_str!("../../deploy/kubernetes.yaml");
const EPHEMERAL: &str = include_str!("../../deploy/kubernetes-ephemeral.yaml");
pub(crate) const COMPOSE: &str = include_str!("../../deploy/compose.yaml");
const DOCKERFILE: &str = include_str!("../../deploy/Dockerfile");
pub(crate) const SYSTEMD: &str = include_str!("../../deploy/store.service");

fn of_kind(kind: &str) -> Vec<Yaml> {
    of_kind_in(KUBERNETES, kind)
}

fn of_kind_in(file: &str, kind: &str) -> Vec<Yaml> {
    let manifests = YamlLoader::load_from_str(file).unwrap();
    manifests.into_iter().filter(|manifest| manifest["kind"].as_str() == Some(kind)).collect()
}

pub(crate) fn text(yaml: &Yaml) -> String {
    yaml.clone().into_string().unwrap_or_else(|| panic!("{yaml:?} is not a string"))
}

/// Returns the environment of a pod, including the `HTTP_PORT` that Kubernetes adds if a service is named
/// `http`.
pub(crate) fn environment_of_pods() -> Vec<(String, String)> {
    environment_of(&of_kind("StatefulSet")[0])
}

/// Like [`environment_of_pods`], for the pods without volumes.
pub(crate) fn environment_of_ephemeral_pods() -> Vec<(String, String)> {
    environment_of(&of_kind_in(EPHEMERAL, "Deployment")[0])
}

fn environment_of(workload: &Yaml) -> Vec<(String, String)> {
    let container = &workload["spec"]["template"]["spec"]["containers"][0];
    let variables = container["env"].as_vec().unwrap().iter();
    let variables = variables.map(|variable| (text(&variable["name"]), text(&variable["value"])));
    variables.chain([("HTTP_PORT".into(), "tcp://10.96.0.7:80".into())]).collect()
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
    for probe in ["livenessProbe", "startupProbe"] {
        assert!(container[probe].is_badvalue(), "a {probe} would restart pods that wait for a quorum");
    }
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

/// The two files differ only in what makes the pods replaceable.
#[test]
fn the_ephemeral_pods_match_the_persistent_ones() {
    for kind in ["Service", "PodDisruptionBudget"] {
        assert_eq!(of_kind_in(EPHEMERAL, kind), of_kind(kind));
    }
    let set = &of_kind("StatefulSet")[0]["spec"];
    let deployment = &of_kind_in(EPHEMERAL, "Deployment")[0]["spec"];
    assert_eq!([&deployment["replicas"], &deployment["selector"]], [&set["replicas"], &set["selector"]]);
    assert_eq!(deployment["template"]["metadata"], set["template"]["metadata"]);
    let [pod, persistent] = [deployment, set].map(|workload| &workload["template"]["spec"]);
    for setting in ["terminationGracePeriodSeconds", "securityContext"] {
        assert_eq!(pod[setting], persistent[setting]);
    }
    for setting in ["securityContext", "resources", "ports", "readinessProbe", "volumeMounts"] {
        assert_eq!(pod["containers"][0][setting], persistent["containers"][0][setting]);
    }
    assert_eq!(pod["volumes"][1]["name"], pod["containers"][0]["volumeMounts"][1]["name"]);
    assert_eq!(deployment["strategy"]["rollingUpdate"]["maxUnavailable"].as_i64(), Some(0));
}

#[test]
fn rollouts_spread_the_new_pods_over_the_usable_hosts() {
    let deployment = &of_kind_in(EPHEMERAL, "Deployment")[0];
    let spread = &deployment["spec"]["template"]["spec"]["topologySpreadConstraints"][0];
    assert_eq!(spread["whenUnsatisfiable"].as_str(), Some("DoNotSchedule"));
    assert_eq!(spread["matchLabelKeys"][0].as_str(), Some("pod-template-hash"));
    assert_eq!(spread["nodeTaintsPolicy"].as_str(), Some("Honor"));
}

/// A process warns at 80 % of its limit.
#[test]
fn measured_memory_peak_stays_below_the_warning() {
    let benchmarks = include_str!("../../../docs/reference/benchmarks.md");
    let restarts = benchmarks.lines().filter(|row| row.starts_with("| Restart of instance"));
    let peaks =
        restarts.map(|row| row.trim_end_matches("MiB |").rsplit('|').next().unwrap().replace(' ', ""));
    let peak: u64 = peaks.map(|mebibytes| mebibytes.parse().unwrap()).max().unwrap();

    let resources = &of_kind("StatefulSet")[0]["spec"]["template"]["spec"]["containers"][0]["resources"];
    let gibibytes: u64 = text(&resources["limits"]["memory"]).trim_end_matches("Gi").parse().unwrap();
    assert!(peak < gibibytes * 1024 * 80 / 100, "{peak} MiB of {gibibytes} GiB");
    assert_eq!(resources["requests"]["memory"], resources["limits"]["memory"]);
}

/// With the default grace period of a job, a stop takes up to 30 s.
#[test]
fn stop_timeouts_allow_for_a_scheduled_run() {
    let needed = 30;
    let pod = &of_kind("StatefulSet")[0]["spec"]["template"]["spec"];
    let seconds = |text: &str| text.trim_end_matches('s').parse::<i64>().unwrap();
    assert!(pod["terminationGracePeriodSeconds"].as_i64().unwrap() >= needed);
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
    for file in [KUBERNETES, EPHEMERAL, COMPOSE, SYSTEMD] {
        let words = file.split(|c: char| !c.is_ascii_uppercase() && c != '_');
        let settings: Vec<&str> = words.filter(|word| word.starts_with("DEVTS_")).collect();
        assert!(settings.len() >= 4, "{settings:?}");
        for setting in settings {
            // A process rejects this value only if it reads the variable.
            let read = devts::Process::from_vars([(setting, OsStr::from_bytes(b"\xff"))]);
            assert_eq!(read.expect_err(setting).variable(), setting);
        }
    }
}
