//! Tests `devts init` against instances that have a key, and so do not start without it.

use crate::cluster::{Member, devts, free_address, text};
use devts::Process;
use devts_nodes::store::{Store, StoreHandle};
use std::path::{Path, PathBuf};
use std::process::Output;

/// A key, and the volumes of the instances that use it.
struct Deployment {
    root: PathBuf,
    key: String,
}

impl Deployment {
    fn new(name: &str) -> Deployment {
        let root = std::env::temp_dir().join(format!("devts-cli-init-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&root).unwrap();
        let key = root.join("cluster.key").display().to_string();
        text(&["keygen", &key]);
        Deployment { root, key }
    }

    /// Starts the only instance, with a store in the directory `volume`.
    fn start(&self, volume: &str) -> Member<Store> {
        let data = self.root.join(volume);
        std::fs::create_dir_all(&data).unwrap();
        let variables = [
            ("DEVTS_BIND", free_address().to_string()),
            ("DEVTS_EXPECT", "1".into()),
            ("DEVTS_KEY_FILE", self.key.clone()),
            ("DEVTS_DATA", data.display().to_string()),
        ];
        let process = Process::from_vars(variables).unwrap();
        Member::bound(process.join(Store::on(devts::rt::directory(&data.join("store")).unwrap())))
    }

    /// Runs a command, and returns its exit code and all of its output.
    fn run(&self, command: &[&str], member: &Member<Store>, options: &[&str]) -> (i32, String) {
        let address = member.address().to_string();
        let Output { status, stdout, stderr } =
            devts(&[command, &[&address, "--key", &self.key], options].concat());
        (status.code().unwrap(), String::from_utf8([stdout, stderr].concat()).unwrap())
    }

    fn init(&self, member: &Member<Store>, options: &[&str]) -> (i32, String) {
        self.run(&["init"], member, options)
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.root);
    }
}

fn client(member: &Member<Store>) -> StoreHandle {
    member.node.clone().into()
}

fn has_greeting(member: &Member<Store>) -> bool {
    member.block_on(client(member).get("greeting")).unwrap().is_some()
}

fn stop(member: Member<Store>) {
    member.block_on(member.node.stop()).unwrap();
}

/// Creates a cluster on the volume `1`, writes to it, and returns its instance and its id.
fn created(deployment: &Deployment) -> (Member<Store>, String) {
    let member = deployment.start("1");
    let (code, printed) = deployment.init(&member, &[]);
    let id = printed
        .strip_prefix("created the cluster ")
        .and_then(|rest| rest.strip_suffix("\ncreated raft-store\n"));
    assert!(code == 0 && id.is_some(), "{printed}");
    member.block_on(client(&member).put("greeting", "hello").into_future()).unwrap();
    (member, id.unwrap().into())
}

#[test]
fn waiting_instance_names_the_command_that_creates_its_cluster() {
    let deployment = Deployment::new("waiting");
    stop(deployment.start("1")); // what a waiting instance leaves on its disk is not data
    let member = deployment.start("1");
    let command = format!("devts init {} --key {}", member.address(), deployment.key);
    let (code, status) = deployment.run(&["store", "status"], &member, &[]);
    assert!(code != 0 && status.contains(&format!("`{command}`")), "{status}");

    text(&Vec::from_iter(command.split(' ').skip(1)));
    assert!(!has_greeting(&member));
}

#[test]
fn init_changes_nothing_on_a_cluster_that_exists() {
    let deployment = Deployment::new("repeated");
    let (member, id) = created(&deployment);
    let unchanged = (0, format!("the cluster {id} already exists\nunchanged: raft-store\n"));
    assert_eq!(deployment.init(&member, &[]), unchanged);
    assert_eq!(deployment.init(&member, &["--kind", "raft-store"]), unchanged);
    stop(member);

    let member = deployment.start("1");
    assert!(has_greeting(&member));
    let report: serde_json::Value = serde_json::from_str(&deployment.init(&member, &["--json"]).1).unwrap();
    let expected = serde_json::json!({
        "id": id, "is_new": false, "created": [], "resumed": [], "existing": ["raft-store"], "waiting": {}
    });
    assert_eq!(report, expected);
}

/// Deletes everything in a store's directory but the cluster's record.
fn lose_data(directory: &Path) {
    for entry in std::fs::read_dir(directory).unwrap().map(Result::unwrap) {
        if entry.file_name() != "devts.cluster" {
            std::fs::remove_file(entry.path()).unwrap();
        }
    }
}

#[test]
fn lost_kind_starts_empty_only_if_it_is_named() {
    let deployment = Deployment::new("lost");
    let (member, id) = created(&deployment);
    stop(member);
    lose_data(&deployment.root.join("1/store"));

    let member = deployment.start("1");
    let (code, printed) = deployment.init(&member, &[]);
    assert!(code == 7 && printed.starts_with(&format!("the cluster {id} already exists\n")), "{printed}");
    assert!(printed.contains("the data of `raft-store` is missing") && printed.contains("--kind raft-store"));

    let (code, printed) = deployment.init(&member, &["--kind", "raft-stor"]);
    assert!(code != 0 && printed.contains("These kinds do: raft-store"), "{printed}");
    assert_eq!(deployment.init(&member, &["--kind", "raft-store"]), (0, "created raft-store\n".into()));
    assert!(!has_greeting(&member));
}
