//! Starts Redis servers on loopback, with their files in a scratch directory.

use crate::Result;
use crate::process::{start_child, three_ports};
use devts_harness::{Child, free_port};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Pipeline};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The settings with which a server fsyncs each write.
pub(super) const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];
/// The primary and one of its two replicas are a quorum.
pub(super) const QUORUM_REPLICAS: usize = 1;

const PROGRAM: &str = "redis-server";
/// The timeout of `WAIT`. A response may take twice as long.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the name and version of the installed server, or an error that explains how to install one.
pub(super) fn version() -> Result<String> {
    let output = devts_harness::run(Command::new(PROGRAM).arg("--version"))
        .map_err(|error| format!("{error}. Install it, for example with `apt install {PROGRAM}`"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.split(' ').find_map(|word| word.strip_prefix("v="));
    Ok(format!("Redis {}", version.unwrap_or("of an unknown version")))
}

/// A new directory that is removed on drop.
#[derive(Debug)]
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub(super) fn create(parent: &Path) -> Result<Scratch> {
        let path = parent.join(format!("devts-bench-web-{}", std::process::id()));
        let created = std::fs::create_dir_all(parent).and_then(|()| std::fs::create_dir(&path));
        created.map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        Ok(Scratch(path))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}

/// A primary and its replicas, which are killed on drop.
#[derive(Debug)]
pub(super) struct Redis {
    pub(super) client: Client,
    /// The URL of the primary.
    pub(super) url: String,
    primary: Child,
    replicas: Vec<Child>,
}

impl Redis {
    /// Starts a single server without persistence.
    pub(super) fn single(scratch: &Scratch) -> Result<Redis> {
        Redis::primary(scratch, &free_port()?.to_string(), &[])
    }

    /// Starts a primary and two replicas with these settings, and waits until both replicas are in sync.
    pub(super) async fn replicated(scratch: &Scratch, settings: &[&str]) -> Result<Redis> {
        let [port, replica_ports @ ..] = three_ports()?;
        let mut redis = Redis::primary(scratch, &port, settings)?;
        let settings = [settings, &["--replicaof", "127.0.0.1", &port]].concat();
        for port in replica_ports {
            redis.replicas.push(spawn(scratch, &port, &settings)?);
        }
        let mut connection = connect(&redis.client).await?;
        replicate(redis::pipe().set("barrier", "").ignore(), 2, &mut connection).await?;
        Ok(redis)
    }

    fn primary(scratch: &Scratch, port: &str, settings: &[&str]) -> Result<Redis> {
        let primary = spawn(scratch, port, settings)?;
        let url = format!("redis://127.0.0.1:{port}");
        Ok(Redis { client: Client::open(url.as_str())?, url, primary, replicas: Vec::new() })
    }

    /// Returns the process id of the primary.
    pub(super) fn id(&self) -> u32 {
        self.primary.id()
    }

    pub(super) fn replicas(&self) -> usize {
        self.replicas.len()
    }
}

fn spawn(scratch: &Scratch, port: &str, settings: &[&str]) -> Result<Child> {
    let directory = scratch.path(&format!("redis-{port}"));
    std::fs::create_dir(&directory)?;
    let mut command = Command::new(PROGRAM);
    command.args(["--bind", "127.0.0.1", "--port", port, "--save", "", "--repl-diskless-sync-delay", "0"]);
    command.arg("--dir").arg(directory).args(settings);
    let server = start_child(command)?;
    server.stdout().skip_to("Ready to accept connections")?;
    Ok(server)
}

/// Opens a connection. Its clones share one socket, on which concurrent commands are pipelined.
pub(super) async fn connect(client: &Client) -> Result<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(TIMEOUT))
        .set_response_timeout(Some(2 * TIMEOUT));
    Ok(client.get_multiplexed_async_connection_with_config(&config).await?)
}

/// Sends `writes`, whose responses must be ignored, together with a `WAIT` for this many replicas.
///
/// `WAIT` blocks its connection, so concurrent callers each need their own.
pub(super) async fn replicate(
    writes: &mut Pipeline,
    replicas: usize,
    connection: &mut MultiplexedConnection,
) -> Result {
    writes.cmd("WAIT").arg(replicas).arg(TIMEOUT.as_millis() as u64);
    let (confirmed,): (usize,) = writes.query_async(connection).await?;
    if confirmed < replicas {
        return Err(format!("only {confirmed} of {replicas} Redis replicas have confirmed a write").into());
    }
    Ok(())
}
