//! A duty of the leader, with a fencing token.

use devts::Result;
use devts_store::{At, Machine, StoreHandle};
use futures_util::future::{Either, select};
use serde::{Deserialize, Serialize};
use std::pin::pin;
use std::time::Duration;

#[derive(Default, Serialize, Deserialize)]
struct Duty {
    token: u64,
    steps: u64,
}

#[derive(Serialize, Deserialize)]
enum Command {
    TakeOver,
    Step { token: u64 },
}

impl Machine for Duty {
    const NAME: &'static str = "duty";
    type Command = Command;
    type Reply = u64; // the current token

    fn apply(&mut self, command: Command, at: &mut At) -> u64 {
        match command {
            Command::TakeOver => self.token = at.index(),
            Command::Step { token } if token == self.token => self.steps += 1,
            Command::Step { .. } => {} // it comes from a former leader
        }
        self.token
    }
}

/// Works until another node has taken over.
async fn do_duty(store: &StoreHandle<Duty>) -> Result {
    let token = store.apply(Command::TakeOver).await?;
    while store.apply(Command::Step { token }).await? == token {
        store.node().sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// Every instance spawns this. Each change of the leader cancels the duty.
async fn run_duty_on_leader(store: StoreHandle<Duty>) {
    let mut changes = store.watch_leader();
    loop {
        let duty = async {
            while store.leader().is_some_and(|leader| leader.is_local) {
                if let Err(error) = do_duty(&store).await {
                    eprintln!("the duty has failed: {error}");
                }
                store.node().sleep(Duration::from_secs(1)).await;
            }
            std::future::pending::<()>().await;
        };
        if let Either::Left((None, _)) = select(pin!(changes.next()), pin!(duty)).await {
            return; // the node has stopped
        }
    }
}

mod tests {
    use super::*;
    use crate::cluster::{SECOND, find, simulate, start};
    use devts::sim::Fault;

    #[test]
    fn fencing_token_keeps_a_paused_leader_from_continuing_its_duty() -> Result {
        simulate(async |world, hosts| {
            let stores = start(hosts, |store, _| store.machine::<Duty>()).await?;
            for store in &stores {
                store.node().spawn(run_duty_on_leader(store.clone()));
            }
            let paused = find(&stores, true);
            let store = &stores[paused];
            world.sleep(SECOND).await;
            let old_token = store.read(|duty| duty.token).await?;

            world.apply(&Fault::pause(hosts[paused].id(), 4 * SECOND))?;
            world.sleep(6 * SECOND).await;
            assert!(store.apply(Command::Step { token: old_token }).await? > old_token);

            // Its `TakeOver` can arrive late too, and the real leader then has to fetch a new token.
            let late_token = store.apply(Command::TakeOver).await?;
            world.sleep(3 * SECOND).await;
            let (token, steps) = store.read(|duty| (duty.token, duty.steps)).await?;
            assert!(token > late_token);

            // One instance does the duty, at one step per second.
            world.sleep(5 * SECOND).await;
            let (last_token, last_steps) = store.read(|duty| (duty.token, duty.steps)).await?;
            assert_eq!(last_token, token);
            assert!((4..=6).contains(&(last_steps - steps)), "{steps}, then {last_steps}");
            Ok(())
        })
    }

    #[test]
    fn step_with_an_outdated_token_has_no_effect() {
        let mut duty = Duty { token: 2, steps: 0 };
        assert_eq!(duty.apply(Command::Step { token: 1 }, &mut At::new(3, SECOND)), 2);
        assert_eq!(duty.steps, 0);
    }
}
