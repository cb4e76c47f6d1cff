//! Three instances on loopback, and their HTTP API.

use crate::process::PAGE_TOKEN;
use devts_harness::http::{Request, Response};
use devts_harness::{Child, Directory, binary, free_ports, wait_within};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

pub(crate) const JSON: &str = "application/json";
const TIMEOUT: Duration = Duration::from_secs(90);

/// Returns a command that runs the example.
pub(crate) fn command() -> Command {
    let mut command = Command::new(binary("devts-sqlite").unwrap());
    command.env("PAGE_TOKEN", PAGE_TOKEN);
    command
}

pub(crate) struct Cluster {
    pub(crate) directory: Directory,
    pub(crate) clients: [Client; 3],
    children: [Option<Child>; 3],
}

impl Cluster {
    /// Chooses a directory and six consecutive ports.
    pub(crate) fn stopped() -> Cluster {
        let first = free_ports(6).unwrap();
        Cluster {
            directory: Directory::new("sqlite"),
            clients: [0, 1, 2].map(|index| Client(first + index)),
            children: [None, None, None],
        }
    }

    pub(crate) fn running() -> Cluster {
        let mut cluster = Cluster::stopped();
        (0..3).for_each(|index| cluster.start(index));
        cluster.wait_until_ready();
        cluster
    }

    pub(crate) fn data(&self, index: usize) -> PathBuf {
        self.directory.path().join(index.to_string())
    }

    fn log(&self, index: usize) -> PathBuf {
        self.data(index).with_extension("log")
    }

    pub(crate) fn start(&mut self, index: usize) {
        self.start_with(index, &[]);
    }

    /// Starts an instance with further variables, which override the usual ones.
    pub(crate) fn start_with(&mut self, index: usize, variables: &[(&str, &str)]) {
        let seeds = self.clients.map(|client| format!("127.0.0.1:{}", client.0 + 3));
        // A file keeps the log across the restarts of the instance.
        let log = File::options().create(true).append(true).open(self.log(index));
        let mut command = command();
        command
            .args(["serve", &format!("127.0.0.1:{}", self.clients[index].0)])
            .env("DEVTS_BIND", &seeds[index])
            .env("DEVTS_SEEDS", seeds.join(","))
            .env("DEVTS_EXPECT", "3")
            .env("DEVTS_DATA", self.data(index))
            .envs(variables.iter().copied());
        let child = Child::start_with_stderr(format!("instance {index}"), &mut command, log.unwrap());
        self.children[index] = Some(child.unwrap());
    }

    /// Sends SIGKILL.
    pub(crate) fn kill(&mut self, index: usize) {
        self.children[index] = None;
    }

    /// Returns whether the instance has exited with an error.
    pub(crate) fn has_failed(&mut self, index: usize) -> bool {
        let status = self.children[index].as_mut().unwrap().exit_status();
        status.is_some_and(|status| !status.success())
    }

    pub(crate) fn wait_until_ready(&mut self) {
        for client in self.clients {
            self.wait_for("readiness", || {
                client.get("/readyz").is_ok() && client.try_query("SELECT 1").is_ok()
            });
        }
    }

    fn print_end_of_log(&self, index: usize) {
        let log = fs::read_to_string(self.log(index)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        eprintln!("-- instance {index}\n{}", lines[lines.len().saturating_sub(20)..].join("\n"));
    }

    /// Polls a condition, and fails if an instance exits by itself meanwhile.
    pub(crate) fn wait_for(&mut self, what: &str, condition: impl Fn() -> bool) {
        let attempt = || {
            if condition() {
                return Some(());
            }
            for child in self.children.iter_mut().flatten() {
                assert_eq!(child.exit_status(), None, "{} has exited", child.name());
            }
            None
        };
        wait_within(TIMEOUT, what, attempt).unwrap();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..3).for_each(|index| self.kill(index));
        if thread::panicking() {
            (0..3).for_each(|index| self.print_end_of_log(index));
            eprintln!("the data and the logs are in {}", self.directory.path().display());
            self.directory.keep();
        }
    }
}

/// The HTTP port of an instance.
#[derive(Clone, Copy)]
pub(crate) struct Client(pub(crate) u16);

impl Client {
    pub(crate) fn get(self, path: &str) -> io::Result<String> {
        self.send("GET", path, JSON, "")
    }

    /// Requests a route of the live page.
    pub(crate) fn get_page(self, path: &str) -> io::Result<String> {
        self.get(&format!("{path}?token={PAGE_TOKEN}"))
    }

    /// Returns the results of the statements.
    pub(crate) fn post(self, path: &str, statements: Value) -> io::Result<Value> {
        let mut response: Value =
            serde_json::from_str(&self.send("POST", path, JSON, &statements.to_string())?)?;
        Ok(response["results"].take())
    }

    pub(crate) fn execute(self, sql: &str) {
        assert_eq!(self.post("/db/execute", json!([sql])).unwrap()[0]["error"], Value::Null);
    }

    pub(crate) fn try_query(self, sql: &str) -> io::Result<Value> {
        let mut results = self.post("/db/query", json!([sql]))?;
        assert_eq!(results[0]["error"], Value::Null);
        Ok(results[0]["values"].take())
    }

    pub(crate) fn query(self, sql: &str) -> Value {
        self.try_query(sql).unwrap()
    }

    /// Returns the body of the response. Any status other than 200 is an error.
    pub(crate) fn send(self, method: &str, path: &str, content_type: &str, body: &str) -> io::Result<String> {
        match self.respond(method, path, content_type, body)? {
            Response { status: 200, body, .. } => Ok(body),
            response => Err(io::Error::other(format!("{response:?}"))),
        }
    }

    /// Returns the response, whatever its status is.
    pub(crate) fn respond(
        self,
        method: &str,
        path: &str,
        content_type: &str,
        body: &str,
    ) -> io::Result<Response> {
        let request = Request::new(format!("{method} {path}")).header("content-type", content_type);
        Ok(request.body(body).send(self.0)?)
    }
}

/// Prints a line that the test harness does not capture.
pub(crate) fn report(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
