//! `rigs NAME [ARGUMENT..]`: runs one of the stress tests. Without a name, it lists them.
//!
//! ```sh
//! cargo run --release -p devts-rigs -- soak 10000
//! ```
//!
//! A rig starts its child processes by running this binary again, with its own name and a flag.

#[cfg(feature = "stress")]
mod broken_host;
#[cfg(any(feature = "stress", feature = "upgrades"))]
mod child;
#[cfg(feature = "upgrades")]
mod cluster_record;
#[cfg(feature = "stress")]
mod deployments;
#[cfg(feature = "upgrades")]
mod hangs;
#[cfg(feature = "upgrades")]
mod killed;
#[cfg(feature = "stress")]
mod leadership;
#[cfg(feature = "upgrades")]
mod neighbours;
#[cfg(any(feature = "stress", feature = "upgrades"))]
mod parent;
#[cfg(all(feature = "stress", target_os = "linux"))]
mod power_failures;
#[cfg(feature = "upgrades")]
mod services;
#[cfg(feature = "soak")]
mod soak;
#[cfg(feature = "upgrades")]
mod stored_data;
#[cfg(feature = "stress")]
mod transfer;

// The files of the `chaos` example expect this module at the root of their crate.
#[cfg(feature = "upgrades")]
use killed::diary;
use std::env;
use std::process::ExitCode;

/// Selects the rig instead of the first argument. It is set for the child processes that run the code of an
/// example, because that code reads its own arguments from the first position on.
const RIG_VARIABLE: &str = "RIGS_NAME";

/// A subcommand.
struct Rig {
    name: &'static str,
    /// The arguments, as the usage message shows them.
    arguments: &'static str,
    main: fn() -> ExitCode,
}

const RIGS: &[Rig] = &[
    #[cfg(feature = "stress")]
    broken_host::RIG,
    #[cfg(feature = "upgrades")]
    cluster_record::RIG,
    #[cfg(feature = "stress")]
    deployments::RIG,
    #[cfg(feature = "upgrades")]
    hangs::RIG,
    #[cfg(feature = "upgrades")]
    killed::RIG,
    #[cfg(feature = "stress")]
    leadership::RIG,
    #[cfg(feature = "upgrades")]
    neighbours::RIG,
    #[cfg(all(feature = "stress", target_os = "linux"))]
    power_failures::RIG,
    #[cfg(feature = "upgrades")]
    services::RIG,
    #[cfg(feature = "soak")]
    soak::RIG,
    #[cfg(feature = "upgrades")]
    stored_data::RIG,
    #[cfg(feature = "stress")]
    transfer::RIG,
];

fn main() -> ExitCode {
    let name = env::var(RIG_VARIABLE).ok().or_else(|| env::args().nth(1));
    if let Some(rig) = RIGS.iter().find(|rig| name.as_deref() == Some(rig.name)) {
        return (rig.main)();
    }
    if let Some(name) = name {
        eprintln!("there is no rig named {name:?}");
    }
    eprintln!("usage:");
    for rig in RIGS {
        eprintln!("  rigs {} {}", rig.name, rig.arguments);
    }
    ExitCode::from(2)
}
