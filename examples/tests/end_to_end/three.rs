//! Tests the `three` example: its page in a real browser, and its service as it would run behind a proxy.

use crate::browser::Browser;
use crate::process::{Directory, Process, Runtime, TIMEOUT, free_port, program};
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

// ---- the page ----

/// Reserves four consecutive HTTP ports and returns the first. The cluster ports, 1000 higher, are free too.
fn free_ports() -> u16 {
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    loop {
        let [first, _, _, last] = [(); 4].map(|()| free_port());
        if last == first + 3 && (first..=last).all(|port| is_free(port) && is_free(port + 1000)) {
            return first;
        }
    }
}

/// The page, with one frame for each of the instances 1, 2 and 3.
struct Page(Browser);

impl Page {
    fn run(&self, instance: u16, script: &str) -> serde_json::Value {
        self.0.enter_frame(instance - 1);
        self.0.run(&format!("const $ = (selector) => document.querySelector(selector); {script}"))
    }

    /// Waits until the instance's frame is connected, and the element's text contains `text`.
    fn wait(&self, instance: u16, selector: &str, text: &str) {
        self.0.enter_frame(instance - 1);
        let element = format!("document.querySelector('body:not(.offline) {selector}')");
        self.0.wait(TIMEOUT, &format!("{element}?.textContent.includes({})", json!(text)));
    }

    fn submit(&self, instance: u16, input: &str, text: &str) {
        self.run(
            instance,
            &format!("$('{input}').value = {}; $('{input}').form.requestSubmit()", json!(text)),
        );
    }

    /// Presses a button above an instance's frame, and waits until the instance is in `state`.
    fn press(&self, instance: u16, button: &str, state: &str) {
        self.0.leave_frames();
        let card = format!("article:nth-child({instance})");
        self.0.run(&format!("document.querySelector('{card} .{button}').click()"));
        self.0.wait(TIMEOUT, &format!("document.querySelector('{card}.{state}')"));
    }
}

#[test]
fn survivors_take_over_from_a_killed_instance_which_then_catches_up() {
    let directory = Directory::new("three");
    let port = free_ports();
    let mut demo = Process::start(Runtime::Tokio, "three", &[&port.to_string()], directory.path());
    let Some(browser) = Browser::start() else { return };
    browser.open(demo.wait_out("open http://").trim_start_matches("open "));
    browser.wait(TIMEOUT, "document.querySelectorAll('article.running').length == 3");
    assert_eq!(browser.run("return document.querySelector('#live').pathname"), "/cluster");
    let page = Page(browser);

    page.wait(1, "#login", "Log in");
    page.submit(1, "#name", "Ada");
    (1..=3).for_each(|instance| page.wait(instance, "#online", "Ada123"));
    page.wait(1, "#job", "on instance");
    let owner = page.run(1, "return +$('#job').textContent.at(-1)").as_u64().unwrap() as u16;
    let survivor = owner % 3 + 1;

    page.submit(owner, "#text", "before");
    page.wait(owner, "#lines", "Ada before");

    // Six mails occupy the workers of all instances, so the kill normally interrupts two of them.
    page.run(survivor, "$('[data-mails=\"6\"]').click()");
    page.run(owner, "window.isSamePage = true");
    page.press(owner, "kill", "killed");
    page.submit(survivor, "#text", "<i>still here</i>");
    page.wait(survivor, "#lines", "Ada <i>still here</i>");
    page.wait(survivor, "#online", &"Ada123".replace(&owner.to_string(), ""));
    let has_moved = format!("!document.querySelector('#job').textContent.endsWith(' {owner}')");
    page.0.wait(TIMEOUT, &has_moved);
    page.wait(survivor, "#job", "on instance");
    page.wait(survivor, "#queue", "0 waiting, 0 running, 6 sent");

    page.press(owner, "restart", "running");
    page.wait(owner, "#lines", "Ada <i>still here</i>");
    page.wait(owner, "#online", "Ada123");
    assert_eq!(page.run(owner, "return window.isSamePage"), true, "the page must resume, and not reload");
    let lines =
        |instance| page.run(instance, "return [...$('#lines').children].map((line) => line.lastChild.data)");
    assert_eq!([lines(owner), lines(survivor)], [(); 2].map(|()| json!([" before", " <i>still here</i>"])));
    assert!(demo.terminate().success());
}

// ---- the service behind a proxy ----

const ORIGIN: &str = "https://chat.test";
const WEBSOCKET: &str = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
                         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const TEXT: u8 = 0x81;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;

/// The head of a response, and the connection on which it arrived.
struct Response {
    head: String,
    stream: BufReader<TcpStream>,
}

impl Response {
    fn status(&self) -> u16 {
        self.head[9..12].parse().unwrap()
    }

    fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).expect(name)
    }

    /// Sends a short WebSocket frame. A mask of zeros leaves the payload as it is.
    fn send_frame(&mut self, kind: u8, payload: &str) {
        let frame = [&[kind, 0x80 | payload.len() as u8, 0, 0, 0, 0], payload.as_bytes()].concat();
        self.stream.get_mut().write_all(&frame).unwrap();
    }

    /// Returns the payload of the next frame of this kind that contains `text`, or `None` if the server
    /// closes the connection first.
    fn find_frame(&mut self, kind: u8, text: &str) -> Option<String> {
        let end = Instant::now() + TIMEOUT;
        let mut read = |length: usize| {
            assert!(Instant::now() < end, "no frame with {text:?}");
            let mut bytes = vec![0; length];
            self.stream.read_exact(&mut bytes).ok().map(|()| bytes)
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

/// Sends a request as a proxy would, with the upstream address in `Host`.
fn request(port: u16, line: &str, origin: &str, headers: &str, body: &str) -> Response {
    let end = Instant::now() + TIMEOUT;
    let mut stream = loop {
        match TcpStream::connect((Ipv4Addr::LOCALHOST, port)) {
            Ok(stream) => break stream,
            Err(error) => assert!(Instant::now() < end, "the service does not listen: {error}"),
        }
        sleep(Duration::from_millis(20));
    };
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let head = format!("{line} HTTP/1.1\r\nhost: localhost:{port}\r\norigin: {origin}\r\n{headers}");
    stream.write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes()).unwrap();
    let mut response = Response { head: String::new(), stream: BufReader::new(stream) };
    while !response.head.ends_with("\r\n\r\n") {
        assert!(response.stream.read_line(&mut response.head).unwrap() > 0, "the response is incomplete");
    }
    response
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
    let (_service, port) = serve(&directory);
    let post = |path, cookie, body| request(port, &format!("POST {path}"), ORIGIN, cookie, body);

    assert_eq!(post("/say", "", "hello").status(), 401);
    assert_eq!(post("/login", "", " ").status(), 400);
    let login = post("/login", "", "Ada");
    let (cookie, attributes) = login.header("set-cookie").split_once(';').unwrap();
    assert!(attributes.contains("Secure") && attributes.contains("HttpOnly"), "{attributes}");
    let cookie = format!("cookie: {cookie}\r\n");
    let handshake = format!("{cookie}{WEBSOCKET}");

    for origin in ["https://other.test", "http://chat.test", "null"] {
        assert_eq!(request(port, "POST /say", origin, &cookie, "hello").status(), 403);
        assert_eq!(request(port, "GET /live", origin, &handshake, "").status(), 403);
    }
    assert_eq!(request(port, "GET /cluster", ORIGIN, "", "").status(), 403, "the live page needs a token");
    let page = request(port, "GET /", ORIGIN, "", "");
    assert!(page.header("content-security-policy").ends_with("frame-ancestors 'none'"));

    let mut socket = request(port, "GET /live", ORIGIN, &handshake, "");
    assert_eq!(socket.status(), 101);
    socket.send_frame(TEXT, r#"{"line": {"user": "Grace", "text": "hello", "instance": "1"}}"#);
    socket.send_frame(PING, "are you there");
    assert!(socket.find_frame(PONG, "are you there").is_some());
    assert_eq!(post("/say", &cookie, "hello").status(), 200);
    assert!(socket.find_frame(TEXT, r#"{"line":"#).unwrap().contains(r#""user":"Ada""#));

    assert_eq!(post("/logout", &cookie, "").status(), 200);
    assert_eq!(post("/say", &cookie, "hello").status(), 401);
    assert_eq!(socket.find_frame(TEXT, r#"{"line":"#), None, "a logout closes the socket");

    let denied = (0..20).map(|_| post("/login", "", "Ada")).find(|response| response.status() == 429);
    assert!(denied.unwrap().header("retry-after").parse::<u32>().unwrap() <= 12);
}

#[test]
fn logins_under_many_names_are_limited_by_the_address_that_the_proxy_reports() {
    let directory = Directory::new("three-addresses");
    let (_service, port) = serve(&directory);
    let log_in = |name: &str, forwarded: &str| {
        request(port, "POST /login", ORIGIN, &format!("x-forwarded-for: {forwarded}\r\n"), name).status()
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
    let cookie = format!("cookie: session={UNKNOWN}\r\n");
    assert_eq!(request(port, "POST /logout", ORIGIN, &cookie, "").status(), 200);
    let login = request(port, "POST /login", ORIGIN, "", "Ada");
    let known = login.header("set-cookie").split(['=', ';']).nth(1).unwrap();

    let files = std::fs::read_dir(directory.path().join("devts-data/kv")).unwrap();
    let stored: Vec<u8> = files.flat_map(|file| std::fs::read(file.unwrap().path()).unwrap()).collect();
    let stored = String::from_utf8_lossy(&stored);
    let has_key = |id: &str| stored.contains(&devts_nodes::sessions::SessionStore::key(&id.parse().unwrap()));
    assert!(has_key(known) && !has_key(UNKNOWN));
    assert!(!stored.contains(known) && !stored.contains(UNKNOWN), "no id is stored in plain text");
}
