//! One process of a cluster under stress. It carries out the orders on its stdin.
//!
//! The script `against-release` also builds this code against the last release, so it can only use the API
//! that both versions have.

mod costs;
pub(crate) mod disk;
mod engines;
mod link;
mod service;

use super::protocol::{Caller, Order, Probe, Report};
use crate::Result;
use crate::flags::{Flags, Subcommand};
use crate::host::Host;
use crate::lines::{self, decode};
use crate::meter::peak_memory;
use crate::place::Place;
use devts::Process;
use devts_rt::Runtime;
use service::Service;
use std::sync::Arc;
use std::time::Instant;

/// The subcommand that starts a member.
pub(crate) const SUBCOMMAND: Subcommand = Subcommand::member("stress-member", run);

struct Member {
    caller: Caller,
    runtime: Arc<dyn Runtime>,
    process: Process,
    service: Service,
}

fn run(flags: &Flags) -> Result {
    let caller: Caller = decode(&flags.required::<String>("SETUP")?)?;
    Host::TokioMulti.run(async move |runtime| {
        let place = Place::from_env()?;
        let process = Process::new(&*place.seeds).with_runtime(runtime.clone());
        let service = Service::start(&process, caller.workload, &place, &runtime).await?;
        lines::print(&Report::Joined { version: env!("CARGO_PKG_VERSION").into() });
        let member = Arc::new(Member { caller, runtime, process, service });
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
                let outcome = self.service.call(self.caller).await;
                lines::print(&Report::Completed { number, outcome, latency: received.elapsed() });
            })),
            Order::Probe => runtime.spawn(Box::pin(async move { self.probe().await })),
            Order::SetCost(part, cost) => costs::set(part, cost),
            Order::TakeLeadership => {
                runtime.spawn(Box::pin(async move { self.service.take_leadership().await }))
            }
        }
    }

    async fn probe(&self) {
        lines::print(&Report::Probed(Probe {
            can_serve: self.process.can_serve().is_ok(),
            is_ready: self.process.ready().is_ok(),
            leads: self.service.leads(),
            time_per_call: engines::time_per_call(),
            peak_memory: peak_memory(std::process::id()).unwrap_or_default(),
        }));
        if let Some(role) = self.service.role().await {
            lines::print(&Report::Role(role));
        }
    }
}
