//! Tests for `devts members`, `devts why` and `devts stats`.

use crate::cluster::{Member, command, devts, failure, json, text};
use devts::NodeId;
use devts::security::Keyring;
use devts::stats::PeerStats;
use devts_fixtures::nodes::Quiet;
use devts_harness::{free_port, run};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

/// Starts members 1 to 3, kills member 3, and returns the two survivors.
fn cluster() -> [Member; 2] {
    let first = Member::start(1, None);
    let [second, third] = [2, 3].map(|id| Member::start(id, Some(&first)));
    first.wait_for(3);
    second.wait_for(3);
    third.kill();
    first.wait_for(2);
    second.wait_for(2);
    [first, second]
}

#[test]
fn members_and_why_explain_a_failed_node() {
    let members = cluster();
    let port = &members[1].port();
    let list = text(&["members", port]);
    assert!(!list.contains('\x1b'), "unexpected colours in piped output: {list:?}");
    let line = |name: &str| list.lines().find(|line| line.starts_with(name)).unwrap().to_owned();
    assert!(line("n1 ").ends_with("member") && line("n3 ").contains("down for"), "{list}");
    assert_eq!(list.lines().count(), 4, "{list}");
    let why = text(&["why", port, "n3"]);
    assert!(why.contains("n3 at ") && why.contains("has been down for"), "{why}");
    assert!(why.contains("removed, because") && why.contains("of 2 observers"), "{why}");
    assert!(why.contains("Usually the process has exited") && why.contains("recorded by"), "{why}");
    assert!(text(&["why", port, "3"]).starts_with("n3 at "), "a bare node number must be accepted");
}

/// Each process that reuses a port is a separate node.
#[test]
fn port_selects_most_recent_process() {
    let first = Member::start(1, None);
    let mut last = Member::start(2, Some(&first));
    let address = last.address();
    for id in [3, 4] {
        last.block_on(last.node.stop()).unwrap();
        let again = devts::join(first.address(), Quiet).bind(address).node_id(NodeId::new(id).unwrap());
        last = Member::bound(again);
        first.wait_for(2);
    }
    last.block_on(last.node.stop()).unwrap();
    first.wait_for(1);
    let why = text(&["why", &first.port(), &address.port().to_string()]);
    assert!(why.starts_with("n4 at "), "{why}");
}

#[test]
fn commands_report_when_target_node_is_down() {
    let members = cluster();
    let port = &members[1].port();
    for command in [
        &["stats", port, "n3"][..],
        &["request", port, "order.placed", "{}", "--to", "3"],
        &["bench", port, "3"],
    ] {
        assert_eq!(
            failure(command),
            (4, "devts: n3 is down; run `devts why` for details\n".into()),
            "{command:?}"
        );
    }
}

/// JSON output, metrics and the live page show full hex ids, so users will paste them.
#[test]
fn full_hex_id_is_not_parsed_as_decimal() {
    let ten = Member::start(10, None);
    let sixteen = Member::start(16, Some(&ten));
    ten.wait_for(2);
    let stats = ["stats", &ten.port(), "0000000000000010"];
    assert!(text(&stats).starts_with("queues of n16"));
    sixteen.kill();
    ten.wait_for(1);
    assert_eq!(failure(&stats), (4, "devts: n16 is down; run `devts why` for details\n".into()));
}

#[test]
fn ambiguous_name_is_rejected_even_if_one_match_is_down() {
    let number = Member::start(1234, None);
    let random = Member::start(0x1234_0000_0000_0001, Some(&number));
    number.wait_for(2);
    random.kill();
    number.wait_for(1);
    let (code, error) = failure(&["stats", &number.port(), "1234"]);
    assert_eq!((code, error.contains("\"1234\" matches several nodes")), (4, true), "{error}");
    assert!(text(&["stats", &number.port(), "n1234"]).starts_with("queues of n1234"));
}

#[test]
fn commands_report_unresponsive_frozen_node() {
    for command in [
        &["stats", "--timeout", "1"][..],
        &["stats"], // the node is removed from the view before the timeout
        &["bench"],
    ] {
        let first = Member::start(1, None);
        let second = Member::start(2, Some(&first));
        first.wait_for(2);
        let _frozen = second.freeze();
        let expected = "devts: n2 does not answer; run `devts why` against another member\n";
        assert_eq!(failure(&[command, &[&first.port(), "2"]].concat()), (1, expected.into()), "{command:?}");
    }
}

/// Node 3 is removed from the view while the query to node 2, which is also frozen, is still pending.
#[test]
fn why_includes_changes_made_while_waiting_for_responses() {
    let first = Member::start(1, None);
    let [second, third] = [2, 3].map(|id| Member::start(id, Some(&first)));
    first.wait_for(3);
    second.wait_for(3);
    let _frozen = third.freeze();
    first.block_on(async {
        let is_silent = |peer: &PeerStats| {
            peer.node == third.id() && peer.silent.is_some_and(|time| time > Duration::from_secs(1))
        };
        while !first.stats().await.unwrap().peers.iter().any(is_silent) {
            first.sleep(Duration::from_millis(10)).await;
        }
    });
    let _second = second.freeze();
    let why = text(&["why", &first.port(), "3"]);
    assert!(why.contains("n3 at ") && why.contains("has been down for"), "{why}");
}

/// Other members cannot see that a node's disk or handlers are slow, so `why` must query the node itself.
#[test]
fn why_includes_warnings_logged_by_the_node() {
    let first = Member::start(1, None);
    let second = Member::start(2, Some(&first));
    first.wait_for(2);
    let turn = second.node.with(|_, _| std::thread::sleep(Duration::from_millis(1100)));
    second.block_on(turn).unwrap();
    let why = text(&["why", &first.port(), "n2"]);
    assert!(why.contains("added to the view") && why.contains("it warned: slow turn"), "{why}");
}

#[test]
fn joining_through_frozen_node_suggests_it_is_frozen() {
    let member = Member::start(1, None);
    let _frozen = member.freeze();
    let (code, error) = failure(&["members", &member.port(), "--timeout", "1"]);
    assert_eq!(code, 3, "{error}");
    assert!(error.contains("may be frozen") && error.contains("`devts why`"), "{error}");
    assert!(!error.contains("must_join"), "{error}");
}

#[test]
fn members_why_and_stats_support_json_output() {
    let members = cluster();
    let port = &members[0].port();
    let nodes = json(&["members", port]);
    let states: Vec<_> =
        nodes.as_array().unwrap().iter().map(|node| node["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["member", "member", "down"]);
    assert_eq!(nodes[2]["id"], "0000000000000003");
    let why = json(&["why", port, "n3"]);
    assert_eq!((why.as_array().unwrap().len(), &why[0]["state"]), (2, &"down".into()));
    assert!(
        why[0]["facts"]
            .as_array()
            .unwrap()
            .iter()
            .any(|fact| fact["text"].as_str().unwrap().contains("removed"))
    );
    let stats = json(&["stats", port, "n2"]);
    assert_eq!(stats["by"], "0000000000000002");
    assert!(stats["queues"].as_array().unwrap().iter().any(|queue| queue["name"] == "history"), "{stats}");
    assert!(stats["counters"]["links_up"].as_u64().unwrap() > 0, "{stats}");
}

#[test]
fn stats_defaults_to_member_at_address() {
    let members = cluster();
    assert!(text(&["stats", &members[1].port()]).starts_with("queues of n2"));
    let stats = text(&["stats", &members[1].port(), "n1"]);
    assert!(stats.starts_with("queues of n1"));
    let peers = stats.lines().skip_while(|line| !line.starts_with("peers of")).skip(1);
    let guests = peers.take_while(|line| !line.is_empty()).filter(|line| line.contains(" (guest) ")).count();
    assert_eq!(guests, 1, "{stats}");
}

/// Starts a TCP proxy to the member, like an SSH tunnel, and returns the proxy's port.
fn tunnel(to: &Member) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let to = to.address();
    let port = listener.local_addr().unwrap().port().to_string();
    std::thread::spawn(move || {
        for near in listener.incoming() {
            let near = near.unwrap();
            let far = TcpStream::connect(to).unwrap();
            for (mut from, mut into) in [(near.try_clone().unwrap(), far.try_clone().unwrap()), (far, near)] {
                std::thread::spawn(move || {
                    let _ = std::io::copy(&mut from, &mut into);
                    into.shutdown(Shutdown::Write)
                });
            }
        }
    });
    port
}

#[test]
fn stats_defaults_to_member_behind_tunnel() {
    let [first, second] = cluster();
    for (member, name) in [(&first, "n1"), (&second, "n2")] {
        assert!(text(&["stats", &tunnel(member)]).starts_with(&format!("queues of {name}")));
    }
}

#[test]
fn nodes_can_be_selected_by_host_name_and_port() {
    let [first, second] = cluster();
    for name in ["localhost", "LOCALHOST", "127.0.0.1", "tcp://127.0.0.1"] {
        let why = text(&["why", &first.port(), &format!("{name}:{}", second.port())]);
        assert!(why.starts_with("n2 at "), "{name}: {why}");
    }
    let unknown = format!("{}:2233", "x".repeat(64)); // an oversized label fails without a DNS query
    let (code, error) = failure(&["why", &first.port(), &unknown]);
    assert_eq!((code, error.contains(&format!("cannot resolve {unknown}: "))), (4, true), "{error}");
}

/// A process that restarts on the same port is a new node.
#[test]
fn address_selects_current_member_over_previous_processes() {
    let [first, second] = cluster();
    let port = second.port();
    let address = second.address();
    second.kill();
    first.wait_for(1);
    let again = devts::join(first.address(), Quiet).bind(address).node_id(NodeId::new(4).unwrap());
    let _again = Member::bound(again);
    first.wait_for(2);
    first.wait_until_ready();
    let output = devts(&["why", &first.port(), &port]);
    let [why, others] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(why.starts_with(&format!("n4 at {address} ")), "{why}");
    assert!(others.contains(&format!("n2 at {address} (down for ")), "{others}");
    assert!(
        text(&["stats", &first.port(), &port]).starts_with("queues of n4"),
        "the port must select the current member"
    );
}

#[test]
fn members_omits_a_failed_node_that_a_restart_has_replaced() {
    let [first, second] = cluster();
    let address = second.address();
    second.kill();
    first.wait_for(1);
    let _again =
        Member::bound(devts::join(first.address(), Quiet).bind(address).node_id(NodeId::new(4).unwrap()));
    first.wait_for(2);
    let is_listed =
        |options: &[&str]| text(&[&["members", &first.port()], options].concat()).contains("\nn2 ");
    assert_eq!([is_listed(&[]), is_listed(&["--nodes"]), is_listed(&["--all"])], [false, true, true]);
}

#[test]
fn downtime_is_unknown_to_member_that_joined_later() {
    let [first, _second] = cluster();
    let newcomer = Member::start(4, Some(&first));
    let list = text(&["members", &newcomer.port()]);
    assert!(list.contains("  down since before n4 joined\n"), "{list}");
    assert!(text(&["members", &first.port()]).contains("  down for "));
}

#[test]
fn command_leaves_no_guest_entry_behind() {
    let [first, second] = cluster();
    text(&["members", &first.port()]);
    first.wait_for(2);
    second.wait_for(2);
    assert_eq!(
        text(&["members", &first.port(), "--all"]).lines().count(),
        4,
        "guests that have left must not be listed"
    );
}

#[test]
fn exit_codes_distinguish_failure_causes() {
    let member = Member::start(7, None);
    let (code, error) = failure(&["why", &member.port(), "5c1e"]);
    assert_eq!(code, 4, "{error}");
    assert!(error.contains("5c1e") && error.contains("n7 at 127.0.0.1:"), "{error}");

    let free = format!("127.0.0.1:{}", free_port().unwrap());
    let (code, error) = failure(&["members", &free]);
    assert_eq!(code, 3, "{error}");
    assert!(error.contains(&free) && error.contains("cluster port"), "{error}");

    let (code, error) = failure(&["members", &member.port(), "--cluster", "orders"]);
    assert_eq!(code, 3, "{error}");
    assert!(error.contains("orders"), "{error}");

    let (code, error) = failure(&["watch", &member.port(), "--events", "Order"]);
    assert_eq!((code, error.contains("Order")), (1, true), "{error}");

    for text in ["", "foo:bar", "10.1", "99999", "http://foo:2233", "2233,foo:0"] {
        let (code, error) = failure(&["members", text]);
        assert_eq!((code, error.contains("invalid address") && error.contains(text)), (2, true), "{error}");
    }

    let (code, error) = failure(&["members"]);
    assert_eq!((code, error.contains("<ADDR>")), (2, true), "{error}");
}

#[test]
fn encrypted_cluster_requires_key() {
    let file = std::env::temp_dir().join(format!("devts-look-{}", std::process::id()));
    std::fs::write(&file, Keyring::generate().unwrap()).unwrap();
    let member = Member::of(devts::join((), Quiet).security(Keyring::from_file(&file).unwrap()));
    let (code, error) = failure(&["members", &member.port()]);
    assert_eq!((code, error.contains("--key FILE")), (3, true), "{error}");
    let list = text(&["members", &member.port(), "--key", file.to_str().unwrap()]);
    assert!(list.contains("quiet"), "{list}");
    std::fs::remove_file(&file).unwrap();
}

#[test]
fn missing_key_error_names_the_option_and_no_rust_api() {
    let key: Keyring = Keyring::generate().unwrap().parse().unwrap();
    let member = Member::of(devts::join((), Quiet).cluster("shop").security(key));
    let expected = "it requires a cluster key; pass `--key FILE`, or set DEVTS_KEYS or DEVTS_KEY_FILE\n";
    // The cluster name is correct in both cases, so the error must not blame its variable.
    let with_option = run(&mut command(&["members", &member.port(), "--cluster", "shop"]));
    let with_variable = run(command(&["members", &member.port()]).env("DEVTS_CLUSTER", "shop"));
    for output in [with_option.unwrap(), with_variable.unwrap()] {
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(3), "{error}");
        assert!(error.ends_with(expected), "{error}");
        assert!(!error.contains("security") && !error.contains("Keyring"), "{error}");
    }
}

/// The service in `examples/deploy` uses the same variables, so the command needs no options in its
/// environment.
#[test]
fn key_and_cluster_name_are_read_from_environment() {
    let file = std::env::temp_dir().join(format!("devts-look-settings-{}", std::process::id()));
    std::fs::write(&file, Keyring::generate().unwrap()).unwrap();
    let security = Keyring::from_file(&file).unwrap();
    let member = Member::of(devts::join((), Quiet).cluster("store").security(security));
    let run = |cluster: &str, options: &[&str]| {
        let mut command = command(&[&["members", &member.port()], options].concat());
        let output = run(command.env("DEVTS_KEY_FILE", &file).env("DEVTS_CLUSTER", cluster)).unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let (code, list) = run("store\r", &[]);
    assert_eq!((code, list.contains("quiet")), (Some(0), true), "{list}");
    assert_eq!(run("\"store\"", &[]).0, Some(0), "`docker run --env-file` leaves the quotes in");
    let (code, error) = run("orders", &[]);
    assert_eq!((code, error.contains("read from DEVTS_CLUSTER")), (Some(3), true), "{error}");
    assert_eq!(run("orders", &["--cluster", "store"]), (Some(0), list), "options override the environment");
    std::fs::remove_file(&file).unwrap();
}

#[test]
fn key_in_environment_takes_precedence_over_other_variables() {
    let key = Keyring::generate().unwrap();
    let member = Member::of(devts::join((), Quiet).security(key.parse::<Keyring>().unwrap()));
    let run = |keys: &str| {
        let mut command = command(&["members", &member.port()]);
        command
            .env("DEVTS_KEYS", keys)
            .env("DEVTS_KEY_FILE", "missing.keys")
            .env("DEVTS_CA_FILE", "missing.pem");
        let output = run(&mut command).unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(run(&format!("'{key}'\r")), (Some(0), String::new()));
    for (keys, variable) in [("nonsense", "DEVTS_KEYS"), ("\"\"", "DEVTS_KEY_FILE")] {
        let (code, error) = run(keys);
        assert_eq!((code, error.contains(&format!("{variable} cannot be used"))), (Some(1), true), "{error}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn host_name_selects_the_only_node_on_that_host() {
    let first = Member::start(1, None);
    let second = Member::bound(
        devts::join(first.address(), Quiet).node_id(NodeId::new(2).unwrap()).bind("127.0.0.2:0"),
    );
    first.wait_for(2);
    let port = &first.port();
    assert!(text(&["stats", port, "localhost"]).starts_with("queues of n1"));
    assert!(text(&["why", port, "127.0.0.2"]).starts_with("n2 at "));
    let third = Member::start(3, Some(&second));
    first.wait_for(3);
    let (code, error) = failure(&["stats", port, "127.0.0.1"]);
    assert_eq!((code, error.contains("matches several nodes: n1 at ")), (4, true), "{error}");
    third.kill();
}

/// A link-local address is unusable without its interface. The test is skipped on machines without IPv6.
#[cfg(target_os = "linux")]
#[test]
fn a_link_local_address_keeps_its_interface() {
    let all = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    let Some(line) = all.lines().find(|line| line.starts_with("fe80")) else { return };
    let ip = line.split_whitespace().next().unwrap();
    let interface = line.split_whitespace().last().unwrap();
    let ip = std::net::Ipv6Addr::from(u128::from_str_radix(ip, 16).unwrap());
    let file = std::env::temp_dir().join(format!("devts-look-local-{}", std::process::id()));
    std::fs::write(&file, Keyring::generate().unwrap()).unwrap();
    let joining = devts::join((), Quiet).security(Keyring::from_file(&file).unwrap());
    let member = Member::bound(joining.bind(format!("{ip}%{interface}:0")));
    let address = format!("{ip}%{interface}:{}", member.port());
    let list = text(&["members", &address, "--key", file.to_str().unwrap()]);
    assert!(list.contains("quiet"), "{list}");
    std::fs::remove_file(&file).unwrap();
}

#[test]
fn cluster_with_certificates_requires_client_certificate() {
    let directory = std::env::temp_dir().join(format!("devts-look-certificates-{}", std::process::id()));
    let [authority, certificate, key] = ["ca.pem", "own.pem", "own.key"].map(|name| directory.join(name));
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let [root, own] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
    let root = rcgen::CertifiedIssuer::self_signed(params, root).unwrap();
    let signed = rcgen::CertificateParams::new(["a.example".into()]).unwrap().signed_by(&own, &root).unwrap();
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(&authority, root.pem()).unwrap();
    std::fs::write(&certificate, signed.pem()).unwrap();
    std::fs::write(&key, own.serialize_pem()).unwrap();
    let loaded = devts::security::Certificates::from_files(&authority, &certificate, &key).unwrap();
    let member = Member::of(devts::join((), Quiet).security(loaded));
    let (code, error) = failure(&["members", &member.port()]);
    assert_eq!((code, error.contains("--certificates")), (3, true), "{error}");
    assert!(!error.contains("security"), "the error must not name a Rust API: {error}");
    let [authority, certificate, key] = [&authority, &certificate, &key].map(|path| path.to_str().unwrap());
    let list = text(&["members", &member.port(), "--certificates", authority, certificate, key]);
    assert!(list.contains("quiet"), "{list}");
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn stats_responds_while_node_is_busy() {
    let member = Member::start(1, None);
    let node = member.node.clone();
    member.spawn(async move {
        let turn = node.call(|_, cx| Box::pin(cx.sleep(Duration::from_secs(600))));
        assert!(turn.await.is_err(), "the turn must outlast the test");
    });
    assert!(text(&["stats", &member.port()]).starts_with("queues of n1"));
}

#[test]
fn completion_script_contains_commands_and_flags() {
    let script = text(&["completions", "bash"]);
    assert!(["members", "why", "--watch", "--json"].iter().all(|word| script.contains(word)));
}
