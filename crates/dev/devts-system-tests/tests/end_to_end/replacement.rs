//! Replaces the instances of `three` under load, as a platform does: each new process has an empty disk.

use crate::process::{Process, Runtime, free_port, program};
use devts_harness::http::{Request, Response};
use devts_harness::{Directory, wait_until};
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::thread::{scope, sleep};
use std::time::Duration;

const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// The variable with the path of `three` as the release in `.ci/support/last-release` builds it.
const RELEASED: &str = "THREE_RELEASED";

/// Returns the response if it has the status 200.
fn request(port: u16, line: &str, headers: &[(&str, &str)], body: &str) -> Option<Response> {
    Request::new(line).headers(headers).body(body).send(port).ok().filter(|response| response.status == 200)
}

struct Platform {
    directory: Directory,
    /// The cluster addresses of all instances that have been started.
    seeds: Mutex<Vec<String>>,
    /// All processes that have been started, including the dead ones.
    processes: Mutex<Vec<Process>>,
    /// The instances in the load balancer, with their HTTP ports.
    serving: Mutex<Vec<(usize, u16)>>,
}

impl Platform {
    /// Starts the next `count` instances, and waits until the load balancer may use them.
    fn add(&self, count: usize, binary: &Path) {
        let mut processes = self.processes.lock().unwrap();
        let new = processes.len()..processes.len() + count;
        let address = |port: u16| format!("127.0.0.1:{port}");
        let mut seeds = self.seeds.lock().unwrap();
        seeds.extend(new.clone().map(|_| address(free_port())));
        let ports: Vec<(usize, u16)> = new.map(|instance| (instance, free_port())).collect();
        for &(instance, port) in &ports {
            let mut command = Command::new(binary);
            command.arg("serve").env("HTTP_ADDRESS", address(port)).env("PROXIES", "1");
            command.env("DEVTS_SEEDS", seeds.join(",")).env("DEVTS_BIND", &seeds[instance]);
            command.env("DEVTS_EXPECT", "3");
            command.env("DEVTS_DATA", self.directory.path().join(instance.to_string()));
            processes.push(Process::run(Runtime::Tokio, command, &format!("instance {instance}")));
        }
        for (_, port) in &ports {
            wait_until("an instance to be ready", || request(*port, "GET /ready", &[], "").is_some())
                .unwrap();
        }
        self.serving.lock().unwrap().extend(ports);
    }

    /// Sends `SIGTERM`, and `SIGKILL` after the timeout if there is one.
    fn terminate(&self, instances: &[usize], kill_timeout: Option<Duration>) {
        self.serving.lock().unwrap().retain(|(instance, _)| !instances.contains(instance));
        let mut processes = self.processes.lock().unwrap();
        instances.iter().for_each(|instance| processes[*instance].signal("TERM"));
        sleep(kill_timeout.unwrap_or_default());
        for instance in instances {
            match kill_timeout {
                Some(_) => processes[*instance].kill(),
                None => assert!(processes[*instance].wait_exit().success()),
            }
            std::fs::remove_dir_all(self.directory.path().join(instance.to_string())).unwrap();
        }
    }

    /// Returns the HTTP port of an instance in the load balancer.
    fn port(&self, turn: usize) -> u16 {
        let serving = self.serving.lock().unwrap();
        serving[turn % serving.len()].1
    }
}

/// A user whose login was acknowledged.
struct User {
    name: String,
    cookie: String,
    has_queued_a_mail: bool,
}

/// Logs in on one instance, and queues a mail on another.
fn visit(platform: &Platform, number: usize) -> Option<User> {
    let name = format!("user {number}.");
    let address = format!("192.0.2.{}", number % 250);
    let login = request(platform.port(number), "POST /login", &[("x-forwarded-for", &address)], &name)?;
    let cookie = login.cookie()?.to_owned();
    let has_queued_a_mail =
        request(platform.port(number + 1), "POST /mails", &[("cookie", &cookie)], "1").is_some();
    Some(User { name, cookie, has_queued_a_mail })
}

/// Starts three instances of `binary`, runs `deploy` under load, and checks that nothing has been lost.
fn under_load(test: &str, binary: &Path, deploy: impl FnOnce(&Platform) + Send) {
    let platform = Platform {
        directory: Directory::new(test),
        seeds: Mutex::default(),
        processes: Mutex::default(),
        serving: Mutex::default(),
    };
    platform.add(3, binary);
    let mut users = Vec::new();
    scope(|scope| {
        let deployments = scope.spawn(|| deploy(&platform));
        // Slightly more than the six mails a second that three instances send, so that some always wait.
        for number in (0..).take_while(|_| !deployments.is_finished()) {
            users.extend(visit(&platform, number));
            sleep(Duration::from_millis(120));
        }
    });

    assert!(users.iter().any(|user| user.has_queued_a_mail));
    let processes = platform.processes.lock().unwrap();
    for (number, user) in users.iter().enumerate() {
        let me = || request(platform.port(number), "GET /me", &[("cookie", &user.cookie)], "");
        wait_until(&format!("the login of {}", user.name), || {
            me().is_some_and(|me| me.body.ends_with(&user.name))
        })
        .unwrap();
        let line = format!("sent a mail to {}", user.name);
        let is_sent = || processes.iter().flat_map(Process::logged).any(|logged| logged.ends_with(&line));
        wait_until(&line, || !user.has_queued_a_mail || is_sent()).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn no_login_or_mail_is_lost_when_all_instances_are_replaced() {
    let three = program("three");
    under_load("replacement", &three, |platform| {
        for old in 0..3 {
            platform.add(1, &three);
            platform.terminate(&[old], Some(KILL_TIMEOUT));
        }
        platform.add(3, &three);
        platform.terminate(&[3, 4, 5], Some(KILL_TIMEOUT));
    });
}

/// `.ci/upgrade` runs this test. It does nothing in a normal test run, which has no build of the release.
#[test]
fn last_release_is_replaced_by_this_version() {
    let Some(released) = std::env::var_os(RELEASED) else { return };
    under_load("upgrade", released.as_ref(), |platform| {
        for old in 0..3 {
            platform.add(1, &program("three"));
            platform.terminate(&[old], None);
        }
    });
}
