//! Tests what the instances of a service log about each other. The logger is global and the test counts
//! lines, so it is a separate binary.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use devts::sim::{Fault, Faults, MachineId, Run, Shared, Sim, seeds};
use devts::{Node, Result};
use devts_fixtures::SECOND;
use devts_nodes::Services;
use std::cell::RefCell;
use std::time::Duration;

thread_local! {
    /// Each simulation runs on its own thread.
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

struct Lines;

impl log::Log for Lines {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }
    fn log(&self, record: &log::Record<'_>) {
        let line = format!("{} {} {}", record.level(), record.target(), record.args());
        LINES.with_borrow_mut(|lines| lines.push(line));
    }
    fn flush(&self) {}
}

fn take_lines() -> Vec<String> {
    LINES.take()
}

struct Web;

#[devts::node("web")]
impl Node for Web {}

/// Returns how many of the lines say that the instance has joined, left, failed and rejoined.
fn changes(run: &Run<Web>, instance: usize, lines: &[String]) -> [usize; 4] {
    let address = run.node(instance).unwrap().address();
    let count = |text: String| lines.iter().filter(|line| line.contains(&text)).count();
    ["joined", "left", "failed", "rejoined"].map(|word| count(format!("instance {address} {word}")))
}

async fn restart_each(run: &Run<Web>) -> Result {
    for instance in 0..3 {
        run.process(instance).unwrap().stop().await?;
        run.kill(instance);
        run.start(instance);
        run.sleep(5 * SECOND).await;
    }
    let lines = take_lines();
    for instance in 0..3 {
        assert_eq!(changes(run, instance, &lines), [2, 2, 0, 0], "{} lines: {lines:#?}", lines.len());
    }
    assert!(lines.len() <= 3 * 12, "{} lines: {lines:#?}", lines.len());
    assert!(lines.iter().all(|line| line.starts_with("INFO") && !line.contains(" member ")), "{lines:#?}");
    Ok(())
}

/// With an immediate restart, the new nodes join before all the old ones have been removed.
async fn crash(run: &Run<Web>) {
    for downtime in [5 * SECOND, Duration::ZERO] {
        run.power_off(0);
        run.sleep(downtime).await;
        run.start(0);
        run.sleep(10 * SECOND).await;
        let lines = take_lines();
        assert_eq!(changes(run, 0, &lines), [2, 0, 2, 0], "{lines:#?}");
    }
}

async fn partition(run: &Run<Web>) -> Result {
    run.apply(&Fault::isolate(MachineId(0), 3))?;
    run.sleep(8 * SECOND).await;
    run.apply(&Fault::Heal)?;
    run.sleep(15 * SECOND).await;
    let lines = take_lines();
    let logged = [0, 1, 2].map(|instance| changes(run, instance, &lines));
    assert_eq!(logged, [[0, 0, 2, 2], [0, 0, 1, 1], [0, 0, 1, 1]], "{lines:#?}");
    Ok(())
}

#[test]
fn each_change_of_an_instance_is_one_line_in_the_log_of_each_other_instance() {
    log::set_logger(&Lines).unwrap();
    log::set_max_level(log::LevelFilter::Info);
    seeds(1).check(|sim: &mut Sim<Web>| {
        sim.processes(3, async |process, _| {
            Services::start(&process).await?;
            Ok(process.join(Web))
        });
        sim.faults(Faults::none());
        sim.lasting(75 * SECOND);
        let has_completed = Shared::<bool>::default();
        let completion = has_completed.clone();
        sim.workload(async move |run| {
            run.sleep(5 * SECOND).await;
            take_lines();
            restart_each(&run).await?;
            crash(&run).await;
            partition(&run).await?;
            completion.set(true);
            Ok(())
        });
        sim.eventually("the workload has completed", Duration::ZERO, move || has_completed.get());
    });
}
