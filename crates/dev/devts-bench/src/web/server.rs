//! Starts Redis servers on loopback, with their files in a scratch directory.

use crate::Result;
use devts_harness::{Directory, Fleet, Logs};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Pipeline};
use std::path::Path;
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

/// A primary and its replicas, which are killed on drop.
#[derive(Debug)]
pub(super) struct Redis {
    pub(super) client: Client,
    /// The URL of the primary.
    pub(super) url: String,
    fleet: Fleet,
    _directory: Directory,
}

impl Redis {
    /// Starts a single server without persistence.
    pub(super) fn single(scratch: &Path) -> Result<Redis> {
        Redis::start(scratch, 0, &[])
    }

    /// Starts a primary and two replicas with these settings, and waits until both replicas are in sync.
    pub(super) async fn replicated(scratch: &Path, settings: &[&str]) -> Result<Redis> {
        let redis = Redis::start(scratch, 2, settings)?;
        let mut connection = connect(&redis.client).await?;
        replicate(redis::pipe().set("barrier", "").ignore(), 2, &mut connection).await?;
        Ok(redis)
    }

    fn start(scratch: &Path, replicas: usize, settings: &[&str]) -> Result<Redis> {
        let directory = Directory::within(scratch, "redis")?;
        let mut fleet = Fleet::new(directory.path(), 1 + replicas, Logs::Inherited)?;
        let primary = fleet.address(0).port().to_string();
        start_server(&mut fleet, 0, settings)?;
        let settings = [settings, &["--replicaof", "127.0.0.1", &primary]].concat();
        (1..=replicas).try_for_each(|index| start_server(&mut fleet, index, &settings))?;
        let url = format!("redis://{}", fleet.address(0));
        Ok(Redis { client: Client::open(url.as_str())?, url, fleet, _directory: directory })
    }

    /// Returns the process id of the primary.
    pub(super) fn id(&self) -> u32 {
        self.fleet[0].id()
    }
}

fn start_server(fleet: &mut Fleet, index: usize, settings: &[&str]) -> Result {
    let data = fleet.data(index);
    std::fs::create_dir(&data)?;
    let port = fleet.address(index).port().to_string();
    let place = ["--bind", "127.0.0.1", "--port", &port, "--dir", &data.to_string_lossy()];
    fleet.start(
        index,
        PROGRAM,
        &[&place, &["--save", "", "--repl-diskless-sync-delay", "0"][..], settings].concat(),
    )?;
    fleet[index].stdout().skip_to("Ready to accept connections")?;
    Ok(())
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
