//! One caller's excess costs only that caller, a sick instance costs only its own share, and an ordinary day
//! raises no alarm.
//!
//! Each random seed draws a [plan](plan) with a cluster, an ordinary [workload] and one culprit, which is a
//! [caller](culprits) or a [trouble] of the hosts. The plan is [simulated](simulation) with and without the
//! culprit. The [oracles] compare the calls of the two runs, and [alarms] judges their probes and duties.

mod alarms;
mod balancer;
mod culprits;
mod draws;
mod episodes;
mod hardware;
mod instance;
mod oracles;
mod plan;
mod service;
mod shop;
mod simulation;
mod trouble;
mod workload;

use devts_fixtures::from_seeds;
use plan::{Kind, Plan};

fn violations(plan: &Plan) -> Vec<String> {
    oracles::violations(plan, &simulation::run(plan, None), &simulation::run(plan, Some(plan.culprit)))
}

fn search(kind: Kind) {
    from_seeds("cargo test -p devts-store --test it bystanders::", |seed| {
        let plan = Plan::draw(kind, seed);
        let violations = violations(&plan);
        assert!(violations.is_empty(), "{plan}\n{}", violations.join("\n"));
    });
}

/// These runs last for 20 s.
mod short_runs {
    use super::{Kind, search};

    #[test]
    #[ignore = "slow"]
    fn flood_of_requests_spares_other_instances() {
        search(Kind::RequestFlood);
    }

    #[test]
    #[ignore = "slow"]
    fn flood_of_commands_spares_other_instances() {
        search(Kind::CommandFlood);
    }

    #[test]
    #[ignore = "slow"]
    fn flood_of_reads_spares_other_instances() {
        search(Kind::ReadFlood);
    }

    #[test]
    #[ignore = "slow"]
    fn import_by_requests_spares_other_instances() {
        search(Kind::RequestImport);
    }

    #[test]
    #[ignore = "slow"]
    fn import_by_commands_spares_other_instances() {
        search(Kind::CommandImport);
    }

    #[test]
    #[ignore = "slow"]
    fn dropped_long_polls_spare_other_calls() {
        search(Kind::DroppedPolls);
    }

    #[test]
    #[ignore = "slow"]
    fn dropped_store_calls_spare_other_calls() {
        search(Kind::DroppedStoreCalls);
    }

    #[test]
    #[ignore = "slow"]
    fn stragglers_of_quorum_writes_spare_other_calls() {
        search(Kind::QuorumWrites);
    }

    #[test]
    #[ignore = "slow"]
    fn paused_readers_spare_other_calls_and_channels() {
        search(Kind::PausedReaders);
    }

    #[test]
    #[ignore = "slow"]
    fn idle_waiters_spare_other_calls() {
        search(Kind::IdleWaiters);
    }
}

/// These runs last for minutes, with a light workload.
mod long_runs {
    use super::{Kind, search};

    #[test]
    #[ignore = "slow"]
    fn slow_disk_costs_only_its_own_share() {
        search(Kind::SlowDisk);
    }

    #[test]
    #[ignore = "slow"]
    fn hung_disk_costs_only_its_own_share() {
        search(Kind::HungDisk);
    }

    #[test]
    #[ignore = "slow"]
    fn slow_engine_costs_only_its_own_share() {
        search(Kind::SlowEngine);
    }

    #[test]
    #[ignore = "slow"]
    fn hung_engine_costs_only_its_own_share() {
        search(Kind::HungEngine);
    }

    #[test]
    #[ignore = "slow"]
    fn hung_handler_costs_only_its_own_share() {
        search(Kind::HungHandler);
    }

    #[test]
    #[ignore = "slow"]
    fn instance_returns_as_soon_after_each_of_many_stalls() {
        search(Kind::PeriodicStalls);
    }

    #[test]
    #[ignore = "slow"]
    fn long_stall_of_an_engine_moves_no_duty() {
        search(Kind::LongStall);
    }

    #[test]
    #[ignore = "slow"]
    fn slow_command_on_all_instances_moves_no_duty() {
        search(Kind::SlowCommand);
    }

    #[test]
    #[ignore = "slow"]
    fn restarted_instance_serves_once_it_has_caught_up_and_stays() {
        search(Kind::SlowRestart);
    }

    #[test]
    #[ignore = "slow"]
    fn nightly_batch_fails_no_call_and_no_probe() {
        search(Kind::NightlyBatch);
    }
}

#[test]
#[ignore = "slow"]
fn twenty_minutes_of_noise_raise_no_alarm() {
    search(Kind::Noise);
}
