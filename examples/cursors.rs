//! `cursors NAME [SEED_ADDRESS]`: shared cursors. Each process moves its own cursor and prints all of them. A
//! cursor disappears when its process stops or fails.
#![allow(clippy::print_stdout, reason = "the example has no logger")]

use devts::parts::{Change, Owned};
use devts::{Node, NodeHandle, Process, Result};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Cursor {
    x: u32,
    y: u32,
}

#[derive(Default)]
struct Board {
    cursors: Owned<Cursor>,
}

#[devts::node("board", parts(cursors = "board.cursors"))]
impl Node for Board {}

async fn move_cursor(node: NodeHandle<Board>, name: String) -> Result {
    let cursor =
        node.with(move |board, _| board.cursors.insert("drawing", &name, &Cursor::default())).await??;
    for step in 1.. {
        node.sleep(Duration::from_secs(1)).await;
        cursor.update(&Cursor { x: step % 80, y: step % 24 }).await?;
    }
    Ok(())
}

fn main() -> Result {
    devts::block_on(async {
        let stop = devts::ctrl_c();
        let mut arguments = std::env::args().skip(1);
        let name = arguments.next().unwrap_or("ada".into());
        let process =
            Process::new(arguments.collect::<Vec<_>>()).with_runtime(devts_example_runtime::announced()?);
        let node = process.join(Board::default()).bind(0).await?; // any free port, open to other processes
        println!("others can join at {}", node.address());

        let mut changes = node.with(|board, _| board.cursors.follow("drawing")).await??;
        node.spawn(async move {
            while let Some(change) = changes.next().await {
                match change {
                    Change::Snapshot(cursors) => println!("drawing: {:?}", cursors.keys()),
                    Change::Added { key, .. } => println!("{key} came"),
                    Change::Updated { key, entry } => println!("{key} is at {:?}", entry.value),
                    Change::Removed { key, .. } => println!("{key} left"),
                }
            }
        });
        let moving = move_cursor(node.clone(), name);
        node.spawn(async { _ = moving.await.inspect_err(|error| println!("{error}")) });
        process.run_until(stop).await
    })
}

#[cfg(all(test, feature = "sim"))]
#[test]
fn every_member_sees_exactly_the_cursors_of_the_running_members() {
    use devts::sim::{Faults, Sim};
    devts::sim::seeds(3).check(|sim: &mut Sim<Board>| {
        let run = sim.nodes(3, |_| Board::default());
        sim.faults(Faults::all());
        sim.workload(async |run: devts::sim::Run<Board>| {
            // Each process gets one cursor, also after the faults have restarted it.
            let mut started = std::collections::BTreeSet::new();
            let mut is_settled = false;
            while !is_settled {
                if run.is_over() {
                    run.cluster().settled(Duration::from_secs(100)).await.expect("the cluster recovers");
                    is_settled = true;
                }
                for node in run.running() {
                    let Ok(life) = node.with(|_, cx| cx.origin()).await else { continue };
                    if started.insert(life) {
                        let moving = move_cursor(node.clone(), life.to_string());
                        node.spawn(async { _ = moving.await });
                    }
                }
                run.sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        });
        let seen = sim.observe(|board: &Board| {
            let cursors = board.cursors.list("drawing").unwrap_or_default();
            Vec::from_iter(cursors.into_values().flatten().map(|entry| entry.id.owner().node))
        });
        sim.eventually("there is one cursor per member", Duration::from_secs(10), move || {
            let running = Vec::from_iter(run.running().iter().map(|node| node.id()));
            match seen.all(|owners| *owners == running) {
                true => Ok(()),
                false => Err(format!("the members see the cursors of {:?}", seen.values())),
            }
        });
    });
}
