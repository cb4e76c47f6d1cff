//! Tests the `rooms` example as three processes behind nginx, with a real browser's `EventSource`.

// Cargo builds an example either as a program or as a test, and the tests below need the program.
#[allow(dead_code, reason = "only its test runs here")]
#[path = "../../../../../examples/rooms/house.rs"]
mod machine;

use crate::browser::Browser;
use crate::process::{PAGE_TOKEN, Process, Runtime, free_port, program};
use devts_harness::http::{Connection, Request};
use devts_harness::{Directory, TIMEOUT, run, wait_for, wait_until};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;

/// Returns whether the request gets the status 200.
fn put_or_get(port: u16, line: &str, body: &str) -> bool {
    let request = Request::new(line).header("content-type", "application/json").body(body);
    request.send(port).is_ok_and(|response| response.status == 200)
}

fn retry(port: u16, line: &str, body: &str) {
    wait_until(line, || put_or_get(port, line, body)).unwrap();
}

pub(crate) struct House {
    /// Before the directory, so that they are killed before it is removed.
    pub(crate) instances: Vec<Process>,
    directory: Directory,
    pub(crate) http_ports: [u16; 3],
    cluster_ports: [u16; 3],
}

impl House {
    pub(crate) fn start(test: &str) -> House {
        let ports = || [(); 3].map(|()| free_port());
        let directory = Directory::new(test);
        let mut house =
            House { instances: Vec::new(), directory, http_ports: ports(), cluster_ports: ports() };
        house.instances = (0..3).map(|instance| house.spawn(instance)).collect();
        house.http_ports.iter().for_each(|port| retry(*port, "GET /ready", ""));
        house
    }

    fn spawn(&self, instance: usize) -> Process {
        let address = |port: u16| format!("127.0.0.1:{port}");
        let mut command = Command::new(program("rooms"));
        command.env("HTTP_ADDRESS", address(self.http_ports[instance])).env("PAGE_TOKEN", PAGE_TOKEN);
        command.env("DEVTS_BIND", address(self.cluster_ports[instance])).env("DEVTS_EXPECT", "3");
        command.env("DEVTS_SEEDS", self.cluster_ports.map(address).join(","));
        command.env("DEVTS_DATA", self.directory.path().join(instance.to_string()));
        Process::run(Runtime::Tokio, command, &format!("instance {instance}"))
    }

    fn start_again(&mut self, instance: usize) {
        self.instances[instance] = self.spawn(instance);
        retry(self.http_ports[instance], "GET /ready", "");
    }
}

/// Starts nginx with the example's own configuration. Returns `None` if it is not installed.
fn start_proxy(directory: &Directory, port: u16, upstreams: [u16; 3]) -> Option<Process> {
    if run(Command::new("nginx").arg("-v")).is_err() {
        _ = writeln!(std::io::stderr(), "SKIPPED: a test behind a proxy: there is no nginx");
        return None;
    }
    let [first, second, third] = upstreams;
    let ports = [(8080, port), (8081, first), (8082, second), (8083, third)];
    let config = ports
        .iter()
        .fold(include_str!("../../../../../examples/rooms/nginx.conf").to_owned(), |config, (from, to)| {
            config.replace(&format!(":{from}"), &format!(":{to}"))
        });
    std::fs::write(directory.path().join("nginx.conf"), config).unwrap();
    let mut command = Command::new("nginx");
    // As one process, because killing a master would leave its workers running.
    command.arg("-p").arg(directory.path()).args(["-c", "nginx.conf", "-g", "master_process off;"]);
    Some(Process::run(Runtime::Tokio, command, "nginx"))
}

#[test]
#[ignore = "needs nginx"]
fn proxy_overwrites_the_forwarding_headers_of_a_client() {
    let directory = Directory::new("rooms-headers");
    let backend = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    backend.set_nonblocking(true).unwrap();
    let port = free_port();
    let Some(_proxy) = start_proxy(&directory, port, [backend.local_addr().unwrap().port(); 3]) else {
        return;
    };

    let names = [
        "forwarded",
        "x-forwarded-for",
        "x-forwarded-host",
        "x-forwarded-port",
        "x-forwarded-proto",
        "x-real-ip",
    ];
    let forged = Request::new("GET /").headers(&names.map(|name| (name, "forged")));
    let mut client = wait_for("nginx", || Connection::open(port).ok()).unwrap();
    client.write_all(&forged.encode()).unwrap();

    let (request, _) = wait_for("the request", || backend.accept().ok()).unwrap();
    request.set_nonblocking(false).unwrap();
    request.set_read_timeout(Some(TIMEOUT)).unwrap();
    let lines = BufReader::new(request).lines().map(|line| line.unwrap().to_lowercase());
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    assert!(head.iter().all(|line| !line.contains("forged")), "{head:?}");
    assert!(head.iter().any(|line| line == "x-forwarded-for: 127.0.0.1"), "{head:?}");
}

/// Follows the room with a plain `EventSource`, and keeps bidding. A bid is repeated until it is
/// acknowledged.
const CLIENT: &str = "
    Object.assign(window, { received: [], connections: 0, acknowledged: 0, isBidding: true });
    const events = new EventSource('rooms/vase/events');
    events.onmessage = ({ data }) => received.push(JSON.parse(data).bid.amount);
    events.addEventListener('lagged', () => received.push('lagged'));
    events.onopen = () => connections++;
    const bid = (amount) => fetch(`rooms/vase/bids/${amount}`, { method: 'PUT',
        headers: { 'content-type': 'application/json' }, body: JSON.stringify({ bidder: 'ada', amount }) });
    events.addEventListener('heartbeat', async () => {
        while (isBidding) {
            while (!(await bid(acknowledged + 1).catch(() => null))?.ok);
            acknowledged++;
            await new Promise((resolve) => setTimeout(resolve, 50));
        }
        window.isDone = true;
    }, { once: true });";

#[test]
#[ignore = "slow"]
fn browser_receives_every_bid_once_and_in_order_through_kills_and_a_rolling_restart() {
    let mut house = House::start("rooms-resume");
    let port = free_port();
    let proxy = start_proxy(&house.directory, port, house.http_ports);
    let Some((_proxy, browser)) = proxy.zip(Browser::start()) else { return };
    retry(port, "PUT /rooms/vase", r#"{"seconds": 3600}"#);
    browser.open(&format!("http://127.0.0.1:{port}/?room=vase"));
    browser.run(CLIENT);
    let wait_for_bids = || {
        let next = browser.run("return acknowledged + 5");
        browser.wait(TIMEOUT, &format!("received.length >= {next}"));
    };

    for instance in 0..3 {
        wait_for_bids();
        house.instances[instance].kill();
        wait_for_bids();
        house.start_again(instance);
    }
    for instance in 0..3 {
        wait_for_bids();
        assert!(house.instances[instance].terminate().success());
        let log = house.instances[instance].logged().join("\n");
        assert!(!log.contains("has not finished its requests"), "an open stream has delayed the stop");
        house.start_again(instance);
    }
    wait_for_bids();
    browser.run("isBidding = false");
    browser.wait(TIMEOUT, "window.isDone && received.at(-1) === acknowledged");

    let amounts: Vec<u64> = (1..=browser.run("return acknowledged").as_u64().unwrap()).collect();
    assert_eq!(browser.run("return received"), json!(amounts));
    assert!(browser.run("return connections").as_u64() >= Some(3), "each round must have ended a connection");
    browser.wait(TIMEOUT, "document.querySelector('li').lastChild.textContent == acknowledged");
    let shown =
        "return [...document.querySelectorAll('li')].map((bid) => +bid.lastChild.textContent).reverse()";
    assert_eq!(browser.run(shown), json!(amounts));
}

#[test]
#[ignore = "needs a browser"]
fn room_closes_on_its_timer_and_the_live_page_shows_all_stores_on_a_phone() {
    let house = House::start("rooms-page");
    let Some(browser) = Browser::start() else { return };
    let [first, second, _] = house.http_ports;
    browser.emulate_phone(390);
    browser.open(&format!("http://127.0.0.1:{first}/?room=open"));
    browser.wait(TIMEOUT, "document.querySelector('#clock').textContent.endsWith('left')");
    browser.run("document.forms[0].bidder.value = '<b>Ada</b>'; document.forms[0].requestSubmit()");
    browser.wait(TIMEOUT, "document.querySelector('li')?.textContent == '<b>Ada</b>1'");

    retry(second, "PUT /rooms/short", r#"{"seconds": 2}"#);
    browser.open(&format!("http://127.0.0.1:{first}/?room=short"));
    browser.wait(TIMEOUT, "document.querySelector('#clock').textContent == 'Not sold'");
    assert!(!put_or_get(second, "PUT /rooms/short/bids/1", r#"{"bidder": "Ada", "amount": 1}"#));

    browser.open(&format!("http://127.0.0.1:{first}/cluster?token={PAGE_TOKEN}"));
    browser.wait(TIMEOUT, "document.querySelector('#streams').textContent.includes('room/open')");
    let has_leader = "(store) => /is healthy: .* 1 of its 3 voters/.test(store.textContent)";
    browser.wait(
        TIMEOUT,
        &format!("[...document.querySelectorAll('#raft article')].filter({has_leader}).length == 3"),
    );
    browser
        .wait(TIMEOUT, "/raft-store.house.*relay/.test(document.querySelector('#raft article').textContent)");
    let widest = "Math.max(...[...document.querySelectorAll('section, td')].map((part) => part.getBoundingClientRect().right))";
    assert_eq!(
        browser.run(&format!("return [document.documentElement.scrollWidth, {widest} <= 390]")),
        json!([390, true])
    );
}

/// Opens a room on the first instance.
fn open_room(browser: &Browser, house: &House) {
    browser.open(&format!("http://127.0.0.1:{}/?room=vase", house.http_ports[0]));
    browser.wait_for_text("#clock", "left");
}

#[test]
#[ignore = "needs a browser"]
fn room_keeps_what_a_bidder_has_typed() {
    let Some(browser) = Browser::start() else { return };
    let house = House::start("rooms-input");
    open_room(&browser, &house);
    let name = "n".repeat(100);
    browser.paste("[name=amount]", "500");
    browser.paste("[name=bidder]", &name);
    retry(house.http_ports[1], "PUT /rooms/vase/bids/1", r#"{"bidder": "Grace", "amount": 7}"#);
    browser.wait_for_text("li", "Grace");
    assert_eq!([browser.value("[name=amount]"), browser.value("[name=bidder]")], ["500", &name]);
    browser.run("document.forms[0].requestSubmit()");
    browser.wait_for_text("#state", "1 to 64 characters");

    browser.paste("[name=bidder]", "Ada");
    browser.run("document.forms[0].requestSubmit()");
    browser.wait_for_text("li", "500");
    browser.wait(TIMEOUT, "document.forms[0].amount.value === '501'");
}

#[test]
#[ignore = "needs a browser"]
fn room_says_when_its_bids_are_out_of_date() {
    let Some(browser) = Browser::start() else { return };
    let mut house = House::start("rooms-outdated");
    open_room(&browser, &house);
    house.instances[0].signal("STOP");
    browser.wait_for_text("body", "Out of date");
    house.instances[0].signal("CONT");
    browser.wait(TIMEOUT, "!document.body.innerText.includes('Out of date')");
    house.instances[0].kill();
    browser.wait_for_text("body", "Out of date");
}
