//! Reads the Kubernetes, Compose and systemd files in `examples/deploy`, and tests that a process reads each
//! of their settings. The modules `pods` and `systemd` run the service with those settings.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use yaml_rust2::{Yaml, YamlLoader};

const KUBERNETES: &str = include_str!("../../../../../examples/deploy/kubernetes.yaml");
const EPHEMERAL: &str = include_str!("../../../../../examples/deploy/kubernetes-ephemeral.yaml");
pub(crate) const COMPOSE: &str = include_str!("../../../../../examples/deploy/compose.yaml");
pub(crate) const SYSTEMD: &str = include_str!("../../../../../examples/deploy/store.service");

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
    environment_of(&of_kind_in(KUBERNETES, "StatefulSet")[0])
}

/// Like [`environment_of_pods`], for the pods without volumes.
pub(crate) fn environment_of_ephemeral_pods() -> Vec<(String, String)> {
    environment_of(&of_kind_in(EPHEMERAL, "Deployment")[0])
}

fn environment_of(workload: &Yaml) -> Vec<(String, String)> {
    let container = &workload["spec"]["template"]["spec"]["containers"][0];
    let variables = container["env"].as_vec().unwrap().iter();
    let value = |variable: &Yaml| match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
        Some("metadata.labels['topology.kubernetes.io/zone']") => "eu-west-1a".into(),
        _ => text(&variable["value"]),
    };
    let variables = variables.map(|variable| (text(&variable["name"]), value(variable)));
    variables.chain([("HTTP_PORT".into(), "tcp://10.96.0.7:80".into())]).collect()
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

/// The scheduler evaluates the constraints with the same `whenUnsatisfiable` together, and leaves out each
/// host that is missing the label of any of them.
#[test]
fn pods_are_spread_over_hosts_that_have_no_zone() {
    for (file, kind) in [(KUBERNETES, "StatefulSet"), (EPHEMERAL, "Deployment")] {
        let workload = &of_kind_in(file, kind)[0];
        let pod = &workload["spec"]["template"]["spec"];
        let is_by_host = |rule: &Yaml| text(&rule["topologyKey"]) == "kubernetes.io/hostname";
        let constraints = pod["topologySpreadConstraints"].as_vec().unwrap();
        let has_constraint = ["ScheduleAnyway", "DoNotSchedule"].iter().any(|mode| {
            let group = || constraints.iter().filter(|rule| text(&rule["whenUnsatisfiable"]) == *mode);
            group().count() > 0 && group().all(is_by_host)
        });
        let preferred =
            &pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"];
        let mut terms = preferred.as_vec().into_iter().flatten().map(|rule| &rule["podAffinityTerm"]);
        let has_anti_affinity =
            terms.any(|term| is_by_host(term) && term["labelSelector"] == workload["spec"]["selector"]);
        assert!(has_constraint || has_anti_affinity, "{kind}");
    }
}
