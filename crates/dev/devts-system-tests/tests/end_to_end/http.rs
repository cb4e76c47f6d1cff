//! Tests the `http` example with both runtimes in one cluster: all processes serve the same map, and error
//! responses explain the problem.

use crate::process::{PAGE_TOKEN, Process, Runtime, free_port, program};
use devts_harness::http::Request;
use devts_harness::{Directory, wait_until};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

/// A running HTTP example and its HTTP port.
pub(crate) struct Site {
    pub(crate) process: Process,
    pub(crate) port: u16,
}

impl Site {
    pub(crate) fn start(runtime: Runtime, cluster_port: &str, directory: &Directory) -> Site {
        Site::start_at(free_port(), runtime, cluster_port, directory)
    }

    pub(crate) fn start_at(port: u16, runtime: Runtime, cluster_port: &str, directory: &Directory) -> Site {
        Site::start_with(port, runtime, cluster_port, &[], directory)
    }

    fn start_with(port: u16, runtime: Runtime, cluster: &str, rest: &[&str], directory: &Directory) -> Site {
        let mut command = Command::new(program("http"));
        command.args([cluster, &port.to_string()]).args(rest);
        command.env("PAGE_TOKEN", PAGE_TOKEN).current_dir(directory.path());
        let process = Process::run(runtime, command, &format!("http on port {port}"));
        process.wait_log(&port.to_string());
        Site { process, port }
    }

    /// Returns the address of the live page, with its token.
    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}/?token={PAGE_TOKEN}", self.port)
    }

    /// Sends one request on its own connection, and returns the status and the body.
    fn request(&self, method: &str, path: &str, body: &[u8]) -> (u16, String) {
        self.request_with(method, path, &[], body)
    }

    /// Sends a request with the token and additional headers. `host` defaults to `localhost`.
    pub(crate) fn request_with(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> (u16, String) {
        let request = Request::new(format!("{method} {path}?token={PAGE_TOKEN}"));
        let response = request.headers(headers).body(body).send(self.port).unwrap();
        (response.status, response.body)
    }

    /// Returns whether the HTTP port accepts connections. `service` starts listening once its node has the
    /// state.
    pub(crate) fn listens(&self) -> bool {
        TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).is_ok()
    }

    #[track_caller]
    pub(crate) fn wait_until(&self, is_true: impl Fn(&Site) -> bool) {
        wait_until(&format!("the site on port {}", self.port), || is_true(self)).unwrap();
    }

    /// Sets a key to arbitrary bytes through the live page's endpoint.
    pub(crate) fn put(&self, key: &str, value: &[u8]) {
        let (status, text) = self.request("PUT", &format!("/page/store/{key}"), value);
        assert_eq!(status, 200, "{key}: {text}");
    }

    pub(crate) fn get(&self, path: &str) -> String {
        let (status, body) = self.request("GET", path, b"");
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// Polls `/store` until it returns `json`.
    pub(crate) fn wait_store(&self, json: &str) {
        wait_until(json, || self.get("/store") == json)
            .unwrap_or_else(|error| panic!("{error}: the map is {}", self.get("/store")));
    }
}

#[test]
fn map_with_data_directories_survives_killing_all_processes() {
    let directory = Directory::new("http-data");
    let cluster = free_port().to_string();
    let start = || {
        ["a", "b"].map(|data| Site::start_with(free_port(), Runtime::Tokio, &cluster, &[data], &directory))
    };
    let mut sites = start();
    sites[0].put("drink", b"tea");
    sites[1].put("food", b"rice");
    sites.iter_mut().for_each(|site| site.process.kill());
    for site in start() {
        site.wait_store(r#"{"drink":"tea","food":"rice"}"#);
    }
}

#[test]
fn all_processes_serve_the_same_map() {
    let directory = Directory::new("http");
    let one = Site::start(Runtime::Tokio, "1", &directory);
    let two = Site::start(Runtime::Smol, &one.process.port(), &directory);
    assert_eq!(two.get("/store"), "{}");
    assert_eq!(one.request("PUT", "/store/drink", b"tea \"hot\"").0, 200);
    two.wait_store(r#"{"drink":"tea \"hot\""}"#);
    two.get("/set/a%2Fb/1");
    one.wait_store(r#"{"a/b":"1","drink":"tea \"hot\""}"#);

    // A late joiner has the whole map as soon as it serves requests.
    let mut three = Site::start(Runtime::Smol, &two.process.port(), &directory);
    assert_eq!(three.get("/store"), r#"{"a/b":"1","drink":"tea \"hot\""}"#);
    assert_eq!(three.get("/members").matches("\"kv\"").count(), 3, "{}", three.get("/members"));
    assert!(three.get("/").contains("tea &quot;hot&quot;"), "{}", three.get("/"));

    assert_eq!(three.request("DELETE", "/store/drink", b"").0, 200);
    one.wait_store(r#"{"a/b":"1"}"#);
    assert!(three.process.terminate().success());
    one.process.wait_log("left: kv 127.0.0.1:");
    assert_eq!(one.get("/members").matches("\"kv\"").count(), 2);
}

/// Extracts a metric from the Prometheus text format. Each process has one node, so there is one line per
/// metric. Without a data directory, the node's id changes at each start, so its label is its kind.
fn metric(text: &str, name: &str) -> Option<f64> {
    let series = format!(r#"{name}{{node="kv",kind="kv"}} "#);
    text.lines().find_map(|line| line.strip_prefix(&series))?.parse().ok()
}

#[test]
fn each_process_exports_prometheus_metrics() {
    let directory = Directory::new("http-metrics");
    let one = Site::start(Runtime::Tokio, "1", &directory);
    let two = Site::start(Runtime::Smol, &one.process.port(), &directory);
    assert_eq!(two.request("PUT", "/store/drink", b"tea").0, 200);
    for (site, name) in [(&one, "devts_events_delivered_total"), (&two, "devts_events_emitted_total")] {
        let read = |text: &str| [metric(text, "devts_members"), metric(text, name)];
        wait_until(name, || read(&site.get("/metrics")) == [Some(2.0), Some(1.0)])
            .unwrap_or_else(|error| panic!("{error}: {}", site.get("/metrics")));
        let text = site.get("/metrics");
        assert!(text.contains(&format!("# TYPE {name} counter\n")), "{text}");
        assert!(text.contains("queue=\"history\"}"), "{text}");
    }
}

#[test]
fn rejected_requests_get_an_explanation() {
    let directory = Directory::new("http-refused");
    for runtime in [Runtime::Tokio, Runtime::Smol] {
        let site = Site::start(runtime, "1", &directory);
        let refused = |method: &str, path: &str, body: &[u8], status: u16, word: &str| {
            let (got, message) = site.request(method, path, body);
            assert_eq!(got, status, "{method} {path:.40}: {message}");
            assert!(
                message.contains(word) && message.trim().contains(' '),
                "{method} {path:.40}: {message:?}"
            );
        };
        let long_name = format!("/store/{}", "n".repeat(1025));
        let over_mebibyte = vec![b'x'; (1 << 20) + 1];
        refused("PUT", &long_name, b"v", 400, "1024");
        refused("GET", &format!("/set/{}/v", "n".repeat(1025)), b"", 400, "1024");
        refused("PUT", "/store/big", &over_mebibyte, 413, "1048576");
        refused("PUT", "/store/big", &vec![b'x'; 2 << 20], 413, "1048576");
        refused("PUT", "/store/raw", &[0xff, 0xfe], 400, "UTF-8");
        refused("PUT", "/store/%ff", b"v", 400, "UTF-8");
        refused("GET", "/set/name/%ff", b"", 400, "UTF-8");
        refused("DELETE", "/store/absent", b"", 404, "absent");
        refused("GET", "/nowhere", b"", 404, "/nowhere");
        refused("PUT", "/elsewhere", &over_mebibyte, 404, "/elsewhere");
        refused("POST", "/store/name", b"v", 405, "POST");
        assert_eq!(site.get("/store"), "{}");
        // A key and a value of exactly the maximum length are accepted.
        assert_eq!(site.request("PUT", &format!("/store/{}", "n".repeat(1024)), &over_mebibyte[1..]).0, 200);
    }
}
