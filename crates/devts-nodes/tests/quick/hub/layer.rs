//! Tests of `RateLimitLayer` and of client addresses, on axum routers without a server.

mod outages;

use super::fleet::{DAY, Fleet, fleet};
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::{HeaderMap, HeaderValue, Request};
use axum::routing::get;
use axum::{Extension, Router};
use devts_fixtures::{MILLISECOND, SECOND, logs};
use devts_nodes::rate_limit::{ClientAddress, RateLimitLayer, TrustedProxies, WhenUnavailable};
use std::net::SocketAddr;
use tower_service::Service;

const PROXY: Option<&str> = Some("10.0.0.1:4000");
const CLIENT: Option<&str> = Some("203.0.113.7:4000");

struct Response {
    status: u16,
    retry_after: Option<HeaderValue>,
    body: String,
}

async fn call(app: &Router, peer: Option<&str>, headers: &[(&str, &str)]) -> Response {
    let request =
        headers.iter().fold(Request::get("/"), |request, (name, value)| request.header(*name, *value));
    let mut request = request.body(Body::empty()).unwrap();
    if let Some(peer) = peer {
        request.extensions_mut().insert(ConnectInfo(peer.parse::<SocketAddr>().unwrap()));
    }
    let (parts, body) = app.clone().call(request).await.unwrap().into_parts();
    let body = String::from_utf8(axum::body::to_bytes(body, 4096).await.unwrap().into()).unwrap();
    Response { status: parts.status.as_u16(), retry_after: parts.headers.get("retry-after").cloned(), body }
}

fn echo_address() -> Router {
    Router::new().route("/", get(async |client: ClientAddress| client.to_string()))
}

fn plain() -> Router {
    Router::new().route("/", get(async || "ok"))
}

fn layer(fleet: &Fleet, hub: usize, limit: u32) -> RateLimitLayer {
    RateLimitLayer::new(fleet.hub(hub).rate_limiter("http", limit, DAY))
}

fn proxies() -> TrustedProxies {
    "10.0.0.0/8, 2001:db8:f::/48 192.0.2.1".parse().unwrap()
}

fn client(proxies: &TrustedProxies, peer: &str, lines: &[&[u8]]) -> String {
    let mut headers = HeaderMap::new();
    for line in lines {
        headers.append("x-forwarded-for", HeaderValue::from_bytes(line).unwrap());
    }
    proxies.client(peer.parse().unwrap(), &headers).to_string()
}

#[test]
fn client_is_the_rightmost_untrusted_address_in_any_notation() {
    let cases: [(&[&[u8]], &str); 16] = [
        (&[], "10.0.0.1"),
        (&[b"203.0.113.7"], "203.0.113.7"),
        (&[b"203.0.113.7:50312"], "203.0.113.7"),
        (&[b"198.51.100.1, 203.0.113.7,192.0.2.1:80 ,\t10.9.9.9"], "203.0.113.7"),
        (&[b"198.51.100.1", b"203.0.113.7", b"10.9.9.9"], "203.0.113.7"),
        (&[b"2001:db8::7, [2001:db8:f::1]"], "2001:db8::7"),
        (&[b"[2001:db8::7]"], "2001:db8::7"),
        (&[b"[2001:db8::7]:443"], "2001:db8::7"),
        (&[b"2001:db8::7:50312"], "2001:db8::7"),
        (&[b"::ffff:203.0.113.7, ::ffff:10.9.9.9"], "203.0.113.7"),
        (&[b"\xff\xfe, garbage, 203.0.113.7"], "203.0.113.7"),
        (&[b"203.0.113.7,, ", b""], "203.0.113.7"),
        (&[b"198.51.100.1, unknown"], "10.0.0.1"),
        (&[b"198.51.100.1, \xff, 10.9.9.9"], "10.9.9.9"),
        (&[b"10.8.8.8, 10.9.9.9"], "10.8.8.8"),
        (&[b"198.51.100.1, 11.0.0.0"], "11.0.0.0"),
    ];
    for (lines, expected) in cases {
        assert_eq!(client(&proxies(), "10.0.0.1", lines), expected, "{lines:?}");
        assert_eq!(client(&proxies(), "::ffff:10.0.0.1", lines), expected, "{lines:?}");
        assert_eq!(client(&proxies(), "192.0.2.2", lines), "192.0.2.2", "{lines:?}");
    }
}

#[test]
fn number_of_hops_selects_an_entry_whatever_the_addresses_are() {
    let lines: &[&[u8]] = &[b"\xff, 10.8.8.8, 203.0.113.7:50312", b"198.51.100.1"];
    let peer = "198.51.100.2";
    for (hops, expected) in [peer, "198.51.100.1", "203.0.113.7", "10.8.8.8", peer, peer].iter().enumerate() {
        assert_eq!(client(&TrustedProxies::hops(hops), peer, lines), *expected);
        assert_eq!(client(&hops.to_string().parse().unwrap(), peer, lines), *expected);
    }
    assert!("1, 10.0.0.0/8".parse::<TrustedProxies>().is_err());
}

#[test]
fn invalid_and_unbounded_proxy_ranges_are_refused() {
    for text in ["-1", "proxy", "10.0.0.0/33", "::1/129", "10.0.0.0/", "10.0.0.1:80", "0.0.0.0/0", "::/0"] {
        assert!(text.parse::<TrustedProxies>().unwrap_err().to_string().contains(text), "{text}");
    }
    let private = "private".parse().unwrap();
    assert_eq!(client(&private, "::1", &[b"172.32.0.1, 172.31.0.1, fd00::1"]), "172.32.0.1");
}

#[test]
fn proxy_that_is_untrusted_or_names_no_client_is_logged() {
    logs::capture();
    client(&TrustedProxies::default(), "172.17.0.1", &[b"203.0.113.7"]);
    assert_eq!(logs::count("behind 172.17.0.1"), 1);

    let cases: [(&str, &[&[u8]], &str); 2] = [
        ("10.0.0.1", &[b"203.0.113.7, 198.51.100.1"], "behind 198.51.100.1"),
        ("10.0.0.1", &[], "names no client"),
    ];
    for (peer, lines, warning) in cases {
        let proxies = proxies();
        for _ in 0..200 {
            client(&proxies, peer, lines);
            client(&proxies, peer, &[b"203.0.113.7"]);
        }
        assert_eq!(logs::count(warning), 0, "ordinary requests are in between");
        (0..100).for_each(|_| _ = client(&proxies, peer, lines));
        assert_eq!(logs::count(warning), 1);
    }
}

#[test]
fn balancer_that_appends_its_own_address_is_logged_after_a_few_clients() {
    logs::capture();
    let cases = [("2", "share one", 0), ("1", "`TrustedProxies::hops(2)`", 1), ("private", "add it to", 1)];
    for (setting, warning, expected) in cases {
        let proxies: TrustedProxies = setting.parse().unwrap();
        for number in 0..5 {
            let balancer = ["198.51.100.1", "2001:db8::1"][number % 2];
            let visitor = format!("203.0.113.{number}");
            let found = client(&proxies, "172.16.0.2", &[visitor.as_bytes(), balancer.as_bytes()]);
            assert_eq!(found, if expected == 0 { &visitor } else { balancer });
            // A health check.
            client(&proxies, "172.16.0.2", &[]);
        }
        assert_eq!(logs::count(warning), expected, "{setting}");
    }
}

#[test]
fn warnings_about_health_checks_do_not_hide_an_untrusted_proxy() {
    logs::capture();
    let proxies = proxies();
    (0..1000).for_each(|_| _ = client(&proxies, "10.0.0.1", &[]));
    for number in 0..5 {
        client(&proxies, "10.0.0.1", &[format!("203.0.113.{number}, 198.51.100.1").as_bytes()]);
    }
    assert_eq!(logs::count("behind 198.51.100.1"), 1);
}

#[test]
fn forged_entries_among_ordinary_requests_are_ignored_without_a_warning() {
    logs::capture();
    let proxies = TrustedProxies::hops(1);
    for number in 0..200 {
        let line = format!("192.0.2.{number}, 203.0.113.7");
        assert_eq!(client(&proxies, "10.0.0.1", &[line.as_bytes()]), "203.0.113.7");
        client(&proxies, "10.0.0.1", &[b"203.0.113.8"]);
    }
    assert_eq!(logs::count("share one"), 0);
}

#[test]
fn translated_and_tunneled_clients_have_one_key_for_each_ipv4_address() {
    let key = |text: &str| {
        let address = ClientAddress::from(text.parse::<std::net::IpAddr>().unwrap());
        assert_eq!(Ok(address.ip()), text.parse());
        address.as_ref().to_vec()
    };
    let nat64 = ["64:ff9b::192.0.2.33", "64:ff9b:1::192.0.2.33", "64:ff9b:1:fffe::192.0.2.33"];
    let tunnels = ["2001:0:c633:6401:8000:63bf:3fff:fdde", "2002:c000:221::1", "2002:c000:221:7::1"];
    for address in nat64.into_iter().chain(tunnels) {
        assert_eq!(key(address), key("192.0.2.33"), "{address}");
    }
    // 192.0.2.33 and 192.0.2.34, under NAT64 prefixes of 48, 56 and 64 bits.
    assert_ne!(key("64:ff9b:1:c000:2:2100::"), key("64:ff9b:1:c000:2:2200::"));
    assert_ne!(key("64:ff9b:1:c0:0:221::"), key("64:ff9b:1:c0:0:222::"));
    assert_ne!(key("64:ff9b:1:0:c0:2:2100:0"), key("64:ff9b:1:0:c0:2:2200:0"));

    assert_eq!(key("192.0.2.33"), [0xff, 4, 192, 0, 2, 33, 0, 0, 0, 0]);
    assert_eq!(key("2001:db8:1:2::192.0.2.33"), [0xff, 6, 0x20, 1, 0xd, 0xb8, 0, 1, 0, 2]);
    let translated = client(&proxies(), "64:ff9b::10.0.0.1", &[b"203.0.113.7"]);
    assert_eq!(translated, "64:ff9b::a00:1", "an embedded address does not make a sender trusted");
}

#[test]
fn instances_share_the_limit_of_an_address_and_round_retry_after_up() {
    fleet(1, 2, async |fleet| {
        let first = echo_address().layer(layer(fleet, 0, 1).trusted_proxies(proxies()));
        let second = echo_address().route_layer(layer(fleet, 1, 1)).layer(Extension(proxies()));
        let forwarded = |address| [("x-forwarded-for", address)];
        assert_eq!(call(&first, PROXY, &forwarded("203.0.113.7:1")).await.body, "203.0.113.7");
        fleet.world.sleep(1700 * MILLISECOND).await;
        let denied = call(&second, PROXY, &forwarded("203.0.113.7:2")).await;
        assert_eq!((denied.status, denied.retry_after), (429, Some(86_399.into())));
        assert_eq!(call(&second, CLIENT, &forwarded("198.51.100.1")).await.status, 429);

        assert_eq!(call(&second, PROXY, &forwarded("2001:db8::1")).await.body, "2001:db8::1");
        assert_eq!(call(&first, PROXY, &forwarded("2001:db8::ffff:0:0:2")).await.status, 429);
        assert_eq!(call(&first, PROXY, &forwarded("2001:db8:0:1::1")).await.status, 200);

        let address = ClientAddress::from("203.0.113.7".parse::<std::net::IpAddr>()?);
        fleet.hub(0).rate_limiter("http", 1, DAY).refund(address, 1).await?;
        assert_eq!(call(&first, CLIENT, &[]).await.status, 200);
        Ok(())
    });
}

#[test]
fn key_and_cost_come_from_the_request_and_cannot_bypass_the_limit() {
    fleet(1, 1, async |fleet| {
        let layer = layer(fleet, 0, 3)
            .key(|request| request.headers.get("key").cloned())
            .cost(|request| request.headers["cost"].to_str().unwrap().parse().unwrap())
            .when_unavailable(WhenUnavailable::Allow);
        let app = plain().layer(layer);
        let long = "x".repeat(2000);
        let cases = [("a", "2", 200), ("a", "2", 429), ("a", "1", 200), ("a", "0", 200), ("b", "4", 429)];
        for (key, cost, status) in cases.into_iter().chain([("203.0.113.7", "3", 200), (&long, "1", 400)]) {
            assert_eq!(
                call(&app, None, &[("key", key), ("cost", cost)]).await.status,
                status,
                "{key} {cost}"
            );
        }
        for status in [200, 429] {
            assert_eq!(call(&app, CLIENT, &[("cost", "3")]).await.status, status);
        }
        Ok(())
    });
}

#[test]
fn request_without_a_decision_is_rejected_or_allowed_as_chosen() {
    fleet(1, 1, async |fleet| {
        let strict = plain().layer(layer(fleet, 0, 1));
        let lenient = plain().layer(layer(fleet, 0, 1).when_unavailable(WhenUnavailable::Allow));
        fleet.stop(0).await?;
        fleet.world.sleep(SECOND).await;
        assert_eq!(call(&strict, CLIENT, &[]).await.status, 503);
        assert_eq!(call(&lenient, CLIENT, &[]).await.status, 200);
        Ok(())
    });
}

#[test]
fn misconfiguration_is_a_server_error_even_if_requests_may_pass() {
    logs::capture();
    fleet(1, 1, async |fleet| {
        let lenient = |limit| plain().layer(layer(fleet, 0, limit).when_unavailable(WhenUnavailable::Allow));
        for app in [lenient(1), echo_address()] {
            let response = call(&app, None, &[]).await;
            assert_eq!(response.status, 500);
            assert!(response.body.contains("into_make_service_with_connect_info"));
        }
        assert!(logs::contain("into_make_service_with_connect_info"));
        assert_eq!(call(&lenient(0), CLIENT, &[]).await.status, 500);
        Ok(())
    });
}
