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

fn text(yaml: &Yaml) -> String {
    yaml.clone().into_string().unwrap_or_else(|| panic!("{yaml:?} is not a string"))
}

/// What one of the files says about its instances.
pub(crate) struct Deployment {
    pub(crate) environment: Vec<(String, String)>,
    /// The command in the header that creates the cluster, from `devts init` on.
    pub(crate) init: &'static str,
    /// Whether that command runs in a container, and so has the environment of the service.
    pub(crate) is_container: bool,
}

impl Deployment {
    pub(crate) fn kubernetes() -> Deployment {
        Deployment::new(KUBERNETES, environment_of(&of_kind_in(KUBERNETES, "StatefulSet")[0]))
    }

    pub(crate) fn ephemeral() -> Deployment {
        Deployment::new(EPHEMERAL, environment_of(&of_kind_in(EPHEMERAL, "Deployment")[0]))
    }

    pub(crate) fn compose() -> Deployment {
        let compose = &YamlLoader::load_from_str(COMPOSE).unwrap()[0];
        let variables = compose["x-store"]["environment"].as_hash().unwrap().iter();
        Deployment::new(COMPOSE, variables.map(|(name, value)| (text(name), text(value))).collect())
    }

    /// The header of the unit shows the environment file.
    pub(crate) fn systemd() -> Deployment {
        let of_unit = SYSTEMD.lines().filter_map(|line| line.strip_prefix("Environment="));
        let variables = instructions(SYSTEMD).chain(of_unit).filter_map(|line| line.split_once('='));
        Deployment::new(SYSTEMD, variables.map(|(name, value)| (name.into(), value.into())).collect())
    }

    fn new(file: &'static str, environment: Vec<(String, String)>) -> Deployment {
        let find = |line: &'static str| Some(line.split_at(line.find("devts init ")?));
        let (prefix, init) = instructions(file).find_map(find).expect("the header shows `devts init`");
        Deployment { environment, init, is_container: prefix.contains(" exec ") }
    }
}

/// Returns the indented lines in the header of a file.
fn instructions(file: &str) -> impl Iterator<Item = &str> {
    file.lines().filter_map(|line| line.strip_prefix("#   "))
}

/// Returns the environment of a pod, including the `HTTP_PORT` that Kubernetes adds if a service is named
/// `http`.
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

/// A deployment that ran the command itself would also create an empty cluster when its volumes are missing.
#[test]
fn only_comments_mention_devts_init() {
    for file in [KUBERNETES, EPHEMERAL, COMPOSE, SYSTEMD] {
        let settings = file.lines().filter_map(|line| line.split('#').next());
        let mut words = settings.flat_map(|line| line.split(|c: char| !c.is_ascii_alphabetic()));
        assert!(!words.any(|word| word == "init"), "{file}");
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
