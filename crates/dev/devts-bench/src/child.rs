//! Implements the benchmark's child processes, which are selected by undocumented arguments: a receiver that
//! prints its port, an emitter that prints its sample, and an idle node.

use crate::Result;
use crate::core::{self, End};
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::lines::{self, decode, encode};
use crate::pair::{self, Load, Sample};
use crate::payload::{Large, Payload, Small};
use crate::{cluster, meter, raw};
use devts_harness::Child;
use devts_rt::Runtime;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::Read;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// The subcommand that starts a child process.
pub(crate) const SUBCOMMAND: Subcommand = Subcommand::member("child", run);

/// The transport being measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Transport {
    Raw,
    Devts,
    /// devts with a cluster key.
    Secured,
}

/// The role of a child process.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Role {
    /// A receiver. Receivers are numbered from 0, and the others join through the port of receiver 0.
    Receive {
        transport: Transport,
        size: usize,
        number: usize,
        port: Option<u16>,
        pinned: bool,
    },
    /// The emitter. `ports` lists the ports of all receivers.
    Emit {
        transport: Transport,
        ports: Vec<u16>,
        load: Load,
    },
    Idle {
        port: Option<u16>,
        watch: Duration,
    },
}

/// Starts a process in the given role. These processes have no data, and choose their own ports.
///
/// glibc's use of `rep movsb` is disabled. On some AMD processors it is up to 20 times slower for certain
/// distances between source and destination, which would make results depend on memory layout.
pub(crate) fn start(host: Host, role: Role) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([SUBCOMMAND.name, &encode(&(host, &role))]);
    command.env("GLIBC_TUNABLES", "glibc.cpu.x86_rep_movsb_threshold=100000000");
    Ok(Child::start_with_stderr(format!("{role:?}"), &mut command, Stdio::inherit())?)
}

/// Runs a child process until it finishes or its parent exits.
fn run(flags: &Flags) -> Result {
    let (host, role): (Host, Role) = decode(&flags.required::<String>("SETUP")?)?;
    match role {
        Role::Receive { number, pinned: true, .. } => core::pin(End::Receiver(number))?,
        Role::Emit { load: Load { pinned: true, .. }, .. } => core::pin(End::Emitter)?,
        _ => {}
    }
    end_with_parent()?;
    host.run(move |host| play(host, role))
}

/// Makes this process exit when its parent does.
pub(crate) fn end_with_parent() -> Result {
    std::thread::Builder::new().stack_size(64 << 10).spawn(|| {
        // The parent never writes to stdin, so this read only returns when the parent exits.
        let _ = std::io::stdin().read(&mut [0]);
        std::process::exit(0)
    })?;
    Ok(())
}

async fn play(host: Arc<dyn Runtime>, role: Role) -> Result {
    match role {
        Role::Receive { transport, size, port, .. } if size <= 16 => {
            receive::<Small>(host, transport, size, port).await
        }
        Role::Receive { transport, size, port, .. } => receive::<Large>(host, transport, size, port).await,
        Role::Emit { transport, ports, load } if load.size <= 16 => {
            emit::<Small>(host, transport, &ports, load).await
        }
        Role::Emit { transport, ports, load } => emit::<Large>(host, transport, &ports, load).await,
        Role::Idle { port, watch } => idle(host, port, watch).await,
    }
}

async fn receive<E: Payload>(
    host: Arc<dyn Runtime>,
    transport: Transport,
    size: usize,
    port: Option<u16>,
) -> Result {
    match transport {
        Transport::Raw => {
            let listener = raw::listen(&host).await?;
            lines::print(&listener.address().port());
            raw::serve::<E>(listener, size).await
        }
        transport => {
            cluster::serve(port, size, transport == Transport::Secured, |port| lines::print(&port)).await
        }
    }
}

async fn emit<E: Payload>(host: Arc<dyn Runtime>, transport: Transport, ports: &[u16], load: Load) -> Result {
    let Load { receivers, size, .. } = load;
    let first = *ports.first().ok_or("missing receiver port")?;
    let sample: Sample = match transport {
        Transport::Raw => {
            pair::measure::<E>(raw::RawClient::connect(&host, ports, size).await?, load).await?
        }
        transport => {
            let secured = transport == Transport::Secured;
            let client = cluster::DevtsClient::join(first, receivers, size, secured).await?;
            pair::measure::<E>(client, load).await?
        }
    };
    lines::print(&sample);
    Ok(())
}

/// Runs an idle node and prints its port. If `watch` is nonzero, also prints the node's CPU time in ms per
/// second, its resident memory, and its anonymous resident memory.
async fn idle(host: Arc<dyn Runtime>, port: Option<u16>, watch: Duration) -> Result {
    let node = cluster::idle(port).await?;
    lines::print(&node.address().port());
    if !watch.is_zero() {
        // Wait for the activity caused by the join to die down.
        host.sleep(Duration::from_secs(2)).await;
        let start = meter::cpu();
        host.sleep(watch).await;
        let cpu = (meter::cpu() - start).as_secs_f64() * 1e3 / watch.as_secs_f64();
        let (all, anonymous) = meter::memory_of(std::process::id())?;
        lines::print(&(cpu, all, anonymous));
    }
    std::future::pending().await
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Transport::Raw => "raw",
            Transport::Devts => "devts",
            Transport::Secured => "secured",
        })
    }
}
