//! Starts one instance, or three on this machine.

use devts::{Error, Process, Result};
use devts_etcd::api;
use devts_etcd::machine::Engine;
use devts_store::Store;
use std::env;
use tokio::process::Command;

const USAGE: &str = "usage: devts-etcd [ADDRESS], or devts-etcd three";

#[tokio::main]
async fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info"));
    match env::args().nth(1).as_deref().unwrap_or("127.0.0.1:2379") {
        "three" => start_three().await,
        address => start_one(address.parse().map_err(|_| Error::msg(USAGE))?).await,
    }
}

async fn start_one(address: std::net::SocketAddr) -> Result {
    let process = Process::from_env()?;
    let engine = Engine::open(&process.path("etcd")?)?;
    let store = process.join(Store::on(process.disk("raft")?).disk_machine(engine.clone())).await?;
    process.run_until(api::serve(address, store.into(), engine, process.shutdown_signal())).await
}

/// Runs three child processes until Ctrl-C, which kills them.
async fn start_three() -> Result {
    let mut children = Vec::new();
    for number in 1..=3 {
        let mut command = Command::new(env::current_exe()?);
        command.arg(format!("127.0.0.1:{number}2379")).kill_on_drop(true);
        command
            .env("DEVTS_SEEDS", "127.0.0.1:12380,127.0.0.1:22380,127.0.0.1:32380")
            .env("DEVTS_EXPECT", "3");
        command.env("DEVTS_BIND", format!("127.0.0.1:{number}2380"));
        children.push(command.env("DEVTS_DATA", format!("devts-data/{number}")).spawn()?);
    }
    let exited = async {
        for child in &mut children {
            _ = child.wait().await;
        }
    };
    tokio::select! {
        biased;
        () = devts::ctrl_c() => Ok(()),
        () = exited => Err(Error::msg("all three instances have exited: see their errors above")),
    }
}
