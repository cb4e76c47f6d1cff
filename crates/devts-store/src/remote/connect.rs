//! [`RemoteStore::connect`]: joins a script to the cluster as a guest, for as long as it has a client.

use super::replicas::Replicas;
use super::route::Route;
use super::{DEFAULT_TIMEOUT, RemoteStore};
use devts::__private::ErasedFuture;
use devts::__private::Setting;
use devts::errors::JoinError;
use devts::handlers::Gap;
use devts::{Cluster, Context, Error, Node, Process, Result};
use futures_channel::oneshot;
use std::sync::Arc;
use std::time::Duration;

/// How long the instances get to respond, and then to start a node of the store.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);

/// The guest's node, which only sends requests.
struct Script;

#[devts::node("script")]
impl Node for Script {
    const EVENTS_FROM: Option<&'static [&'static str]> = Some(&[]);

    /// The node handles no events, so missing some is no reason for a warning.
    async fn gap(&mut self, _: Gap, _: &mut Context<Self>) {}
}

impl RemoteStore {
    /// Connects to a store of a running service, from a script or another program that is not one of its
    /// instances. `kind` is the [kind](devts::Member::kind) of the store's nodes.
    ///
    /// The program [joins as a guest](Process::join_as_guest), and the client
    /// [uses whichever node works](RemoteStore::of_kind). The guest leaves when the last clone of the client
    /// is dropped, which also ends its [watches](RemoteStore::watch).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use devts_store::{RemoteStore, Store};
    ///
    /// # async fn example() -> devts::Result {
    /// let store = RemoteStore::connect(&devts::Process::from_env()?, <Store as devts::Node>::kind()).await?;
    /// println!("{:?}", store.get("limit").await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails at once if the process has no seed addresses, or if the instances refuse its key or cluster
    /// name. Fails after 5 s if no instance responds, or if no member has this kind. It never founds a
    /// cluster.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future disconnects the guest.
    pub async fn connect(process: &Process, kind: &str) -> Result<RemoteStore> {
        RemoteStore::join_and_wait(process, kind).await
    }

    #[inline(never)]
    fn join_and_wait<'a>(process: &'a Process, kind: &'a str) -> ErasedFuture<'a, Result<RemoteStore>> {
        ErasedFuture::new(async move {
            let joined = process.join_as_guest(Script).timeout(TIMEOUT).await;
            let guest = joined.map_err(|error| explain(error, process))?;
            let cluster = Cluster::clone(&guest);
            // A program that connects for each request would otherwise fill the cluster with guests.
            let (in_use, dropped) = oneshot::channel();
            cluster.spawn(async move {
                _ = dropped.await;
                _ = guest.stop().await; // it has no state that a failed stop could lose
            });
            wait_for_store(&cluster, kind).await?;
            let route = Route::Kind(Arc::new(Replicas::new(kind.into(), Some(in_use))));
            Ok(RemoteStore { cluster, route, timeout: DEFAULT_TIMEOUT })
        })
    }
}

/// Replaces the advice for a member, which is to found a cluster.
fn explain(error: JoinError, process: &Process) -> Error {
    match error {
        JoinError::NobodyAnswered { seeds, after } => Error::msg(format!(
            "cannot connect to the service: no instance responded at {} within {after:?}. Check that the \
             service is running, and that {} has the addresses of its cluster ports",
            seeds.join(", "),
            Setting::Seeds.name_in(process)
        )),
        error => error.into(),
    }
}

/// An instance that has just started joins its store after its other nodes.
async fn wait_for_store(guest: &Cluster, kind: &str) -> Result {
    let deadline = guest.now() + TIMEOUT;
    while guest.find_node(|member| member.kind == kind).is_none() {
        if guest.now() >= deadline {
            let advice = match guest.find_node(|member| member.base_kind() == kind) {
                Some(named) => {
                    format!("The store has a name, so pass {:?} to `RemoteStore::connect`", named.kind)
                }
                None => {
                    format!("Check that {} leads to the service that runs it", Setting::Seeds.name_on(guest))
                }
            };
            let text = format!(
                "cannot connect to the store: no member of the cluster has the kind `{kind}`. {advice}"
            );
            return Err(Error::msg(text));
        }
        guest.sleep(POLL).await;
    }
    Ok(())
}
