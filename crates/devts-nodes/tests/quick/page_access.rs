//! Who can open the live page, and who passes `this_machine`.

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::request::Builder;
use axum::http::{Request, Response, Version};
use axum::middleware::from_fn;
use axum::routing::get;
use devts_fixtures::logs;
use devts_nodes::page::{Page, this_machine};
use devts_nodes::{Kv, KvHandle};
use std::net::SocketAddr;
use tower_service::Service;

const BROWSER: &str = "Mozilla/5.0 (X11; Linux x86_64)";

async fn page() -> Page {
    let node = devts::join((), Kv::default()).await.unwrap();
    Page::new(&node).store(KvHandle::from(node))
}

fn guarded_route() -> Router {
    Router::new().route("/", get(async || "tea")).layer(from_fn(this_machine))
}

fn from_unknown_peer() -> Builder {
    Request::builder().header("host", "localhost:8080")
}

fn from_peer(peer: &str) -> Builder {
    from_unknown_peer().extension(ConnectInfo(peer.parse::<SocketAddr>().unwrap()))
}

fn from_loopback() -> Builder {
    from_peer("127.0.0.1:50000")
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
async fn local_clients_need_no_token() {
    for router in [page().await.router(), guarded_route()] {
        let requests = [
            from_loopback().header("user-agent", BROWSER).header("connection", "keep-alive"),
            from_loopback().header("user-agent", BROWSER).version(Version::HTTP_2),
            from_loopback().header("user-agent", "curl/8.5.0"),
            from_loopback().header("user-agent", "Python-urllib/3.11").header("connection", "close"),
            from_peer("[::1]:50000"),
            from_peer("[::ffff:127.0.0.1]:50000"),
            from_unknown_peer().extension(SocketAddr::from(([127, 0, 0, 1], 50000))),
        ];
        assert_status(&router, requests, 200).await;
    }
}

#[tokio::test]
async fn remote_peer_is_refused_whatever_host_it_names() {
    for router in [page().await.router(), guarded_route()] {
        let requests = [
            from_peer("192.0.2.7:50000"),
            from_peer("[2001:db8::7]:50000").header("x-forwarded-for", "127.0.0.1"),
            from_peer("192.0.2.7:50000").method("DELETE").uri("/page/store/drink"),
            Request::builder().extension(SocketAddr::from(([192, 0, 2, 7], 50000))),
        ];
        assert_status(&router, requests, 403).await;
    }
}

#[tokio::test]
async fn visitors_of_a_local_proxy_are_refused() {
    for router in [page().await.router(), guarded_route()] {
        let headers = ["forwarded", "via", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"];
        assert_status(&router, headers.map(|name| from_loopback().header(name, "x")), 403).await;
        let without_forwarding_headers = [
            from_loopback().version(Version::HTTP_10),
            from_loopback().header("user-agent", BROWSER),
            from_loopback().header("user-agent", BROWSER).header("connection", "close"),
            from_loopback().header("user-agent", "curl/8.5.0").header("connection", "close"),
            from_loopback().header("connection", "upgrade"),
        ];
        assert_status(&router, without_forwarding_headers, 403).await;
    }
}

#[test]
fn unknown_peer_opens_the_page_with_the_logged_token() {
    devts::sim::block_on(0, async |runtime| {
        logs::capture();
        let node = devts::join((), Kv::default()).runtime(runtime.clone()).await.unwrap();
        let application = || Router::new().nest_service("/cluster", Page::new(&node).router());
        let router = application();
        assert_status(&router, (0..100).map(|_| from_unknown_peer().uri("/cluster")), 403).await;
        runtime.sleep(std::time::Duration::from_secs(1)).await;

        let [line] = &logs::lines("?token=")[..] else { panic!("the token must be logged once") };
        let query = line.split('`').find(|part| part.starts_with("?token=")).unwrap();
        let with_token = || [from_unknown_peer().uri(format!("/cluster{query}"))];
        assert_status(&router, with_token(), 200).await;
        assert_status(&application(), with_token(), 403).await;
    });
}

#[tokio::test]
async fn this_machine_warns_if_the_peer_is_unknown() {
    logs::capture();
    assert_status(&guarded_route(), [from_unknown_peer()], 200).await;
    assert!(logs::contain("`this_machine` cannot keep out other machines"));
}

#[tokio::test]
async fn configured_token_is_also_required_from_local_clients() {
    assert_status(&page().await.token("t").router(), [from_loopback()], 403).await;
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
    let public = || Request::builder().header("host", "shop.example");
    let cases = [
        (public().header("x-forwarded-proto", "HTTPS, http"), true),
        (public().header("forwarded", "for=192.0.2.7;proto=\"https\""), true),
        (public().header("sec-fetch-site", "none"), true),
        (from_loopback().version(Version::HTTP_10).header("sec-fetch-site", "none"), true),
        (public(), false),
        (public().header("x-forwarded-proto", "http").header("sec-fetch-site", "none"), false),
        (from_loopback().header("sec-fetch-site", "none"), false),
    ];
    for (index, (request, is_secure)) in cases.into_iter().enumerate() {
        assert_eq!(log_in(&router, request).await.contains("; Secure"), is_secure, "case {index}");
    }
}
