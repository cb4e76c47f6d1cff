//! Tests the `bank` example in the simulator with all faults, and as three processes on both runtimes.

use crate::process::{Process, Runtime, free_address};
use devts::sim::{Faults, Run, Sim, seeds};
use devts_fixtures::store::recovery;
use devts_harness::Directory;
use devts_nodes::store::{Check, Store, StoreHandle};
use std::path::Path;
use std::time::Duration;

#[path = "../../../../../examples/bank/machine.rs"]
mod machine;

use machine::{Bank, Order};

async fn customer(run: Run<Store<Bank>>) -> devts::Result {
    while !run.is_over() {
        run.sleep(Duration::from_millis(run.below(200))).await;
        let Some(node) = run.pick() else { continue };
        let (bank, [from, to]) = (StoreHandle::from(node), [(); 2].map(|()| run.below(3).to_string()));
        _ = bank.apply(Order::Pay { from, to, amount: 7 }).await;
        if let Ok(sum) = bank.read(|bank| bank.0.values().sum::<i64>()).await {
            assert_eq!(sum, 0);
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_simulated_bank_is_linearizable() {
    seeds(4).check(|sim: &mut Sim<Store<Bank>>| {
        let check = Check::<Bank>::default();
        let seen = check.clone();
        sim.joining(3, move |place| {
            let disk = place.runtime().disk(Path::new("bank")).expect("a simulated disk can be opened");
            devts::join(place.seeds(), Store::on(disk).machine::<Bank>().check(&seen)).expect(3)
        });
        sim.cold_start();
        sim.faults(Faults::all());
        (0..3).for_each(|_| sim.workload(customer));
        recovery::must_recover(sim);
        sim.always("the bank is linearizable", move || check.verdict());
    });
}

#[test]
fn a_bank_of_three_processes_loses_no_money() {
    let directory = Directory::new("bank");
    let addresses = [(); 3].map(|()| free_address());
    let seeds = addresses.join(",");
    let start = |index: usize| {
        let runtime = [Runtime::Tokio, Runtime::Smol][index % 2];
        Process::start(
            runtime,
            "bank",
            &[&addresses[index], &format!("data-{index}"), &seeds],
            directory.path(),
        )
    };
    let mut bank = [0, 1, 2].map(start);
    bank.iter().for_each(|process| _ = process.wait_out("all accounts: Ok(0)"));
    bank[0].kill();
    bank[0] = start(0);
    bank[0].wait_out("savings: Ok(");
    assert!(
        bank.iter()
            .flat_map(Process::printed)
            .all(|line| !line.contains("accounts: Ok(") || line.ends_with("Ok(0)"))
    );
}
