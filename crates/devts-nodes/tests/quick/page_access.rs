//! Who can open the live page, and who passes `require_token`.

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::request::Builder;
use axum::http::{Request, Response};
use axum::middleware::from_fn_with_state;
use axum::routing::get;
use devts_fixtures::logs;
use devts_nodes::page::{Page, generate_token, require_token};
use devts_nodes::{Kv, KvHandle};
use std::net::SocketAddr;
use tower_service::Service;

async fn page() -> Page {
    let node = devts::join((), Kv::default()).await.unwrap();
    Page::new(&node).store(KvHandle::from(node))
}

fn guarded_route(token: &str) -> Router {
    let route = get(async || ([("set-cookie", "drink=tea")], "tea"));
    Router::new().route("/", route).layer(from_fn_with_state(token.to_owned(), require_token))
}

fn to_host(host: &str) -> Builder {
    Request::builder().header("host", host)
}

/// A local client and the visitor of a local TCP proxy send the same request.
fn from_loopback() -> Builder {
    to_host("localhost:8080").extension(ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 50000))))
}

async fn send(router: &Router, request: Builder) -> Response<Body> {
    router.clone().call(request.body(Body::empty()).unwrap()).await.unwrap()
}

async fn assert_status(router: &Router, requests: impl IntoIterator<Item = Builder>, status: u16) {
    for (index, request) in requests.into_iter().enumerate() {
        assert_eq!(send(router, request).await.status(), status, "request {index}");
    }
}

#[tokio::test]
async fn local_clients_need_the_token() {
    let pages = [page().await, page().await.token("t"), page().await.token("")].map(Page::router);
    for router in pages.into_iter().chain(["t", ""].map(guarded_route)) {
        let requests = ["/", "/?token=", "/?token=u"].map(|address| from_loopback().uri(address));
        assert_status(&router, requests, 403).await;
        assert_status(&router, [from_loopback().header("cookie", "devts_page=")], 403).await;
    }
}

#[test]
fn page_logs_its_address_with_the_generated_token() {
    let hosts = [
        ("localhost:8080", "http://localhost:8080"),
        ("[::1]", "http://[::1]"),
        ("x@127.0.0.1:1", "http://127.0.0.1:1"),
        // The link must not lead to a server that the visitor has chosen.
        ("elsewhere.example", ""),
        ("localhost.example", ""),
        ("localhost:1@elsewhere.example", ""),
    ];
    devts::sim::block_on(0, async |runtime| {
        logs::capture();
        let node = devts::join((), Kv::default()).runtime(runtime.clone()).await.unwrap();
        let application = || Router::new().nest_service("/cluster", Page::new(&node).router());
        for (index, (host, origin)) in hosts.into_iter().enumerate() {
            let router = application();
            assert_status(&router, (0..100).map(|_| to_host(host).uri("/cluster/page/live")), 403).await;
            runtime.sleep(std::time::Duration::from_secs(1)).await;

            let lines = logs::lines("?token=");
            assert_eq!(lines.len(), 2 * index + 1, "each page logs its token once");
            let address = lines[2 * index].split(' ').find(|word| word.contains("?token=")).unwrap();
            assert!(address.starts_with(&format!("{origin}/cluster?token=")), "{address}");
            assert_status(&router, [to_host(host).uri(address)], 200).await;
            assert_status(&application(), [to_host(host).uri(address)], 403).await;
            runtime.sleep(std::time::Duration::from_secs(1)).await;
        }
    });
}

#[tokio::test]
async fn merged_page_leaves_unknown_paths_to_the_application() {
    let router = Router::new().merge(page().await.router());
    assert_status(&router, [from_loopback().uri("/favicon.ico")], 404).await;
}

fn set_cookies(response: &Response<Body>) -> Vec<&str> {
    response.headers().get_all("set-cookie").iter().map(|cookie| cookie.to_str().unwrap()).collect()
}

#[tokio::test]
async fn guarded_route_shares_the_cookie_of_a_page_and_keeps_its_own() {
    let cookie = log_in(&page().await.token("t").router(), from_loopback()).await;
    let router = guarded_route("t");
    assert_status(&router, [from_loopback().header("cookie", cookie.split(';').next().unwrap())], 200).await;
    assert_eq!(set_cookies(&send(&router, from_loopback().uri("/?token=t")).await), ["drink=tea", &cookie]);
}

#[tokio::test]
async fn cookies_of_earlier_processes_do_not_pile_up() {
    let mut jar: Vec<String> = Vec::new();
    for _ in 0..100 {
        let token = generate_token();
        let request = from_loopback().uri(format!("/?token={token}")).header("cookie", jar.join("; "));
        for cookie in &set_cookies(&send(&guarded_route(&token), request).await)[1..] {
            let pair = cookie.split(';').next().unwrap();
            if cookie.contains("Max-Age=0") {
                assert!(jar.remove(0).starts_with(pair), "the oldest cookie expires first");
            } else {
                jar.push(pair.into());
            }
        }
    }
    assert_eq!(jar.len(), 16);
}

async fn log_in(router: &Router, request: Builder) -> String {
    send(router, request.uri("/?token=t")).await.headers()["set-cookie"].to_str().unwrap().to_owned()
}

#[tokio::test]
async fn non_ascii_cookie_does_not_hide_the_token() {
    let router = page().await.token("t").router();
    let cookie = log_in(&router, from_loopback()).await;
    let token = cookie.split(';').next().unwrap().as_bytes();
    let others = ["city=Köln; ".as_bytes(), b"city=K\xf6ln; "];
    let requests = others.map(|other| from_loopback().header("cookie", [other, token].concat()));
    assert_status(&router, requests, 200).await;
}

#[tokio::test]
async fn cookie_is_secure_behind_https() {
    let router = page().await.token("t").router();
    let public = || to_host("shop.example");
    let cases = [
        (public().header("x-forwarded-proto", "HTTPS, http"), true),
        (public().header("forwarded", "for=192.0.2.7;proto=\"https\""), true),
        (public().header("sec-fetch-site", "none"), true),
        (
            from_loopback().header("sec-fetch-site", "cross-site").header("referer", "https://chat.example/"),
            false,
        ),
        (public(), false),
        (public().header("x-forwarded-proto", "http").header("sec-fetch-site", "none"), false),
        (from_loopback().header("sec-fetch-site", "none"), false),
    ];
    for (index, (request, is_secure)) in cases.into_iter().enumerate() {
        assert_eq!(log_in(&router, request).await.contains("; Secure"), is_secure, "case {index}");
    }
}

/// By default, nginx passes on neither the scheme nor the host.
#[tokio::test]
async fn cookie_becomes_secure_if_a_proxy_hides_https() {
    let router = page().await.token("t").router();
    let cookie = log_in(&router, from_loopback()).await;
    let poll = from_loopback().uri("/page/live").header("cookie", cookie.split(';').next().unwrap());
    let poll = poll.header("sec-fetch-site", "same-origin").header("referer", "https://shop.example/cluster");
    assert_eq!(set_cookies(&send(&router, poll).await), [cookie.replace("; HttpOnly", "; Secure; HttpOnly")]);
}
