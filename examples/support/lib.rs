//! Helpers shared by the examples: logging, cluster formation on a local port, argument
//! parsing and printing. The nodes themselves are defined in each example's own file.

#[cfg(all(doctest, feature = "cbor", feature = "sim", feature = "tls", feature = "tokio"))]
mod pages;

use devts::errors::JoinError;
use devts::rt::Runtime;
use devts::settings::Profile;
use devts::{Builder, Error, Node, NodeHandle, Process, Result};
use std::ffi::OsString;
use std::fmt::Display;
use std::fs;
use std::future::Future;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// Runs an example on the chosen runtime. Logs go to stderr, at INFO level unless `RUST_LOG` is set.
pub fn run<F: Future<Output = Result>>(example: impl FnOnce(Arc<dyn Runtime>) -> F) -> ExitCode {
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or("info")).init();
    let outcome = devts_example_runtime::block_on(async {
        let runtime = devts_example_runtime::chosen()?;
        log::info!("running on {}", runtime.name());
        example(runtime).await
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let causes: Vec<String> = error.chain().map(ToString::to_string).collect();
            log::error!("{}", causes.join(": "));
            ExitCode::FAILURE
        }
    }
}

/// Starts a [`Process`] with the node that `join` adds to it. All local processes with the same `port` form
/// one cluster, in which the first process listens on that port.
pub async fn start_process<N: Node>(
    port: u16,
    runtime: impl Runtime + Clone,
    join: impl Fn(&Process) -> Builder<N>,
) -> Result<(Process, NodeHandle<N>)> {
    // The seed addresses of a process are fixed, so each attempt needs a new process.
    let mut process = None;
    let node =
        meet(port, |seed| join(process.insert(Process::new(seed).with_runtime(runtime.clone())))).await?;
    Ok((process.expect("a node has joined through it"), node))
}

/// Starts a node such that all local processes with the same `port` form one cluster. The first process
/// listens on `port`. Later ones listen on an ephemeral port and use `port` as their seed, which is passed to
/// `builder`.
///
/// If the first process exits, the next one to start founds a new cluster on `port`. The remaining members
/// keep redialling that port, every few seconds with [`Profile::Local`], so the two clusters merge.
async fn meet<N: Node>(
    port: u16,
    mut builder: impl FnMut(Option<u16>) -> Builder<N>,
) -> Result<NodeHandle<N>> {
    let mut builder = |seed| builder(seed).profile(Profile::Local);
    // Never try to bind a privileged port.
    if port >= 1024 {
        // If several processes start at the same time, only one bind succeeds.
        match builder(None).bind(port).await {
            Err(JoinError::Bind { .. }) => {}
            founded => return Ok(founded?),
        }
    }
    Ok(builder(Some(port)).await?)
}

/// Configures the node to persist its state in `directory`, if one is given.
pub fn kept<N: Node>(node: Builder<N>, directory: Option<&String>) -> Builder<N> {
    match directory {
        Some(directory) => node.data(directory),
        None => node,
    }
}

/// Creates one of three processes from the arguments `ADDRESS DIRECTORY SEEDS`, and the variables for the
/// cluster key, the advertised address and skipped commands. Also returns the name under which
/// [`Process::disk`] opens `DIRECTORY`.
pub fn process_from_arguments() -> Result<(Process, PathBuf)> {
    let address: OsString = argument(1, "ADDRESS")?;
    let directory: PathBuf = argument(2, "DIRECTORY")?;
    let seeds: OsString = argument(3, "SEEDS")?;
    // `DIRECTORY` belongs to one node, so the data directory of the process is its parent.
    let resolved = fs::create_dir_all(&directory).and_then(|()| directory.canonicalize());
    let unusable =
        |reason: String| Error::msg(format!("cannot keep data in {}: {reason}", directory.display()));
    let resolved = resolved.map_err(|error| unusable(error.to_string()))?;
    let (parent, name) =
        resolved.parent().zip(resolved.file_name()).ok_or_else(|| unusable("name a subdirectory".into()))?;
    let arguments = [("DEVTS_BIND", address), ("DEVTS_SEEDS", seeds), ("DEVTS_EXPECT", "3".into())];
    let inherited = ["DEVTS_ADVERTISE", "DEVTS_KEYS", "DEVTS_KEY_FILE", "DEVTS_SKIP"]
        .into_iter()
        .filter_map(|name| Some((name, std::env::var_os(name)?)));
    let process = Process::from_vars(arguments.into_iter().chain(inherited))?;
    Ok((process.with_data(parent), name.into()))
}

/// Parses the command line argument at `position` (starting at 1). `name` is used in error messages.
pub fn argument<T: FromStr>(position: usize, name: &str) -> Result<T> {
    let text = std::env::args()
        .nth(position)
        .ok_or_else(|| Error::msg(format!("argument {position}, {name}, is missing")))?;
    text.parse().map_err(|_| Error::msg(format!("argument {position}, {name}, cannot be {text:?}")))
}

/// Parses a duration such as `20s` or `5m`.
pub fn time(text: &str) -> Result<Duration> {
    let parse_unit =
        |unit, seconds| Some(text.strip_suffix(unit)?.parse::<u32>().ok()? * Duration::from_secs(seconds));
    parse_unit("s", 1)
        .or_else(|| parse_unit("m", 60))
        .ok_or_else(|| Error::msg(format!("{text:?} is not a time like `20s` or `5m`")))
}

/// Converts the result of a self-checking example into an exit code. `Ok(Ok(true))` is success, and
/// `Ok(Ok(false))` prints `mismatch`.
pub fn verdict(result: std::result::Result<Result<bool>, impl Display>, mismatch: &str) -> ExitCode {
    match result {
        Ok(Ok(true)) => return ExitCode::SUCCESS,
        Ok(Ok(false)) => say(format_args!("NOT AS EXPECTED: {mismatch}")),
        Ok(Err(error)) => eprintln!("the example failed: {error:?}"),
        Err(stuck) => eprintln!("the simulation does not finish: {stuck}"),
    }
    ExitCode::FAILURE
}

/// Says that an example uses neither smol nor tokio, whatever `DEVTS_RUNTIME` asks for.
pub fn announce_simulator() {
    _ = writeln!(io::stderr(), "running on the simulator");
}

/// Prints a line. Unlike `println!`, it does not panic if stdout is closed.
pub fn say(line: impl Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::start_process;
    use devts::sim::World;
    use std::time::Duration;

    struct Quiet;

    #[devts::node("quiet")]
    impl devts::Node for Quiet {}

    #[test]
    fn new_process_on_the_founders_port_merges_with_remaining_members() {
        let world = World::new(7);
        let machine = world.machine("n1");
        let start = async || {
            let (_process, node) =
                start_process(2233, machine.clone(), |process| process.join(Quiet)).await?;
            devts::Result::Ok(node)
        };
        let members = world.block_on(async {
            let first = start().await?;
            let second = start().await?;
            let third = start().await?;
            first.stop().await?;
            world.sleep(Duration::from_secs(600)).await;
            let fourth = start().await?;
            world.sleep(Duration::from_secs(10)).await;
            devts::Result::Ok([second, third, fourth].map(|node| node.view().len()))
        });
        assert_eq!(members.expect("the simulation finishes").expect("all nodes start"), [3; 3]);
    }
}
