//! Tests the live page of the `http` example in a real browser.

use crate::browser::Browser;
use crate::http::Site;
use crate::process::{PAGE_TOKEN, Runtime, free_port};
use devts::{Node, NodeHandle, NodeId};
use devts_harness::{Directory, TIMEOUT, wait_for};
use devts_nodes::Kv;
use devts_nodes::page::Page;
use devts_nodes::store::{Store, StoreHandle};
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;

#[test]
#[ignore = "needs a browser"]
fn the_live_page_follows_the_cluster() {
    let directory = Directory::new("page");
    let one = Site::start(Runtime::Tokio, "1", &directory);
    let two = Site::start(Runtime::Smol, &one.process.port(), &directory);
    let mut three = Site::start(Runtime::Smol, &one.process.port(), &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&one.url());
    browser.wait(TIMEOUT, "document.querySelectorAll('.node').length === 3");

    // A key that is set through one page appears on another, with its HTML escaped.
    browser.run("const form = document.forms[0]; form.key.value = 'drink'; form.value.value = '<b>tea</b>'; form.requestSubmit()");
    two.wait_store(r#"{"drink":"<b>tea</b>"}"#);
    browser.open(&two.url());
    browser.wait(TIMEOUT, "document.querySelector('tr[data-key=drink] input')?.value === '<b>tea</b>'");
    let delete = "document.querySelector('tr[data-key=drink] button').click()";
    browser.run(delete);
    browser.answer_dialog(false);
    browser.run(delete);
    assert_eq!(two.get("/store"), r#"{"drink":"<b>tea</b>"}"#);
    browser.answer_dialog(true);
    one.wait_store("{}");

    browser.wait(TIMEOUT, "document.querySelectorAll('.node').length === 3");
    three.process.kill();
    browser.wait(TIMEOUT, "document.querySelector('.node.failed')");
    let ring = "return getComputedStyle(document.querySelector('.node.failed .ring')).stroke";
    let red = browser.run(ring);
    let click = "document.querySelector('.node.failed').dispatchEvent(new Event('click'))";
    browser.run(click);
    assert_eq!(browser.run(ring), red);

    // The detail panel keeps updating, and closes on a second click or Escape.
    let why = "document.querySelector('#node pre').textContent";
    browser.wait(TIMEOUT, &format!("{why}.includes('ago')"));
    browser.run(&format!("window.first = {why}"));
    browser.wait(TIMEOUT, &format!("{why} !== first"));
    let is_closed = "document.querySelector('#node').hidden";
    browser.run(click);
    browser.wait(TIMEOUT, is_closed);
    browser.run(click);
    browser.wait(TIMEOUT, &format!("!{is_closed}"));
    browser
        .run("document.body.dispatchEvent(new KeyboardEvent('keydown', { key: 'Escape', bubbles: true }))");
    browser.wait(TIMEOUT, is_closed);

    // A page that is opened later shows the failed node too.
    browser.open(&one.url());
    browser.wait(TIMEOUT, "document.querySelector('.node.failed')");
    assert_eq!(browser.console(), json!([]));
}

/// A node without handlers. Tests join it as a guest, like the `devts` command.
pub(crate) struct Visitor;

#[devts::node("visitor")]
impl Node for Visitor {}

#[test]
#[ignore = "needs a browser"]
fn live_page_change_list_ignores_guests() {
    let directory = Directory::new("page-changes");
    let port = free_port();
    let mut one = Site::start(Runtime::Tokio, &port.to_string(), &directory);
    let _two = Site::start(Runtime::Smol, &port.to_string(), &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&one.url());
    let status = |text: &str| {
        browser.wait(TIMEOUT, &format!("document.querySelector('#status').textContent.startsWith('{text}')"))
    };
    status("2 members, seen");
    let visit = async {
        let guest = devts::join(port, Visitor).guest().await?;
        status("2 members, 1 guest, seen");
        assert_eq!(browser.run("return document.querySelectorAll('.node').length"), 2);
        Ok(guest.stop().await?)
    };
    devts::block_on(visit).unwrap();
    status("2 members, seen");
    let changes = "return [...document.querySelectorAll('#changes li')].map((li) => li.lastChild.data)";
    assert_eq!(browser.run(changes), json!(["None since this page was opened."]));

    // Restart the node that serves the page. It starts alone, and the other node reconnects to it.
    browser.run("document.querySelector('.node').dispatchEvent(new Event('click'))");
    one.process.kill();
    browser.wait(TIMEOUT, "document.querySelector('#status.bad')");
    let _again = Site::start_at(one.port, Runtime::Tokio, &port.to_string(), &directory);
    status("2 members, seen");
    let ended = "the node that served this page has stopped, and another process now responds";
    assert_eq!(browser.run(changes), json!([ended]));
    assert_eq!(browser.run("return document.querySelector('#node').hidden"), true);
}

#[test]
#[ignore = "needs a browser"]
fn live_page_shows_store_leader_and_lease_holders() {
    let directory = Directory::new("page-store");
    let port = free_port();
    let site = Site::start(Runtime::Tokio, &port.to_string(), &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&site.url());
    browser.wait(TIMEOUT, "document.querySelector('.node')");
    let is_hidden = "document.querySelector('#raft').hidden";
    browser.wait(TIMEOUT, is_hidden);
    let row = |cells: &[&str]| {
        let rows = "[...document.querySelectorAll('#raft tbody tr')].map((row) => [...row.cells].map((cell) => cell.textContent))";
        browser.wait(
            TIMEOUT,
            &format!("{rows}.some((row) => {}.every((cell, at) => row[at] === cell))", json!(cells)),
        );
    };
    let visit = async {
        let join = async |id: u64| -> devts::Result<_> {
            let store = Store::on(devts::rt::directory(&directory.path().join(id.to_string()))?);
            Ok(devts::join(port, store).expect(1).node_id(NodeId::new(id).expect("not zero")).await?)
        };
        let first = join(1).await?;
        StoreHandle::from(first.clone()).get("").await?; // wait until the store is bootstrapped
        let second = join(2).await?;
        StoreHandle::from(second.clone()).lease("report").spawn(async |_lease| std::future::pending().await);
        row(&["n1", &first.address().to_string(), "leader", "ready"]);
        row(&["n2", &second.address().to_string(), "spare"]);
        row(&["report", "n2"]);
        let schedule = StoreHandle::from(second.clone()).lease("invoices").schedule("* * * * * *", "UTC")?;
        schedule.spawn(async |_lease, _due| Err(devts::Error::msg("the database is down")));
        browser.wait(
            TIMEOUT,
            "/invoices.*failed1n2the database is down/.test(document.querySelector('#raft').textContent)",
        );
        // A graceful stop would hand the only vote to the spare.
        first.stop_with_error("simulated failure");
        first.stopped().await.unwrap_err();
        browser.wait(TIMEOUT, "document.querySelector('#raft p.bad')?.textContent.includes('has no leader')");
        Ok(second.stop().await?)
    };
    devts::block_on(visit).unwrap();
    browser.wait(TIMEOUT, is_hidden);
    assert_eq!(browser.console(), json!([]));
}

#[test]
#[ignore = "needs a browser"]
fn live_page_marks_a_restarted_process_as_replaced() {
    let directory = Directory::new("page-replaced");
    let port = free_port();
    let mut one = Site::start(Runtime::Tokio, &port.to_string(), &directory);
    let two = Site::start(Runtime::Smol, &port.to_string(), &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&two.url());
    browser.wait(TIMEOUT, "document.querySelectorAll('.node').length === 2");
    one.process.kill();
    browser.wait(TIMEOUT, "document.querySelector('.node.failed')");
    let _again = Site::start_at(one.port, Runtime::Tokio, &port.to_string(), &directory);
    let has_port = format!("document.querySelector('.node.replaced')?.textContent.endsWith(':{port}')");
    browser.wait(TIMEOUT, &format!("{has_port} && !document.querySelector('.node.failed')"));
    let failed =
        format!("document.querySelector('#changes').textContent.includes('at 127.0.0.1:{port} failed')");
    assert_eq!(browser.run(&format!("return {failed}")), true);

    // A node that joins later did not observe the replacement, so its page does not show it.
    let three = Site::start(Runtime::Tokio, &two.process.port(), &directory);
    browser.open(&three.url());
    browser.wait(TIMEOUT, "document.querySelectorAll('.link').length === 2");
    assert_eq!(browser.run("return document.querySelectorAll('.node').length"), 3);
}

/// Starts a round-robin load balancer for `ports`, without sticky sessions, and returns its port.
///
/// Each response tells the browser to close its connection.
fn balance(ports: [u16; 2]) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let pass = |client: TcpStream, port: u16| {
        let mut client = BufReader::new(client);
        let mut backend = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        let mut request = String::new();
        while client.read_line(&mut request)? > 2 {}
        backend.write_all(request.as_bytes())?;
        let mut response = BufReader::new(backend);
        let mut status_line = String::new();
        response.read_line(&mut status_line)?;
        write!(client.get_mut(), "{status_line}connection: close\r\n")?;
        std::io::copy(&mut response, client.get_mut())
    };
    std::thread::spawn(move || {
        for (client, port) in listener.incoming().zip(ports.into_iter().cycle()) {
            std::thread::spawn(move || pass(client.unwrap(), port));
        }
    });
    port
}

#[test]
#[ignore = "needs a browser"]
fn the_live_page_behind_a_balancer_reports_no_restarts() {
    let directory = Directory::new("page-balanced");
    let one = Site::start(Runtime::Tokio, "1", &directory);
    let two = Site::start(Runtime::Smol, &one.process.port(), &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&format!("http://127.0.0.1:{}/?token={PAGE_TOKEN}", balance([one.port, two.port])));
    browser.wait(TIMEOUT, "members.size === 2");
    browser.run("window.seen = new Set()");
    browser.wait(TIMEOUT, "seen.add(me).size === 2");
    let changes = "return document.querySelector('#changes ol').textContent";
    assert_eq!(browser.run(changes), "None since this page was opened.");
    assert_eq!(browser.console(), json!([]));
}

/// A proxy responds with 502 while its backend restarts.
#[test]
#[ignore = "needs a browser"]
fn live_page_reconnects_after_a_proxy_error() {
    let directory = Directory::new("page-returns");
    let mut site = Site::start(Runtime::Tokio, "1", &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&site.url());
    browser.wait(TIMEOUT, "document.querySelector('.node')");
    site.process.kill();
    let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, site.port)).unwrap();
    proxy.set_nonblocking(true).unwrap();
    let (mut stream, _) = wait_for("the browser to reconnect", || proxy.accept().ok()).unwrap();
    stream.set_nonblocking(false).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let _ = stream.read(&mut [0; 4096]).unwrap();
    stream.write_all(b"HTTP/1.1 502 Bad Gateway\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").unwrap();
    drop((stream, proxy));
    browser.wait(TIMEOUT, "document.querySelector('#status.bad')");
    let _again = Site::start_at(site.port, Runtime::Tokio, "1", &directory);
    browser.wait(TIMEOUT, "!document.querySelector('#status.bad')");
}

/// A `Process` with three nodes. It has a runtime of its own, so that dropping it kills all of them.
struct Instance {
    runtime: tokio::runtime::Runtime,
    node: NodeHandle<Visitor>,
    kv: NodeHandle<Kv>,
}

impl Instance {
    fn start(seed: Option<SocketAddr>, port: u16, store: &Path) -> Instance {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let process = devts::Process::new(seed);
        let node = runtime.block_on(process.join(Visitor).bind(port).into_future()).unwrap();
        let kv = runtime.block_on(process.join(Kv::default()).into_future()).unwrap();
        runtime
            .block_on(process.join(Store::on(devts::rt::directory(store).unwrap())).expect(1).into_future())
            .unwrap();
        Instance { runtime, node, kv }
    }
}

/// Serves a page, and returns its URL.
pub(crate) fn serve(runtime: &tokio::runtime::Runtime, page: Page) -> String {
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("http://{}/?token={PAGE_TOKEN}", listener.local_addr().unwrap());
    runtime.spawn(axum::serve(listener, page.token(PAGE_TOKEN).router()).into_future());
    url
}

#[test]
#[ignore = "needs a browser"]
fn live_page_groups_the_nodes_of_a_process_into_an_instance() {
    let Some(browser) = Browser::start() else { return };
    let directory = Directory::new("page-instances");
    let start = |seed, store: &str, port| Instance::start(seed, port, &directory.path().join(store));
    let first = start(None, "1", free_port());
    let seed = Some(first.node.address());
    let second = start(seed, "2", free_port());
    let third = start(seed, "3", free_port());
    let address = third.node.address();
    browser.open(&serve(&first.runtime, Page::new(&first.node)));
    let status = |text: &str| {
        browser.wait(TIMEOUT, &format!("document.querySelector('#status').textContent.startsWith('{text}')"))
    };
    let count = |selector: &str, count: usize| {
        browser.wait(TIMEOUT, &format!("document.querySelectorAll('{selector}').length === {count}"))
    };
    status("3 instances with 9 nodes, seen");
    count(".instance.alive", 3);
    count(".instance .node", 9);
    count(".link", 2);

    drop(third);
    status("2 instances with 6 nodes, seen");
    count(".instance.failed", 1);
    let change = format!("instance {address} (kv, raft-store, visitor) failed");
    browser.wait(TIMEOUT, &format!("document.querySelector('#changes').textContent.includes('{change}')"));

    // The new nodes take the place of the failed ones, and one node that stops leaves its instance running.
    let _restarted = start(seed, "4", address.port());
    second.runtime.block_on(second.kv.stop()).unwrap();
    status("3 instances with 8 nodes, seen");
    count(".instance.alive", 3);
    count(".instance .node", 9);
    count(".node.left", 1);
    assert_eq!(browser.console(), json!([]));
}
