//! Tests the commands on clusters with named maps.

use crate::cluster::{Member, failure, json, text};
use devts::Process;
use devts_nodes::store::Store;
use devts_nodes::{Kv, KvHandle};

#[test]
fn commands_keep_named_maps_apart() {
    let process = Process::temporary().unwrap();
    let unnamed = Member::of(process.join(Kv::default()));
    let carts = KvHandle::from(unnamed.add(process.join(Kv::default()).name("carts")));
    unnamed.wait_for(2);
    let port = &unnamed.port();
    text(&["kv", "put", port, "ada", "session"]);
    text(&["kv", "put", port, "ada", "tea", "--map", "carts"]);
    assert_eq!(unnamed.block_on(carts.get("ada")).unwrap().unwrap(), "tea");
    assert_eq!(text(&["kv", "scan", port]), "ada\tsession\n");
    assert_eq!(text(&["kv", "--map", "carts", "scan", port]), "ada\ttea\n");
    assert_eq!(text(&["kv", "get", port, "ada", "--via", "kv#carts"]), "tea\n");
    assert!(text(&["members", port]).contains("kv, kv#carts"));

    let (code, error) = failure(&["kv", "scan", port, "--map", "cart"]);
    assert_eq!((code, error.contains("its named maps are `carts`")), (4, true), "{error}");
    let (_, error) = failure(&["kv", "scan", port, "--map", "carts", "--via", "kv"]);
    assert!(error.contains("not the map `carts`"), "{error}");
    assert_eq!(failure(&["kv", "scan", port, "--map", "carts", "--store"]).0, 2);

    let file = &process.data_dir().unwrap().join("backup").display().to_string();
    text(&["backup", port, file]);
    text(&["kv", "put", port, "ada", "rice", "--map", "carts"]);
    let restored = json(&["restore", port, file, "--replace"]);
    assert_eq!(restored["keys"], 2);
    assert_eq!((&restored["maps"][1]["kind"], &restored["maps"][1]["keys"]), (&"kv#carts".into(), &1.into()));
    assert_eq!(text(&["kv", "get", port, "ada", "--map", "carts"]), "tea\n");
}

/// The store must not become the default, because a write that was meant for the named map would go there.
#[test]
fn cluster_with_only_named_maps_needs_a_name() {
    let process = Process::temporary().unwrap();
    let carts = Member::of(process.join(Kv::default()).name("carts"));
    carts.add(process.join(Store::on(devts::rt::directory(&process.path("store").unwrap()).unwrap())));
    let (code, error) = failure(&["kv", "put", &carts.port(), "ada", "tea"]);
    assert_eq!(code, 4);
    assert!(error.contains("only named maps (`carts`); select one with `--map NAME`"), "{error}");
    assert!(error.contains("`--store`"), "{error}");
}
