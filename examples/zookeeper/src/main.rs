//! Starts one instance, or three on this machine.

use anyhow::{Context, Result, bail};
use devts::{Process, Tokio};
use devts_example_server::connections::Connections;
use devts_store::Store;
use devts_zookeeper::server;
use devts_zookeeper::tree::Tree;
use std::env;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, lookup_host};
use tokio::process::Command;
use tokio_util::task::AbortOnDropHandle;

const USAGE: &str = "usage: devts-zookeeper [HOST:PORT], or devts-zookeeper three";
/// ZooKeeper's default for `maxClientCnxns`.
const CONNECTIONS_PER_HOST: usize = 60;

#[tokio::main]
async fn main() -> Result<()> {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("info"));
    match env::args().nth(1).as_deref().unwrap_or("127.0.0.1:2181") {
        "three" => start_three().await,
        "-h" | "--help" => {
            println!("{USAGE}");
            Ok(())
        }
        address => start_one(lookup_host(address).await.context(USAGE)?.next().context(USAGE)?).await,
    }
}

async fn start_one(address: SocketAddr) -> Result<()> {
    let connections_per_host = match env::var("MAX_CLIENT_CNXNS") {
        Ok(count) if !count.is_empty() => {
            count.parse().context("MAX_CLIENT_CNXNS must be a number, or 0 for no limit")?
        }
        _ => CONNECTIONS_PER_HOST,
    };
    // The clients fail over by themselves, so a stop has no load balancer to wait for.
    let process = Process::from_env()?.with_drain_timeout(Duration::ZERO);
    let store = process.join(Store::on(process.disk("zookeeper")?).machine::<Tree>()).await?;
    let serve = async {
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
        log::info!("listening for clients on {address}");
        let connections = Connections::new(Arc::new(Tokio::current()?));
        // On the main thread, each batch of changes would have to wake a further thread.
        let server = tokio::spawn(server::serve(listener, store.into(), connections, connections_per_host));
        tokio::select! {
            ended = AbortOnDropHandle::new(server) => ended.context("the server has failed"),
            () = process.shutdown_signal() => Ok(()),
        }
    };
    process.run_until(serve).await
}

/// Runs three child processes until Ctrl-C, which kills them.
async fn start_three() -> Result<()> {
    let mut children = Vec::new();
    for number in 1..=3 {
        let child = Command::new(env::current_exe()?)
            .arg(format!("127.0.0.1:{number}2181"))
            .env("DEVTS_SEEDS", "127.0.0.1:12182,127.0.0.1:22182,127.0.0.1:32182")
            .env("DEVTS_EXPECT", "3")
            .env("DEVTS_BIND", format!("127.0.0.1:{number}2182"))
            .env("DEVTS_DATA", format!("devts-data/{number}"))
            .kill_on_drop(true)
            .spawn()?;
        log::info!("instance {number} has the process id {}", child.id().unwrap_or_default());
        children.push(child);
    }
    let exited = async {
        for child in &mut children {
            _ = child.wait().await;
        }
    };
    tokio::select! {
        biased;
        () = devts::ctrl_c() => Ok(()),
        () = exited => bail!("all three instances have exited: see their errors above"),
    }
}
