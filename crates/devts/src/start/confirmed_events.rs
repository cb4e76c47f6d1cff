//! The last step of a join with a data directory: waits for the events that were confirmed without this node.

use crate::api::cluster::Cluster;
use crate::api::everywhere::missed;
use crate::node_core::Core;
use crate::queues::command::Command;
use crate::sync::within;
use log::Level;
use std::pin::pin;
use std::sync::Arc;

/// Each query needs a link. A node with more replicas than this queries none, so that a start does not
/// connect to thousands of members.
const MAX_QUERIES: usize = 64;

const DELAYED: &str = "they do not respond or their events are delayed";
const TOO_MANY: &str = "there are too many to query them";

/// Waits for at most `donor_timeout`, and then lets `pick_node` choose this node.
pub(super) async fn wait(core: &Arc<Core>) {
    let cluster = Cluster { core: core.clone() };
    let timeout = core.config.donor_timeout;
    let outcome = within(&*core.runtime, timeout, pin!(handle_confirmed_events(&cluster))).await;
    if let Err(reason) = outcome.unwrap_or(Err(DELAYED))
        && !core.is_stopping()
    {
        let text = format!(
            "starting without the latest events of some members, because {reason}: reads on this node may be \
             stale until those events arrive"
        );
        core.log_line(Level::Warn, "devts::node", text);
    }
    core.command(Command::SetAvailable(true));
}

/// Fails with the reason if some of those events may not have been handled.
async fn handle_confirmed_events(cluster: &Cluster) -> Result<(), &'static str> {
    let mut emitters = missed::emitters(cluster);
    if emitters.is_empty() {
        return Ok(());
    }
    let are_too_many = emitters.len() > MAX_QUERIES;
    if are_too_many {
        emitters.clear();
    }
    let target = missed::last_events(cluster, &emitters, true).await;
    match missed::handle_up_to(cluster, target).await {
        true if are_too_many => Err(TOO_MANY),
        true => Ok(()),
        false => Err(DELAYED),
    }
}
