//! Tests the service of the `three` example as it would run behind a proxy.

use crate::process::{Process, Runtime, free_port, program};
use devts_harness::http::{Connection, Request, Response};
use devts_harness::{Directory, wait_for};
use std::io::{ErrorKind, Read, Write};
use std::process::Command;

const ORIGIN: &str = "https://chat.test";
const WEBSOCKET: [(&str, &str); 4] = [
    ("connection", "upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
];
const TEXT: u8 = 0x81;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;

/// A connection after the WebSocket handshake.
struct WebSocket(Connection);

impl WebSocket {
    /// Sends a short WebSocket frame. A mask of zeros leaves the payload as it is.
    fn send_frame(&mut self, kind: u8, payload: &str) {
        let frame = [&[kind, 0x80 | payload.len() as u8, 0, 0, 0, 0], payload.as_bytes()].concat();
        self.0.write_all(&frame).unwrap();
    }

    /// Returns the payload of the next frame of this kind that contains `text`, or `None` if the server
    /// closes the connection first.
    fn find_frame(&mut self, kind: u8, text: &str) -> Option<String> {
        let mut read = |length: usize| {
            let mut bytes = vec![0; length];
            let outcome = self.0.read_exact(&mut bytes).map_err(|error| error.kind());
            assert!(
                !matches!(outcome, Err(ErrorKind::TimedOut | ErrorKind::WouldBlock)),
                "no frame with {text:?}"
            );
            outcome.ok().map(|()| bytes)
        };
        loop {
            let head = read(2)?;
            let length = match head[1] {
                126 => u16::from_be_bytes(read(2)?.try_into().unwrap()),
                length => length.into(),
            };
            let payload = String::from_utf8(read(length.into())?).unwrap();
            if head[0] == kind && payload.contains(text) {
                return Some(payload);
            }
        }
    }
}

/// Sends a request as a proxy would, with the upstream address in `Host`. Returns the head of the response,
/// and the connection on which it arrived.
fn open(port: u16, origin: &str, request: Request) -> (Response, Connection) {
    let mut connection = wait_for("the service to listen", || Connection::open(port).ok()).unwrap();
    let request = request.header("host", format!("localhost:{port}")).header("origin", origin);
    (connection.send_for_head(&request).unwrap(), connection)
}

fn request(port: u16, line: &str, origin: &str, headers: &[(&str, &str)], body: &str) -> Response {
    open(port, origin, Request::new(line).headers(headers).body(body)).0
}

/// Starts a single instance with its data in `directory`, and returns it with its HTTP port.
fn serve(directory: &Directory) -> (Process, u16) {
    let port = free_port();
    let mut command = Command::new(program("three"));
    command.arg("serve").current_dir(directory.path());
    command.env("HTTP_ADDRESS", format!("127.0.0.1:{port}")).env("ORIGIN", format!("{ORIGIN}:443/"));
    (Process::run(Runtime::Tokio, command, "three serve"), port)
}

#[test]
fn service_behind_an_https_proxy_accepts_only_its_origin_and_logged_in_users() {
    let directory = Directory::new("three-serve");
    let (service, port) = serve(&directory);
    let post =
        |path, cookie: &[(&str, &str)], body| request(port, &format!("POST {path}"), ORIGIN, cookie, body);

    assert_eq!(post("/say", &[], "hello").status, 401);
    assert_eq!(post("/login", &[], " ").status, 400);
    let login = post("/login", &[], "Ada");
    let (cookie, attributes) = login.header("set-cookie").unwrap().split_once(';').unwrap();
    assert!(attributes.contains("Secure") && attributes.contains("HttpOnly"), "{attributes}");
    let cookie = [("cookie", cookie)];
    let handshake = [&cookie[..], &WEBSOCKET].concat();

    for origin in ["https://other.test", "http://chat.test", "null"] {
        assert_eq!(request(port, "POST /say", origin, &cookie, "hello").status, 403);
        assert_eq!(request(port, "GET /live", origin, &handshake, "").status, 403);
    }
    assert_eq!(request(port, "GET /cluster", ORIGIN, &[], "").status, 403, "the live page needs a token");
    let page = request(port, "GET /", ORIGIN, &[], "");
    assert!(page.header("content-security-policy").unwrap().ends_with("frame-ancestors 'none'"));

    let (response, connection) = open(port, ORIGIN, Request::new("GET /live").headers(&handshake));
    assert_eq!(response.status, 101);
    let mut socket = WebSocket(connection);
    socket.send_frame(TEXT, r#"{"line": {"user": "Grace", "text": "hello", "instance": "1"}}"#);
    socket.send_frame(PING, "are you there");
    assert!(socket.find_frame(PONG, "are you there").is_some());
    assert_eq!(post("/say", &cookie, "hello").status, 200);
    assert!(socket.find_frame(TEXT, r#"{"line":"#).unwrap().contains(r#""user":"Ada""#));

    assert_eq!(post("/logout", &cookie, "").status, 200);
    assert_eq!(post("/say", &cookie, "hello").status, 401);
    assert_eq!(socket.find_frame(TEXT, r#"{"line":"#), None, "a logout closes the socket");

    let denied = (0..20).map(|_| post("/login", &[], "Ada")).find(|response| response.status == 429);
    assert!(denied.unwrap().header("retry-after").unwrap().parse::<u32>().unwrap() <= 12);

    service.signal("TERM");
    service.wait_log("stop signal"); // so that the earlier lines have been read
    let warnings = service.logged().concat().matches("suspicious").count();
    assert_eq!(warnings, 1, "only the request with the ended cookie is suspicious, and not the logout");
}

#[test]
fn logins_under_many_names_are_limited_by_the_address_that_the_proxy_reports() {
    let directory = Directory::new("three-addresses");
    let (_service, port) = serve(&directory);
    let log_in = |name: &str, forwarded: &str| {
        request(port, "POST /login", ORIGIN, &[("x-forwarded-for", forwarded)], name).status
    };

    // The proxy appends the last address. The client chooses the earlier ones, and the end of its own.
    let forwarded = |number| format!("192.0.2.{number}, [2001:db8::{number}]:50312");
    assert!((0..100).any(|number| log_in(&format!("user {number}"), &forwarded(number)) == 429));
    assert_eq!(log_in("Ada", "[2001:db8:0:1::1]:50312"), 200);
}

#[test]
fn logout_with_an_unknown_session_id_stores_nothing() {
    const UNKNOWN: &str = "c29tZSB1bmtub3duIGlkIQ";
    let directory = Directory::new("three-logout");
    let (_service, port) = serve(&directory);
    let cookie = format!("session={UNKNOWN}");
    assert_eq!(request(port, "POST /logout", ORIGIN, &[("cookie", &cookie)], "").status, 200);
    let login = request(port, "POST /login", ORIGIN, &[], "Ada");
    let known = login.header("set-cookie").unwrap().split(['=', ';']).nth(1).unwrap();

    let files = std::fs::read_dir(directory.path().join("devts-data/kv")).unwrap();
    let stored: Vec<u8> = files.flat_map(|file| std::fs::read(file.unwrap().path()).unwrap()).collect();
    let stored = String::from_utf8_lossy(&stored);
    let has_key = |id: &str| stored.contains(&devts_nodes::sessions::SessionStore::key(&id.parse().unwrap()));
    assert!(has_key(known) && !has_key(UNKNOWN));
    assert!(!stored.contains(known) && !stored.contains(UNKNOWN), "no id is stored in plain text");
}
