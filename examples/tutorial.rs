//! `tutorial`: the program that the tutorial builds. Players draw random scores, and every player learns the
//! best score. The `DEVTS_*` variables of [`Process::from_env`] form the cluster.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a first program prints its results")]

use devts::{Context, Event, Node, Process, Result};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Sent to all other players.
#[derive(Serialize, Deserialize, Event)]
#[event("game.record")]
struct Record(u64);

#[derive(Default)]
struct Player {
    best: u64,
}

#[devts::node("player")]
impl Node for Player {
    #[on]
    fn record(&mut self, Record(score): Record) {
        self.best = self.best.max(score);
    }

    #[snapshot] // the state that a joining player gets
    fn snapshot(&self) -> u64 {
        self.best
    }

    #[restore]
    fn restore(&mut self, best: u64) {
        self.best = best;
    }

    #[merge] // two sides of a partition meet again
    fn merge(&mut self, best: u64) {
        self.best = self.best.max(best);
    }
}

impl Player {
    fn play(&mut self, cx: &mut Context<Self>) -> Result {
        let score = cx.random() % 1_000_000;
        if score > self.best {
            cx.emit(Record(score))?; // if this fails, nothing has changed
            self.best = score;
        }
        Ok(())
    }
}

fn main() -> Result {
    env_logger::init_from_env(env_logger::Env::default().default_filter_or("warn"));
    devts::block_on(async {
        let process = Process::from_env()?;
        let process = process.with_runtime(devts_example_runtime::announced()?);
        let builder = process.join(Player::default());
        let builder = builder.data(process.path("scores")?);
        let node = builder.await?;
        node.with(|_, cx| {
            cx.every(Duration::from_secs(1), |player, cx| {
                if let Err(error) = player.play(cx) {
                    eprintln!("{error}");
                }
                println!("best score {}", player.best);
            });
        })
        .await?;
        process.run_until(std::future::pending::<()>()).await // until Ctrl-C or SIGTERM
    })
}

#[test]
fn all_players_know_the_best_score() {
    devts::sim::seeds(100).check(|sim: &mut devts::sim::Sim<Player>| {
        sim.nodes(3, |_| Player::default());
        sim.workload(|run| async move {
            while !run.is_over() {
                if let Some(node) = run.pick() {
                    let _ = node.with(|player, cx| player.play(cx)).await;
                }
                run.sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        });
        let best = sim.observe(|player: &Player| player.best);
        sim.eventually("all players know the best score", Duration::from_secs(5), move || best.all_equal());
    });
}
