//! One process of a cluster under stress. It carries out the orders on its stdin.
//!
//! The script `against-release` also builds this code against the last release, so it can only use the API
//! that both versions have.

mod costs;
pub(crate) mod disk;
mod engines;
mod link;
mod service;

use super::protocol::{Order, Probe, Report, Setup};
use crate::Result;
use crate::host::Host;
use crate::lines::{decode, encode};
use crate::process::peak_memory;
use devts::Process;
use devts_rt::Runtime;
use service::Service;
use std::sync::Arc;
use std::time::Instant;

/// The subcommand that starts a member.
pub(crate) const SUBCOMMAND: &str = "stress-member";

struct Member {
    setup: Setup,
    runtime: Arc<dyn Runtime>,
    process: Process,
    service: Service,
}

/// Runs `stress-member SETUP`, until stdin is closed.
pub(crate) fn run(arguments: &[String]) -> Result {
    let setup: Setup = decode(arguments.first().ok_or("a member needs its setup")?)?;
    Host::TokioMulti.run(async move |runtime| {
        let process = Process::new(setup.seed_addresses.join(",")).with_runtime(runtime.clone());
        let service = Service::start(&process, &setup, &runtime).await?;
        report(Report::Joined { version: env!("CARGO_PKG_VERSION").into() });
        let member = Arc::new(Member { setup, runtime, process, service });
        // On a thread of its own, a call's clock starts on time even while the executor is blocked.
        tokio::task::spawn_blocking(move || {
            for line in std::io::stdin().lines() {
                member.clone().execute(decode(&line?)?);
            }
            Ok(())
        })
        .await?
    })
}

impl Member {
    fn execute(self: Arc<Self>, order: Order) {
        let received = Instant::now();
        let runtime = self.runtime.clone();
        match order {
            Order::Call { number } => runtime.spawn(Box::pin(async move {
                let outcome = self.service.call(self.setup.caller).await;
                report(Report::Completed { number, outcome, latency: received.elapsed() });
            })),
            Order::Probe => runtime.spawn(Box::pin(async move { self.probe().await })),
            Order::SetCost(part, cost) => costs::set(part, cost),
            Order::TakeLeadership => {
                runtime.spawn(Box::pin(async move { self.service.take_leadership().await }))
            }
        }
    }

    async fn probe(&self) {
        report(Report::Probed(Probe {
            can_serve: self.process.can_serve().is_ok(),
            is_ready: self.process.ready().is_ok(),
            leads: self.service.leads(),
            time_per_call: engines::time_per_call(),
            peak_memory: peak_memory().unwrap_or_default(),
        }));
        if let Some(role) = self.service.role().await {
            report(Report::Role(role));
        }
    }
}

fn report(report: Report) {
    println!("{}", encode(&report));
}
