//! Tests that the examples print a link to their page which works, and admit no visitor without its token.

use crate::process::{Process, Runtime, free_address, free_port, program};
use crate::three_page::demo_ports;
use devts_harness::http::{Connection, Request};
use devts_harness::{Child, Directory, binary, proxy, wait_for, wait_until};
use devts_nodes::Kv;
use devts_nodes::page::Page;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;

/// The address of a page, as a process has printed it.
pub(crate) struct Link {
    pub(crate) url: String,
    pub(crate) port: u16,
    path: String,
    pub(crate) token: String,
}

impl Link {
    pub(crate) fn find(line: &str) -> Link {
        let url = line.split(' ').find(|word| word.starts_with("http://")).expect(line);
        let (address, token) = url.split_once("?token=").unwrap_or((url, ""));
        let (_, rest) = address.rsplit_once(':').unwrap();
        let (port, path) = rest.split_once('/').unwrap_or((rest, ""));
        Link { url: url.into(), port: port.parse().unwrap(), path: format!("/{path}"), token: token.into() }
    }

    /// Checks the page and further routes, directly and through a TCP proxy. Each request comes from a
    /// loopback address, and has the header `Host: localhost`.
    pub(crate) fn assert_needs_its_token(&self, routes: &[&str]) {
        wait_for("the server to listen", || Connection::open(self.port).ok()).unwrap();
        let proxy_port = free_port();
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        proxy::listen(address(proxy_port), address(self.port), Duration::ZERO).unwrap();
        let page = format!("GET {}", self.path);
        for port in [proxy_port, self.port] {
            let status = |line: &str| Request::new(line).send(port).unwrap().status;
            for route in [&page.as_str()].into_iter().chain(routes) {
                assert_eq!(status(route), 403, "{route}");
            }
            assert_eq!(status(&format!("{page}?token={}", self.token)), 200);
        }
        assert_eq!(self.token.len(), 32);
    }
}

#[test]
fn http_example_needs_the_token_that_it_prints() {
    let directory = Directory::new("token-http");
    let http = Process::start(Runtime::Smol, "http", &["1", &free_port().to_string()], directory.path());
    let routes = ["GET /page/live", "PUT /page/store/a", "GET /store", "PUT /store/a", "GET /metrics"];
    Link::find(&http.wait_out("live page: ")).assert_needs_its_token(&routes);
}

#[test]
#[ignore = "slow"]
fn three_needs_the_token_that_it_prints() {
    let directory = Directory::new("token-three");
    let port = demo_ports();
    let mut demo = Process::start(Runtime::Tokio, "three", &[&port.to_string()], directory.path());
    let link = Link::find(&demo.wait_out("open http://"));
    link.assert_needs_its_token(&["GET /instances", "POST /instances/0/kill"]);
    let is_ready = || Request::new("GET /ready").send(port).is_ok_and(|response| response.status == 200);
    wait_until("the first instance", is_ready).unwrap();
    Link { port, path: "/cluster".into(), ..link }.assert_needs_its_token(&["GET /cluster/page/queues"]);
    assert!(demo.terminate().success());
}

#[test]
#[ignore = "slow"]
fn services_need_the_token_that_they_print() {
    let [three, rooms] = ["three", "rooms"].map(program);
    let sqlite = binary("devts-sqlite").unwrap();
    let sqlite_address = free_address();
    let services: [(_, &[&str]); 3] =
        [(three, &["serve"]), (rooms, &[]), (sqlite, &["serve", &sqlite_address])];
    for (program, arguments) in services {
        let directory = Directory::new("token-services");
        let mut command = Command::new(program);
        command.args(arguments).env("HTTP_ADDRESS", free_address()).current_dir(directory.path());
        let service = Process::run(Runtime::Tokio, command, "the service");
        Link::find(&service.wait_log("live page: ")).assert_needs_its_token(&[]);
    }
}

#[test]
fn program_without_a_logger_prints_the_address_after_a_refused_visit() {
    const NAME: &str = "page_token::program_without_a_logger_prints_the_address_after_a_refused_visit";
    if let Ok(address) = std::env::var("PAGE_ADDRESS") {
        return devts::block_on(serve_page(&address)).unwrap();
    }
    let port = free_port();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", NAME, "--nocapture"]).env("PAGE_ADDRESS", format!("127.0.0.1:{port}"));
    let program = Child::start("the program", &mut command).unwrap();
    let visit = || Request::new("GET /cluster").header("host", format!("localhost:{port}")).send(port).ok();
    assert_eq!(wait_for("the program to listen", visit).unwrap().status, 403);
    Link::find(&program.stderr().wait_for_line("?token=").unwrap()).assert_needs_its_token(&[]);
}

async fn serve_page(address: &str) -> devts::Result {
    let node = devts::join((), Kv::default()).await?;
    let routes = axum::Router::new().nest_service("/cluster", Page::new(&node).router());
    let listener = tokio::net::TcpListener::bind(address).await?;
    Ok(axum::serve(listener, routes.into_make_service_with_connect_info::<SocketAddr>()).await?)
}
