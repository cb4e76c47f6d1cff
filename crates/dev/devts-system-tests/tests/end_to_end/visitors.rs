//! Tests the live page's HTTP endpoints without a browser: token authentication, CSRF protection and the
//! event stream.

use crate::http::Site;
use crate::process::Runtime;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use devts_harness::Directory;
use devts_nodes::page::Page;
use devts_nodes::{Kv, KvHandle};
use tower_service::Service;

/// Builds an application that mounts the live page at `/cluster`, backed by a single-node store with one key.
async fn application(token: &str) -> Router {
    let node = devts::join((), Kv::default()).await.unwrap();
    let store = KvHandle::from(node.clone());
    store.put("drink", "tea").await.unwrap();
    Router::new().nest_service("/cluster", Page::new(&node).store(store).token(token).router())
}

/// Sends a request, and returns the status, the headers and the body.
async fn send(
    router: &Router,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> (u16, HeaderMap, String) {
    let mut request = Request::builder().method(method).uri(path).header("host", "127.0.0.1:8080");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let (head, body) = router.clone().call(request.body(Body::empty()).unwrap()).await.unwrap().into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap();
    (head.status.as_u16(), head.headers, String::from_utf8(body.into()).unwrap())
}

/// Opens the page with a token in `path`, and returns the session cookie.
async fn log_in(router: &Router, path: &str) -> String {
    let (status, headers, body) = send(router, "GET", path, &[]).await;
    assert_eq!(status, 200, "{path}: {body}");
    let cookie = headers["set-cookie"].to_str().unwrap();
    assert!(
        cookie.ends_with("; SameSite=Lax; Path=/"),
        "the cookie must survive a cross-site link: {cookie}"
    );
    cookie.split(';').next().unwrap().to_owned()
}

#[tokio::test]
async fn token_grants_access_to_all_routes_of_the_page() {
    let one = application("x+/y==").await;
    let two = application("z").await;
    let cookie = log_in(&one, "/cluster?token=x+/y==").await;
    assert_eq!(log_in(&one, "/cluster/?token=x%2B%2Fy%3D%3D").await, cookie);
    assert_eq!(send(&one, "GET", "/cluster/", &[]).await.0, 403);

    // Browsers send the cookies of one host to all of its ports.
    let both = format!("{cookie}; {}", log_in(&two, "/cluster?token=z").await);
    for (page, path) in [(&one, "/cluster"), (&one, "/cluster/"), (&two, "/cluster/page/live")] {
        assert_eq!(send(page, "GET", path, &[("cookie", &both)]).await.0, 200, "{path}");
    }
    let name = |cookie: &str| cookie.split('=').next().unwrap().to_owned();
    let names: Vec<String> = both.split("; ").map(name).collect();
    assert_ne!(names[0], names[1], "the two cookies must not overwrite each other");
}

/// Without TLS, browsers send `Origin` but no `Sec-Fetch-Site`, and nginx rewrites the `Host` that `Origin`
/// could be compared with.
#[tokio::test]
async fn the_live_page_can_save_behind_a_proxy_without_tls() {
    let router = application("z").await;
    let cookie = log_in(&router, "/cluster?token=z").await;
    let sent = [("cookie", cookie.as_str()), ("origin", "http://public.example")];
    let path = "/cluster/page/store?key=drink";
    assert_eq!(send(&router, "DELETE", path, &sent).await.0, 403);
    let same_site = [&sent[..], &[("x-same-site", "1")]].concat();
    assert_eq!(send(&router, "DELETE", path, &same_site).await.0, 200);
    let foreign = [&same_site[..], &[("sec-fetch-site", "cross-site")]].concat();
    assert_eq!(send(&router, "DELETE", path, &foreign).await.0, 403);
}

/// A never-ending response would get stuck in proxy buffers, block graceful shutdown, and use up the
/// browser's connections per host.
#[tokio::test]
async fn event_stream_responses_are_finite_and_resume_from_last_event_id() {
    let router = application("z").await;
    let cookie = log_in(&router, "/cluster?token=z").await;
    let updates = async |last: &str| {
        let headers = [("cookie", cookie.as_str()), ("last-event-id", last)];
        let (status, _, updates) = send(&router, "GET", "/cluster/page/live", &headers).await;
        assert_eq!(status, 200, "{updates}");
        let id = updates.lines().find_map(|line| line.strip_prefix("id: ")).unwrap().to_owned();
        let events = updates.lines().filter_map(|line| line.strip_prefix("event: "));
        (events.map(str::to_owned).collect::<Vec<_>>(), id)
    };
    let (first, mut id) = updates("").await;
    assert_eq!(first, ["members", "tick", "entries"]);
    while updates(&id).await.0 != ["tick"] {
        id = updates(&id).await.1; // the node has just become ready
    }
    let sent = [("cookie", cookie.as_str())];
    assert_eq!(send(&router, "DELETE", "/cluster/page/store?key=drink", &sent).await.0, 200);
    assert_eq!(updates(&id).await.0, ["tick", "entries"]);
    assert_eq!(updates("1-2-3").await.0, first, "an id from another process restarts the stream");
}

#[test]
fn requests_from_other_web_sites_are_rejected() {
    let directory = Directory::new("page-guard");
    let site = Site::start(Runtime::Tokio, "1", &directory);
    let own_origin = format!("http://localhost:{}", site.port);
    let table: [(_, _, &[(&str, &str)], _); 6] = [
        ("GET", "/set/drink/tea", &[("sec-fetch-site", "cross-site")], 403),
        ("GET", "/set/drink/tea", &[("sec-fetch-site", "same-site")], 403),
        ("PUT", "/store/drink", &[("origin", "http://elsewhere.example")], 403),
        ("PUT", "/page/store/drink", &[("origin", "null")], 403),
        ("DELETE", "/page/store/drink", &[("origin", &own_origin)], 403), // does not match the `host` header
        ("GET", "/", &[("sec-fetch-site", "cross-site")], 200),           // a link to the page
    ];
    for (method, path, headers, status) in table {
        let (got, text) = site.request_with(method, path, headers, b"");
        assert_eq!(got, status, "{method} {path} {headers:?}: {text}");
    }
    assert_eq!(site.get("/store"), "{}");
    assert_eq!(site.request_with("GET", "/set/drink/tea", &[("sec-fetch-site", "none")], b"").0, 200);
    assert_eq!(site.get("/store"), r#"{"drink":"tea"}"#);
    // Behind a proxy, `Host` differs from the browser's `Origin`.
    let proxied = &[("sec-fetch-site", "same-origin"), ("origin", "https://public.example")];
    assert_eq!(site.request_with("DELETE", "/page/store/drink", proxied, b"").0, 200);
    assert_eq!(site.get("/store"), "{}");
}
