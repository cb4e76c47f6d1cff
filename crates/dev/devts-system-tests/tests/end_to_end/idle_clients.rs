//! Silent, stalled and idle clients cost the HTTP server of an example little, and cannot end it.

use crate::process::{PAGE_TOKEN, Process, Runtime, devts, free_address, free_port, program};
use devts_harness::http::{Connection, Request};
use devts_harness::{Directory, TIMEOUT, binary, run, wait_until};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const DESCRIPTORS: usize = 1024;
const MIB: u64 = 1 << 20;
/// It fits into the limit of every route that stores a value.
const VALUE_BYTES: usize = 1_000_000;

/// One instance, which may open [`DESCRIPTORS`] files.
struct Server {
    process: Process,
    port: u16,
    cluster: String,
    /// A small request that must always succeed. It writes, if the example has a route for that.
    probe: Request,
    _data: Directory,
}

impl Server {
    fn start(program: PathBuf, arguments: &[&str], probe: Request) -> Server {
        let server = Server::spawn(program, arguments, probe);
        server.wait_until_it_serves();
        server
    }

    /// In the arguments, `PORT` and `ADDRESS` stand for those of the HTTP server.
    fn spawn(program: PathBuf, arguments: &[&str], probe: Request) -> Server {
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
        let data = Directory::new("idle-clients");
        let port = free_port();
        let address = format!("127.0.0.1:{port}");
        let cluster = free_address();
        let fill_in = |text: &&str| text.replace("PORT", &port.to_string()).replace("ADDRESS", &address);
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("ulimit -n {DESCRIPTORS} && exec \"$0\" \"$@\"")])
            .arg(&program)
            .args(arguments.iter().map(fill_in))
            .envs([("HTTP_BIND", &address), ("HTTP_ADDRESS", &address), ("HTTP_PORT", &port.to_string())])
            .envs([("DEVTS_BIND", cluster.as_str()), ("DEVTS_EXPECT", "1")])
            .envs([("SHARD_COUNT", "2"), ("SHARDS", "0-1"), ("PAGE_TOKEN", PAGE_TOKEN)])
            .env("DEVTS_DATA", data.path());
        let process = Process::run(Runtime::Tokio, command, &program.display().to_string());
        Server { process, port, cluster, probe, _data: data }
    }

    fn wait_until_it_serves(&self) {
        wait_until("a small request succeeds", || self.succeeds(&self.probe)).unwrap();
    }

    fn succeeds(&self, request: &Request) -> bool {
        request.clone().send(self.port).is_ok_and(|response| response.status < 300)
    }

    fn connect(&self) -> TcpStream {
        let address = ([127, 0, 0, 1], self.port).into();
        let stream = TcpStream::connect_timeout(&address, TIMEOUT).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    /// Opens connections that each send all of a large request but its last byte.
    fn stall(&self, route: &str, count: usize) -> Vec<TcpStream> {
        let request = Request::new(route).body(vec![b'x'; VALUE_BYTES]).encode();
        let stall = |_| {
            let mut stream = self.connect();
            stream.set_write_timeout(Some(Duration::from_secs(1))).unwrap();
            _ = stream.write_all(&request[..request.len() - 1]); // the server may refuse it earlier
            stream
        };
        (0..count).map(stall).collect()
    }

    /// Checks that the server still serves, and has descriptors and memory left, while `clients` are open.
    fn assert_withstands<T>(&self, what: &str, clients: impl FnOnce() -> T) {
        let before = self.process.resident_bytes();
        let clients = clients();
        let descriptors = self.process.descriptors();
        let growth = self.process.resident_bytes().saturating_sub(before) / MIB;
        let figures = format!("{what}: {descriptors} descriptors, {growth} MiB more");
        eprintln!("{figures}");
        assert!(descriptors < DESCRIPTORS - 200 && growth < 300, "{figures}");
        self.wait_until_it_serves();
        drop(clients);
    }

    /// `upload` is a route that takes a body.
    fn assert_withstands_silence(&self, upload: &str) {
        self.assert_withstands("silent", || Vec::from_iter((0..DESCRIPTORS + 40).map(|_| self.connect())));
        self.assert_withstands("stalled", || self.stall(upload, 500));
    }

    fn assert_withstands_downloads(&self, download: &Request, count: usize) {
        let read_once = |_| {
            let mut connection = Connection::open(self.port).unwrap();
            assert!(connection.send(download).unwrap().body.len() >= VALUE_BYTES);
            connection
        };
        self.assert_withstands("idle after a download", || Vec::from_iter((0..count).map(read_once)));
        let read_head = |_| {
            let mut connection = Connection::open(self.port).unwrap();
            connection.send_for_head(download).unwrap();
            connection
        };
        self.assert_withstands("not reading", || Vec::from_iter((0..count).map(read_head)));
        wait_until("the budget is free again", || self.succeeds(download)).unwrap();
    }
}

/// Checks an example that stores values under `path`.
fn check_store(program: PathBuf, arguments: &[&str], path: &str, download: &str) {
    let server = Server::start(program, arguments, Request::new(format!("PUT {path}/small")).body("tea"));
    check_running_store(&server, &format!("PUT {path}/large"), download);
}

fn check_running_store(server: &Server, upload: &str, download: &str) {
    assert!(server.succeeds(&Request::new(upload).body(vec![b'x'; VALUE_BYTES])));
    server.assert_withstands_silence(upload);
    server.assert_withstands_downloads(&Request::new(download), 400);
}

#[test]
#[ignore = "slow"]
fn sqlite_withstands_idle_clients() {
    let write = Request::new("POST /db/execute").body(r#"["CREATE TABLE IF NOT EXISTS t (a)"]"#);
    let server = Server::start(binary("devts-sqlite").unwrap(), &["serve", "ADDRESS"], write);
    server.assert_withstands_silence("POST /db/execute");
    let query = Request::new("POST /db/query").body(r#"["SELECT zeroblob(3000000), zeroblob(3000000)"]"#);
    server.assert_withstands_downloads(&query, 58);
}

#[test]
#[ignore = "slow"]
fn redb_withstands_idle_clients() {
    check_store(binary("devts-redb").unwrap(), &[], "/keys", "GET /keys/large");
}

#[test]
#[ignore = "slow"]
fn page_of_large_changes_stays_small() {
    let server = Server::start(binary("devts-redb").unwrap(), &[], Request::new("PUT /keys/small"));
    for key in 0..5 {
        assert!(server.succeeds(&Request::new(format!("PUT /keys/{key}")).body(vec![b'x'; VALUE_BYTES])));
    }
    let page = Request::new("GET /changes/0").send(server.port).unwrap();
    assert_eq!(page.body.len() / VALUE_BYTES, 2);
}

#[test]
#[ignore = "slow"]
fn shards_withstands_idle_clients() {
    let server = Server::spawn(binary("devts-shards").unwrap(), &[], Request::new("PUT /keys/small"));
    server.process.wait_log("serving");
    let init = run(Command::new(devts()).args(["init", &server.cluster])).unwrap();
    assert!(init.status.success(), "{init:?}");
    server.wait_until_it_serves();
    check_running_store(&server, "PUT /keys/large", "GET /keys/large");
}

#[test]
#[ignore = "slow"]
fn service_withstands_idle_clients() {
    check_store(program("service"), &[], "/store", "GET /store/large");
}

#[test]
#[ignore = "slow"]
fn http_withstands_idle_clients() {
    let route = |route| format!("{route}?token={PAGE_TOKEN}");
    let probe = Request::new(route("PUT /store/small")).body("tea");
    let server = Server::start(program("http"), &[&free_port().to_string(), "PORT"], probe);
    check_running_store(&server, &route("PUT /store/large"), &route("GET /store"));
}

#[test]
#[ignore = "slow"]
fn blobs_withstands_idle_clients() {
    let server = Server::start(program("blobs"), &[], Request::new("PUT /blobs/small").body("tea"));
    server.assert_withstands_silence("PUT /blobs/large");
    assert!(server.succeeds(&Request::new("PUT /blobs/large").body(vec![b'x'; 8 * VALUE_BYTES])));
    server.assert_withstands_downloads(&Request::new("GET /blobs/large"), 58);
}

#[test]
#[ignore = "slow"]
fn three_withstands_idle_clients() {
    Server::start(program("three"), &["serve"], Request::new("GET /ready"))
        .assert_withstands_silence("POST /say");
}

#[test]
#[ignore = "slow"]
fn rooms_withstands_idle_clients() {
    Server::start(program("rooms"), &[], Request::new("GET /ready"))
        .assert_withstands_silence("PUT /rooms/tea");
}

#[test]
#[ignore = "slow"]
fn body_beyond_the_limit_of_a_server_is_refused_before_it_is_complete() {
    let server = Server::start(program("rooms"), &[], Request::new("GET /ready"));
    let request = Request::new("PUT /rooms/tea").body(vec![b'x'; VALUE_BYTES]).encode();
    let mut stream = server.connect();
    stream.write_all(&request[..2000]).unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
}

#[test]
#[ignore = "slow"]
fn silent_and_stalled_connections_are_closed_below_the_limit_too() {
    let server = Server::start(binary("devts-redb").unwrap(), &[], Request::new("PUT /keys/small"));
    let mut idle = Connection::open(server.port).unwrap();
    assert_eq!(idle.send(&server.probe).unwrap().status, 200);
    let mut with_half_a_head = server.connect();
    with_half_a_head.write_all(b"GET /keys/sm").unwrap();
    for mut stream in
        server.stall("PUT /keys/large", 1).into_iter().chain([server.connect(), with_half_a_head])
    {
        stream.read_to_end(&mut Vec::new()).unwrap();
    }
    assert_eq!(idle.send(&server.probe).unwrap().status, 200, "a connection may rest between its requests");
}
