//! The `DEVTS_*` variables: their defaults, the ways people write them, and their errors.

use super::Cache;
use crate::common::ArcRuntime;
use devts::__private::health::only_reports;
use devts::Process;
use devts::security::Keyring;
use devts_fixtures::with_world;
use std::path::Path;

in_virtual_time!(
    process_without_variables_runs_alone,
    quotes_spaces_and_line_ends_are_ignored,
    join_errors_name_the_variable,
    later_nodes_inherit_whether_they_may_bootstrap,
    later_nodes_inherit_the_zone_and_whether_they_may_vote,
    instance_starts_alone_with_an_automatic_address,
);

fn process(variables: &[(&str, &str)]) -> Process {
    Process::from_vars(variables.iter().copied()).unwrap()
}

async fn process_without_variables_runs_alone(runtime: ArcRuntime) {
    let empty = ["DEVTS_SEEDS", "DEVTS_EXPECT", "DEVTS_BIND", "DEVTS_KEY_FILE", "DEVTS_KEYS", "DEVTS_DATA"];
    for variables in
        [vec![], empty.map(|name| (name, "")).to_vec(), empty.map(|name| (name, "\"\"\r")).to_vec()]
    {
        let process = process(&variables).with_runtime(runtime.clone());
        assert_eq!(process.path("store").unwrap(), Path::new("devts-data").join("store"));
        let node = process.join(Cache).await.unwrap();
        assert!(node.address().ip().is_loopback());
        assert_eq!(node.expected(), 1);
        process.stop().await.unwrap();
    }
}

async fn quotes_spaces_and_line_ends_are_ignored(runtime: ArcRuntime) {
    let key = Keyring::generate().unwrap();
    let plain =
        [("DEVTS_EXPECT", "1"), ("DEVTS_BIND", "127.0.0.1"), ("DEVTS_CLUSTER", "shop"), ("DEVTS_KEYS", &key)];
    let founder = process(&plain);
    founder.join(Cache).runtime(runtime.clone()).await.unwrap();

    let quoted = process(&[
        ("DEVTS_SEEDS", "\"127.0.0.1, 127.0.0.1:2234\"\r"),
        ("DEVTS_EXPECT", " \"2\"\r"),
        ("DEVTS_BIND", "'127.0.0.1:2234'"),
        ("DEVTS_ADVERTISE", "\"127.0.0.1\""),
        ("DEVTS_CLUSTER", "\"shop\"\r"),
        ("DEVTS_KEYS", &format!("\"{key}\"\r\n")),
        ("DEVTS_DATA", "\"/var/lib/my shop\" "),
    ])
    .with_runtime(runtime.clone());
    assert_eq!(quoted.data_dir().unwrap(), Path::new("/var/lib/my shop"));
    let node = quoted.join(Cache).await.unwrap();
    assert_eq!((node.view().len(), node.expected(), node.address().port()), (2, 2, 2234));
    quoted.stop().await.unwrap();
    founder.stop().await.unwrap();
}

async fn later_nodes_inherit_whether_they_may_bootstrap(runtime: ArcRuntime) {
    for is_allowed in [true, false] {
        let process = process(&[]);
        let first = process.join(Cache).bootstrap(is_allowed).runtime(runtime.clone()).await.unwrap();
        let later = process.join(Cache).await.unwrap();
        assert_eq!([first.may_bootstrap(), later.may_bootstrap()], [is_allowed; 2]);
        process.stop().await.unwrap();
    }
}

async fn later_nodes_inherit_the_zone_and_whether_they_may_vote(runtime: ArcRuntime) {
    let process =
        process(&[("DEVTS_VOTE", "Never"), ("DEVTS_HEALTH", "report"), ("DEVTS_ZONE", " \"Zürich 1\"\r")]);
    let first = process.join(Cache).runtime(runtime).await.unwrap();
    let later = process.join(Cache).await.unwrap();
    for node in [first, later] {
        assert_eq!((node.may_vote(), node.zone()), (false, Some("Zürich 1")));
        assert!(only_reports(&node));
    }
    let own = process.join(Cache).vote(true).zone("b").enforce_health(true).await.unwrap();
    assert!(!only_reports(&own));
    assert_eq!((own.may_vote(), own.zone()), (true, Some("b")));
    let error = process.join(Cache).zone("").await.unwrap_err().to_string();
    assert!(error.starts_with("`zone` must be a name of 1 to 64 bytes"), "{error}");
    process.stop().await.unwrap();
}

async fn instance_starts_alone_with_an_automatic_address(runtime: ArcRuntime) {
    for (advertise, port) in [("auto", 2233), ("auto:2234", 2234)] {
        let process = process(&[
            ("DEVTS_SEEDS", "2233,2234,2235"),
            ("DEVTS_EXPECT", "3"),
            ("DEVTS_ADVERTISE", advertise),
            ("DEVTS_START_ALONE", "true"),
        ]);
        let node = process.join(Cache).runtime(runtime.clone()).await.unwrap();
        assert_eq!(node.address(), ([127, 0, 0, 1], port).into());
        assert_eq!((node.expected(), node.may_bootstrap()), (3, false));
        process.stop().await.unwrap();
    }
}

async fn join_errors_name_the_variable(runtime: ArcRuntime) {
    let key = Keyring::generate().unwrap();
    let cases: [(&[(&str, &str)], &str); 6] = [
        (&[("DEVTS_SEEDS", "2231,2232,2233"), ("DEVTS_EXPECT", "3")], "`DEVTS_BIND` must be set"),
        (
            &[("DEVTS_SEEDS", "a:2233,b:2233")],
            "`DEVTS_KEY_FILE` must be set, because a:2233 is not a loopback",
        ),
        (&[("DEVTS_BIND", "0.0.0.0:2233")], "`DEVTS_KEY_FILE` must be set"),
        (&[("DEVTS_BIND", "10.0.0.7:2233")], "`DEVTS_KEY_FILE` must be set"),
        (
            &[("DEVTS_SEEDS", "a"), ("DEVTS_BIND", "0.0.0.0:2233"), ("DEVTS_KEYS", &key)],
            "`DEVTS_ADVERTISE` must be set",
        ),
        (
            &[("DEVTS_SEEDS", "2233"), ("DEVTS_BIND", "2233"), ("DEVTS_EXPECT", "9999")],
            "`DEVTS_EXPECT` must be at most",
        ),
    ];
    for (variables, expected) in cases {
        let error = process(variables).join(Cache).runtime(runtime.clone()).await.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{variables:?}: {error}");
    }
}

#[test]
fn invalid_variables_are_named() {
    let long_name = "n".repeat(256);
    let cases: [(&[(&str, &str)], &str); 19] = [
        (&[("DEVTS_HEALTH", "off")], "DEVTS_HEALTH is \"off\": set it to `enforce` or `report`"),
        (&[("DEVTS_VOTES", "never")], "DEVTS_VOTES is not a setting of devts: rename it to DEVTS_VOTE"),
        (&[("DEVTS_VOTE", "no")], "DEVTS_VOTE is \"no\": set it to `auto` or `never`"),
        (&[("DEVTS_ZONE", "$(ZONE)")], "DEVTS_ZONE is \"$(ZONE)\": set it to a name"),
        (&[("DEVTS_ZONE", "a\nb")], "DEVTS_ZONE is \"a\\nb\": set it to a name"),
        (&[("DEVTS_START_ALONE", "maybe")], "DEVTS_START_ALONE is \"maybe\""),
        (&[("DEVTS_SEEDS", ""), ("DEVTS_ADVERTISE", "a:2233")], "DEVTS_SEEDS is not set, although"),
        (&[("DEVTS_SEEDS", "a:2233,http://b:2233")], "DEVTS_SEEDS is invalid: \"http://b:2233\" is a URL"),
        (&[("DEVTS_SEEDS", "a:0")], "DEVTS_SEEDS is invalid: \"a:0\""),
        (&[("DEVTS_EXPECT", "three")], "DEVTS_EXPECT is \"three\": set it to the number of instances"),
        (&[("DEVTS_EXPECT", "0")], "DEVTS_EXPECT is \"0\""),
        (&[("DEVTS_EXPECT", "3")], "DEVTS_SEEDS is not set, but DEVTS_EXPECT is 3"),
        (&[("DEVTS_BIND", "a:99999")], "DEVTS_BIND is invalid: \"a:99999\" does not end with a port"),
        (&[("DEVTS_ADVERTISE", "${HOST}:2233")], "DEVTS_ADVERTISE is invalid"),
        (&[("DEVTS_CLUSTER", &long_name)], "DEVTS_CLUSTER is longer than 255 bytes"),
        (&[("DEVTS_KEYS", "hunter2")], "DEVTS_KEYS cannot be used"),
        (&[("DEVTS_KEY_FILE", "no/such/file")], "DEVTS_KEY_FILE cannot be used"),
        (&[("DEVTS_KEYS", "a"), ("DEVTS_KEY_FILE", "b")], "DEVTS_KEY_FILE and DEVTS_KEYS are both set"),
        (&[("DEVTS_CA_FILE", "a"), ("DEVTS_CERT_FILE", "b")], "DEVTS_CERT_KEY_FILE is not set"),
    ];
    for (variables, expected) in cases {
        let error = Process::from_vars(variables.iter().copied()).unwrap_err();
        assert!(error.to_string().starts_with(expected), "{variables:?}: {error}");
        assert!(expected.starts_with(error.variable()));
        assert!(!format!("{error:?}").contains("hunter2"), "errors must not leak secrets");
    }
}

#[test]
fn path_needs_a_data_directory_in_a_cluster_and_stays_inside_it() {
    let clustered = process(&[("DEVTS_SEEDS", "a,b,c")]);
    let error = clustered.path("store").unwrap_err().to_string();
    assert!(error.starts_with("DEVTS_DATA is not set") && error.ends_with("unset DEVTS_SEEDS"), "{error}");
    let (_, hint) = error.split_once("such as ").unwrap();
    assert!(Path::new(hint).is_absolute(), "the example must be a path of this system: {error}");
    let data = devts_harness::Directory::new("clustered");
    let clustered = clustered.with_data(data.path());
    assert_eq!(clustered.path("store").unwrap(), data.path().join("store"));
    for name in ["", ".", "../store", "/store"] {
        clustered.path(name).unwrap_err();
    }
}

#[test]
fn temporary_directory_lasts_until_the_nodes_have_stopped() {
    crate::common::tokio(|runtime| {
        Box::pin(async move {
            let process = Process::temporary().unwrap();
            let directory = process.path("ledger").unwrap();
            let ledger = process.join(crate::common::Ledger::default()).data(&directory).await.unwrap();
            drop(process);
            assert!(directory.exists());
            ledger.stop().await.unwrap();
            crate::common::until(&runtime, async || !directory.exists()).await;
        })
    });
}

#[test]
fn guest_without_the_key_of_its_cluster_is_told_which_variable_to_set() -> devts::Result {
    with_world(1, async |world| {
        let key: Keyring = Keyring::generate()?.parse()?;
        devts::join((), Cache).bind(4000).security(key).runtime(world.machine("n1")).await?;
        let script = Process::from_vars([("DEVTS_SEEDS", "n1:4000")])?.with_runtime(world.machine("n2"));
        let error = script.join_as_guest(Cache).await.unwrap_err().to_string();
        assert!(error.contains("DEVTS_KEY_FILE") && !error.contains(".security("), "{error}");
        Ok(())
    })
}
