//! Measures appends to a stream against `XADD` with comparable durability.
//!
//! This process and two children each run `Services` and streams, with data directories and a cluster key.

use super::Options;
use super::report::Report;
use super::role::Role;
use super::rounds::{Caller, compare};
use super::server::{DURABLE, QUORUM_REPLICAS, Redis, connect, replicate};
use crate::Result;
use crate::child::end_with_parent;
use crate::flags::{Flags, Subcommand};
use crate::place::MEMBERS;
use devts::security::Keyring;
use devts::{Bytes, Process};
use devts_harness::{Fleet, Logs};
use devts_nodes::Services;
use devts_nodes::streams::Streams;
use devts_tokio::Tokio;
use redis::Client;
use redis::aio::MultiplexedConnection;

/// The subcommand that starts one of the other instances.
pub(crate) const MEMBER: Subcommand = Subcommand::member("web-streams-member", run_member);

const MESSAGE: Bytes = Bytes::from_static(&[7; 128]);
/// About as many messages as a devts stream retains by default.
const REDIS_MAX_LEN: u64 = 16_000;

/// Runs one of the other instances, which is configured by its variables.
fn run_member(_: &Flags) -> Result {
    end_with_parent()?;
    devts_tokio::block_on(async {
        let process = Process::from_env()?.with_runtime(Tokio::current()?);
        start(&process).await?;
        Ok(process.run_until(std::future::pending::<()>()).await?)
    })?
}

async fn start(process: &Process) -> Result<(Services, Streams)> {
    let services = Services::builder().bootstrap(true).start(process).await?; // each instance starts only once
    Ok((services, Streams::start(process).await?))
}

pub(super) async fn measure(options: &Options, report: &mut Report) -> Result {
    let mut fleet = Fleet::new(&options.scratch().join("streams"), MEMBERS, Logs::Inherited)?;
    fleet.set_for_all("DEVTS_KEYS", &Keyring::generate()?);
    let program = std::env::current_exe()?;
    (1..MEMBERS).try_for_each(|index| fleet.start(index, &program, &[MEMBER.name]))?;
    std::fs::create_dir_all(fleet.data(0))?;
    let process = Process::from_vars(fleet.variables(0).clone())?.with_runtime(Tokio::current()?);
    let (_services, streams) = start(&process).await?;
    streams.append("room", MESSAGE).await?; // waits for the first election

    let redis = Redis::replicated(options.scratch(), &DURABLE).await?;
    let baseline = RedisAppender { connection: connect(&redis.client).await?, client: redis.client.clone() };
    for role in [Role::Follower, Role::Leader] {
        role.assume(streams.store()).await?;
        let workload = format!("append to a stream {}", role.label());
        compare(options, report, &workload, streams.clone(), ("Redis XADD + WAIT", baseline.clone())).await?;
        role.check(streams.store())?;
    }
    report.notes.push(format!(
        "Streams, with messages of {} B: devts fsyncs each on two of three processes, and encrypts. Redis runs with \
         `appendfsync always` and two replicas, and `WAIT`s for one, which does not promise an fsync there.",
        MESSAGE.len()
    ));
    Ok(process.stop().await?)
}

impl Caller for Streams {
    async fn call(&mut self) -> Result {
        self.append("room", MESSAGE).await?;
        Ok(())
    }
}

#[derive(Clone)]
struct RedisAppender {
    client: Client,
    connection: MultiplexedConnection,
}

impl Caller for RedisAppender {
    async fn call(&mut self) -> Result {
        let mut write = redis::pipe();
        write
            .cmd("XADD")
            .arg("room")
            .arg(("MAXLEN", "~", REDIS_MAX_LEN))
            .arg(("*", "message", &MESSAGE[..]))
            .ignore();
        replicate(&mut write, QUORUM_REPLICAS, &mut self.connection).await
    }

    async fn for_task(&self) -> Result<RedisAppender> {
        Ok(RedisAppender { connection: connect(&self.client).await?, client: self.client.clone() })
    }
}
