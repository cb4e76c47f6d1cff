//! How a node that has failed steps aside, and how it returns.
//!
//! It withdraws `ready` from its claim, so its keys move and `everywhere` skips it. The driver does that
//! itself, because commands wait for the disk. Once the node is well, it catches up twice:
//!
//! 1. While it is not ready, so that no emitter waits for its backlog. This also shows that each emitter has
//!    seen the withdrawal, so one that sees the node as ready later cannot mean the old claim.
//! 2. After it has claimed to be ready, for the events that were confirmed until the emitters saw that.
//!
//! Only then does it serve. Neither step gives up, or the node could accept a session that has ended.

use crate::api::cluster::Cluster;
use crate::api::everywhere::missed;
use crate::driver::{Driver, WATCHDOG_INTERVAL};
use crate::sync::oneshot::{Receiver, oneshot};
use futures_util::FutureExt;
use futures_util::future::AbortHandle;
use log::Level;

#[derive(Default)]
pub(super) enum Standing {
    #[default]
    Serving,
    Aside,
    /// The first step of the return.
    CatchingUp(CatchUp),
    /// The second step.
    Rejoining(CatchUp),
}

/// A task that catches up. Dropping this aborts it, so a relapse discards its result.
pub(super) struct CatchUp {
    task: AbortHandle,
    done: Receiver<()>,
}

impl CatchUp {
    fn start(cluster: Cluster, is_ready: bool) -> CatchUp {
        let (sender, done) = oneshot();
        let task = cluster.core.clone().spawn(async move {
            catch_up(&cluster, is_ready).await;
            sender.send(());
        });
        CatchUp { task, done }
    }

    fn is_done(&mut self) -> bool {
        (&mut self.done).now_or_never() == Some(Some(()))
    }
}

impl Drop for CatchUp {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Retries until the node has handled the events of all current emitters.
async fn catch_up(cluster: &Cluster, is_ready: bool) {
    loop {
        let target = missed::last_events(cluster, &missed::emitters(cluster), is_ready).await;
        // An emitter may have joined or come back during the queries.
        if missed::emitters(cluster).iter().all(|emitter| target.contains_key(emitter)) {
            if missed::handle_up_to(cluster, target).await {
                return;
            }
            let text = "this node cannot return yet, because events that it has missed are delayed";
            cluster.core.log_problem(Level::Warn, "devts::node", "return", text);
        }
        cluster.sleep(WATCHDOG_INTERVAL).await;
    }
}

impl Driver {
    /// Steps aside, or takes the next step of the return.
    pub(super) fn review_standing(&mut self, has_failed: bool) {
        let cluster = || Cluster { core: self.core.clone() };
        let standing = &mut self.watchdog.standing;
        let is_step_done = match standing {
            Standing::Serving | Standing::Aside => false,
            Standing::CatchingUp(step) | Standing::Rejoining(step) => step.is_done(),
        };
        match standing {
            _ if has_failed => self.step_aside(),
            Standing::Aside => *standing = Standing::CatchingUp(CatchUp::start(cluster(), false)),
            Standing::CatchingUp(_) if is_step_done => {
                *standing = Standing::Rejoining(CatchUp::start(cluster(), true));
                self.engine.set_ready();
                self.own_info_changed();
                self.core.driver.wake();
            }
            Standing::Rejoining(_) if is_step_done => {
                *standing = Standing::Serving;
                self.core.condition.set_aside(false);
                self.core.log_line(Level::Info, "devts::node", "this node has caught up, and serves again");
            }
            _ => {}
        }
    }

    fn step_aside(&mut self) {
        self.watchdog.standing = Standing::Aside;
        self.core.condition.set_aside(true);
        if self.engine.me().ready {
            self.engine.withdraw_ready();
            self.own_info_changed();
            self.core.driver.wake();
        }
    }
}
