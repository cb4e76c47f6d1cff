//! Implements the benchmark's child processes, which are selected by undocumented arguments: a receiver that
//! prints its port, an emitter that prints its sample, and an idle node.

use crate::core::{self, End};
use crate::host::Host;
use crate::pair::{self, Load, Sample};
use crate::payload::{Large, Payload, Small};
use crate::{Result, cluster, meter, raw};
use devts_rt::Runtime;
use std::fmt;
use std::io::Read;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// The subcommand that starts a child process.
pub(crate) const SUBCOMMAND: &str = "child";

/// The transport being measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Raw,
    Devts,
    /// devts with a cluster key.
    Secured,
}

/// The role of a child process.
#[derive(Clone, Debug)]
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

/// Returns the command-line arguments that start a child process in this role.
pub(crate) fn arguments(host: Host, role: Role) -> Vec<String> {
    [SUBCOMMAND.to_owned(), host.to_string()]
        .into_iter()
        .chain(role.to_string().split(' ').map(str::to_owned))
        .collect()
}

/// Runs a child process until it finishes or its parent exits.
pub(crate) fn run(arguments: &[String]) -> Result {
    let (host, role) = arguments.split_first().ok_or("missing runtime argument")?;
    let role: Role = role.join(" ").parse()?;
    match role {
        Role::Receive { number, pinned: true, .. } => core::pin(End::Receiver(number))?,
        Role::Emit { load: Load { pinned: true, .. }, .. } => core::pin(End::Emitter)?,
        _ => {}
    }
    end_with_parent()?;
    host.parse::<Host>()?.run(move |host| play(host, role))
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
            println!("{}", listener.address().port());
            raw::serve::<E>(listener, size).await
        }
        transport => {
            cluster::serve(port, size, transport == Transport::Secured, |port| println!("{port}")).await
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
    println!("{sample}");
    Ok(())
}

/// Runs an idle node and prints its port. If `watch` is nonzero, also prints the node's CPU time in ms per
/// second, its resident memory, and its anonymous resident memory.
async fn idle(host: Arc<dyn Runtime>, port: Option<u16>, watch: Duration) -> Result {
    let _node = cluster::idle(port, |port| println!("{port}")).await?;
    if !watch.is_zero() {
        // Wait for the activity caused by the join to die down.
        host.sleep(Duration::from_secs(2)).await;
        let start = meter::cpu();
        host.sleep(watch).await;
        let cpu = (meter::cpu() - start).as_secs_f64() * 1e3 / watch.as_secs_f64();
        let (all, anonymous) = meter::memory()?;
        println!("{cpu} {all} {anonymous}");
    }
    std::future::pending().await
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Role::Receive { transport, size, number, port, pinned } => {
                write!(f, "receive {transport} {pinned} {size} {number} {}", port.unwrap_or(0))
            }
            Role::Emit { transport, ports, load } => {
                let Load { size, events, echoes, pinned, .. } = load;
                write!(f, "emit {transport} {pinned} {size} {events} {echoes}")?;
                ports.iter().try_for_each(|port| write!(f, " {port}"))
            }
            Role::Idle { port, watch } => write!(f, "idle {} {}", port.unwrap_or(0), watch.as_secs()),
        }
    }
}

impl FromStr for Role {
    type Err = Box<dyn std::error::Error + Send + Sync>;

    fn from_str(text: &str) -> Result<Role> {
        let words: Vec<&str> = text.split(' ').collect();
        let first = |port: &str| Ok::<_, ParseIntError>(Some(port.parse()?).filter(|port| *port != 0));
        Ok(match words[..] {
            ["receive", transport, pinned, size, number, port] => Role::Receive {
                transport: transport.parse()?,
                size: size.parse()?,
                number: number.parse()?,
                port: first(port)?,
                pinned: pinned.parse()?,
            },
            ["emit", transport, pinned, size, events, echoes, ref ports @ ..] => {
                let ports = ports.iter().map(|port| port.parse()).collect::<Result<Vec<u16>, _>>()?;
                let size = size.parse()?;
                let events = events.parse()?;
                let echoes = echoes.parse()?;
                let load = Load { receivers: ports.len(), size, events, echoes, pinned: pinned.parse()? };
                Role::Emit { transport: transport.parse()?, ports, load }
            }
            ["idle", port, watch] => {
                Role::Idle { port: first(port)?, watch: Duration::from_secs(watch.parse()?) }
            }
            _ => return Err(format!("invalid role: {text:?}").into()),
        })
    }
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

impl FromStr for Transport {
    type Err = String;

    fn from_str(name: &str) -> Result<Transport, String> {
        match name {
            "raw" => Ok(Transport::Raw),
            "devts" => Ok(Transport::Devts),
            "secured" => Ok(Transport::Secured),
            _ => Err(format!("unknown transport: {name}")),
        }
    }
}
