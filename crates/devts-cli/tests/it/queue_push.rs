//! Tests for `devts queue push`, and for scripts that connect to an encrypted cluster.

use crate::cluster::{command, failure, json, text};
use devts::Process;
use devts::security::Keyring;
use devts_harness::{Child, TIMEOUT, run_with};
use devts_nodes::Services;
use devts_nodes::queue::RemoteQueues;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use tokio::runtime::Runtime;

const LIMIT: Duration = Duration::from_secs(60);

struct Instance {
    runtime: Runtime,
    process: Process,
    services: Services,
    port: String,
}

impl Instance {
    fn start() -> Instance {
        Instance::with(Services::builder())
    }

    fn with(builder: devts_nodes::ServicesBuilder) -> Instance {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let process = Process::temporary().unwrap();
        let services = runtime.block_on(builder.bind(0).start(&process)).unwrap();
        let port = services.kv().node().address().port().to_string();
        Instance { runtime, process, services, port }
    }

    /// Starts a worker, and returns the jobs that it runs.
    fn worker<T: Serialize + DeserializeOwned + Send + Sync + 'static>(&self, queue: &str) -> Receiver<T> {
        let (sender, jobs) = channel();
        self.services.queue::<T>(queue).workers(1, async move |job| drop(sender.send(job)));
        jobs
    }

    /// Returns the numbers of ready and of delayed jobs.
    fn waiting(&self, queue: &str) -> (u64, u64) {
        let stats = self.runtime.block_on(self.services.queue::<()>(queue).stats()).unwrap();
        (stats.ready, stats.delayed)
    }

    fn push(&self, arguments: &[&str]) -> Command {
        command(&[&["queue", "push", &self.port], arguments].concat())
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        _ = self.runtime.block_on(self.process.stop());
    }
}

/// Runs a command with this standard input, and returns its exit code, stdout and stderr.
fn run(command: &mut Command, input: &str) -> (i32, String, String) {
    let output = run_with(command, input.as_bytes(), TIMEOUT).unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim().to_owned();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Job {
    Sweep,
    Index(u64),
    Move(i8, f64),
    Mail { to: String, copy: Option<String>, from: IpAddr, counts: BTreeMap<u16, f32> },
}

#[test]
fn json_becomes_the_type_of_the_worker() {
    let instance = Instance::start();
    let jobs = instance.worker::<Job>("jobs");
    let input = "\u{feff}\"Sweep\"\r\n{\"Index\": 18446744073709551615}\r\n\r\n{\"Move\": [-1, 2]}\r\n\
                 {\"Mail\": {\"to\": \"Zoë\", \"copy\": null, \"from\": \"10.0.0.7\", \"counts\": {\"7\": 0.5}}}";
    assert_eq!(run(&mut instance.push(&["jobs"]), input).1, "pushed 4 jobs");
    let mail =
        Job::Mail { to: "Zoë".into(), copy: None, from: [10, 0, 0, 7].into(), counts: [(7, 0.5)].into() };
    for expected in [Job::Sweep, Job::Index(u64::MAX), Job::Move(-1, 2.0), mail] {
        assert_eq!(jobs.recv_timeout(LIMIT).unwrap(), expected);
    }

    let numbers = instance.worker::<i32>("numbers");
    assert!(text(&["queue", "push", &instance.port, "numbers", "-5"]).starts_with("pushed job "));
    assert_eq!(numbers.recv_timeout(LIMIT), Ok(-5));

    let names = instance.worker::<String>("names");
    let (code, error) = failure(&["queue", "push", &instance.port, "names", "ada"]);
    assert!(code == 2 && error.contains("--string"), "{error}");
    text(&["queue", "push", &instance.port, "names", "--string", "ada"]);
    assert_eq!(names.recv_timeout(LIMIT).unwrap(), "ada");
}

#[test]
fn address_without_its_port_is_not_taken_for_a_queue() {
    let instance = Instance::start();
    let push = |arguments: &[&str]| {
        let mut push = command(&[&["queue", "push", "--string"], arguments].concat());
        run(push.env("DEVTS_SEEDS", &instance.port), "a.png\n")
    };
    assert_eq!(push(&["images"]).0, 0);
    let (code, _, error) = push(&["localhost", "images"]);
    assert!(code == 2 && error.contains("nothing was pushed") && error.contains("port"), "{error}");
    assert_eq!(instance.waiting("localhost"), (0, 0));

    assert_eq!(push(&[&instance.port, "audits", "images"]).0, 0);
    assert_eq!((push(&["audits", "images"]).0, instance.waiting("audits")), (0, (2, 0)));
}

#[test]
fn options_delay_deduplicate_and_replace_a_job() {
    let instance = Instance::start();
    let push = |arguments: &[&str]| json(&[&["queue", "push", &instance.port, "index"], arguments].concat());
    let first = push(&["1", "--dedup-key", "article", "--delay", "2h"]);
    let second = push(&["2", "--dedup-key", "article"]);
    assert_eq!([&first["duplicate"], &second["duplicate"]], [false, true]);
    assert_eq!((&second["id"], instance.waiting("index")), (&first["id"], (0, 1)));

    let mut replace =
        instance.push(&["index", "-", "--replace-key", "article", "--concurrency-key", "tenant"]);
    let (code, _, error) = run(&mut replace, "3\n4\n");
    assert!(code == 2 && error.contains("nothing was pushed"), "{error}");
    assert_eq!((run(&mut replace, "5\n").0, instance.waiting("index")), (0, (1, 0)));
    assert_eq!(instance.worker::<u8>("index").recv_timeout(LIMIT), Ok(5));
}

#[test]
fn failed_bulk_push_names_the_line_and_how_many_jobs_were_pushed() {
    let instance = Instance::start();
    let (code, output, error) =
        run(&mut instance.push(&["mail"]), &format!("{}oops\n1\n", "1\n".repeat(2500)));
    assert_eq!((code, output.as_str(), instance.waiting("mail").0), (1, "", 2500));
    assert!(error.contains("pushed 2500 jobs, and none from line 2501 on: line 2501: `oops`"), "{error}");

    let oversized = format!("1\n\n\"{}\"\n1\n", "x".repeat(300 << 10));
    let (code, _, error) = run(&mut instance.push(&["large"]), &oversized);
    assert!(code == 1 && error.contains("pushed 1 job, ") && error.contains("line 3: "), "{error}");

    let (code, _, error) =
        run(&mut instance.push(&["small", "--capacity", "3", "--wait", "0"]), "1\n2\n3\n4\n5");
    assert!(code == 1 && error.contains("pushed 3 jobs, and none from line 4 on"), "{error}");
    assert!(error.contains("is full") && error.contains("--capacity"), "{error}");
}

#[test]
fn bulk_push_waits_for_the_workers_and_does_not_hold_back_a_slow_input() {
    let instance = Instance::start();
    let jobs = instance.worker::<u8>("mail");
    let mut push = instance.push(&["mail", "--capacity", "4", "--json"]);
    let mut child = Child::start("devts queue push", &mut push).unwrap();
    for numbers in [0..1, 1..20] {
        numbers.clone().for_each(|number| child.send(number));
        numbers.for_each(|number| assert_eq!(jobs.recv_timeout(LIMIT), Ok(number)));
    }
    assert_eq!(child.stop().unwrap(), [r#"{"count":20}"#]);
}

#[test]
fn address_defaults_to_the_variable_and_a_new_queue_is_pointed_out() {
    let instance = Instance::start();
    let push = |arguments: &[&str], seeds: &str, input| {
        run(command(&[&["queue", "push"], arguments].concat()).env("DEVTS_SEEDS", seeds), input)
    };
    assert_eq!(push(&["mail", "1"], &instance.port, "").0, 0);
    assert_eq!(push(&["mail"], &instance.port, "2\n3\n"), (0, "pushed 2 jobs".into(), String::new()));
    let (code, _, warning) = push(&["mial", "4"], &instance.port, "");
    assert!(code == 0 && warning.contains("\"mial\" is new") && warning.contains("\"mail\""), "{warning}");
    assert_eq!(instance.waiting("mail"), (3, 0));

    let (code, _, error) = push(&["mail", "5"], "", "");
    assert!(code == 2 && error.contains("DEVTS_SEEDS is not set"), "{error}");
    assert_eq!(push(&[&instance.port], "", "").0, 2);
    assert_eq!(push(&[], &instance.port, "").0, 2);
    assert_eq!(push(&["localhost:http", "mail", "5"], &instance.port, "").0, 2);
}

#[test]
fn script_and_command_use_the_key_and_the_cluster_name_of_the_instance() {
    let key = Keyring::generate().unwrap();
    let instance =
        Instance::with(Services::builder().cluster("shop").security(key.parse::<Keyring>().unwrap()));
    let variables = [
        ("DEVTS_SEEDS", instance.port.as_str()),
        ("DEVTS_BIND", &instance.port),
        ("DEVTS_CLUSTER", "shop"),
        ("DEVTS_KEYS", &key),
    ];
    assert_eq!(run(command(&["init", &instance.port]).envs(variables), "").0, 0);
    assert_eq!(run(command(&["queue", "push", "mail", "1"]).envs(variables), "").0, 0);
    assert_eq!(run(command(&["queue", "push", "mail", "1"]).envs(variables[..3].to_vec()), "").0, 3);

    instance.runtime.block_on(async {
        let queues = RemoteQueues::connect(&Process::from_vars(variables).unwrap()).await.unwrap();
        queues.push("mail", &2).await.unwrap();
        let without_key = Process::from_vars(variables[..3].to_vec()).unwrap();
        let error = RemoteQueues::connect(&without_key).await.unwrap_err().to_string();
        assert!(error.contains("DEVTS_KEY_FILE"), "{error}");
    });
    assert_eq!(instance.waiting("mail"), (2, 0));
}
