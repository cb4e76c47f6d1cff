//! The `devts` command-line tool. Each subcommand is a module that defines its arguments and a `run` method.
#![warn(clippy::print_stderr)] // `eprintln!` panics if stderr is closed; use `output::note` instead

mod access;
mod backup;
mod bench;
mod call;
mod changes;
mod completions;
mod duration;
mod failure;
mod files;
mod init;
mod instances;
mod json_value;
mod keygen;
mod kinds;
mod kv;
mod leases;
mod map;
mod members;
mod nodes;
mod output;
mod queue;
mod restore;
mod retire;
mod stats;
mod store;
mod store_lead;
mod store_status;
mod store_tables;
mod stream;
mod table;
mod terminal;
mod top;
mod watch;
mod why;

use clap::{Parser, Subcommand};
use failure::Failure;
use std::process::ExitCode;

/// Inspect and manage devts clusters, and generate cluster keys
///
/// Commands that take an address join that cluster as a guest. A guest sees all members, but does not
/// participate in the cluster and leaves no state behind.
#[derive(Debug, Parser)]
#[command(name = "devts", version, after_help = failure::EXIT_CODES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Init(init::Init),
    Members(members::Members),
    Why(why::Why),
    Stats(stats::Stats),
    Watch(watch::Watch),
    Kv(kv::Kv),
    Leases(leases::Leases),
    Queue(queue::Queue),
    Stream(stream::Stream),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Retire(retire::Retire),
    Store(store::Store),
    Emit(call::Emit),
    Request(call::Request),
    Top(top::Top),
    Bench(bench::Bench),
    Keygen(keygen::Keygen),
    Completions(completions::Completions),
}

fn main() -> ExitCode {
    let result = match Arguments::parse().command {
        Command::Init(init) => block_on(init.run()),
        Command::Members(members) => block_on(members.run()),
        Command::Why(why) => block_on(why.run()),
        Command::Stats(stats) => block_on(stats.run()),
        Command::Watch(watch) => block_on(watch.run()),
        Command::Kv(kv) => block_on(kv.run()),
        Command::Leases(leases) => block_on(leases.run()),
        Command::Queue(queue) => block_on(queue.run()),
        Command::Stream(stream) => block_on(stream.run()),
        Command::Backup(backup) => block_on(backup.run()),
        Command::Restore(restore) => block_on(restore.run()),
        Command::Retire(retire) => block_on(retire.run()),
        Command::Store(store) => block_on(store.run()),
        Command::Emit(emit) => block_on(emit.run()),
        Command::Request(request) => block_on(request.run()),
        Command::Top(top) => block_on(top.run()),
        Command::Bench(bench) => block_on(bench.run()),
        Command::Keygen(keygen) => keygen.run().map_err(Failure::from),
        Command::Completions(completions) => completions.run(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn block_on(command: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    devts::block_on(async { Ok(command.await) })?
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn clap_definitions_are_consistent() {
        super::Arguments::command().debug_assert();
    }
}
