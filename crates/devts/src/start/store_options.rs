//! The options of a [`Builder`] that concern a node's store, and not its membership.

use super::builder::Builder;
use super::skip;
use crate::api::node::Node;

/// # Options of a store
impl<N: Node> Builder<N> {
    /// Sets whether the node may create a new, empty store if it finds none. The default is `true`.
    ///
    /// A cluster that has lost all of its disks looks like one that starts for the first time. Pass `false`
    /// after the first deployment, so that a lost store is reported instead of being silently replaced.
    ///
    /// The option does not affect how the cluster itself forms. The ready-made nodes follow it, and a node of
    /// your own can read it with [`Cluster::may_bootstrap`](crate::Cluster::may_bootstrap).
    pub fn bootstrap(mut self, is_allowed: bool) -> Self {
        self.options.bootstrap = Some(is_allowed);
        self.options.forbids_bootstrap_in_code = !is_allowed;
        self
    }

    /// Sets whether the node may become a voter of its store. The default is `true`.
    ///
    /// A non-voter replicates the data, serves reads and forwards writes, but commits do not wait for it. Use
    /// it for read replicas in a distant region. It founds no store, and does not count among the
    /// [expected](Builder::expect) voters. A node that already has a vote keeps it until the store can do
    /// without it.
    ///
    /// The option does not affect the membership of the cluster. A node of your own can read it with
    /// [`Cluster::may_vote`](crate::Cluster::may_vote).
    pub fn vote(mut self, is_allowed: bool) -> Self {
        self.options.vote = Some(is_allowed);
        self
    }

    /// Sets the zone of the node: a name of up to 64 bytes for the machines that can fail together, such as a
    /// rack or a data centre.
    ///
    /// A store spreads its voters over the zones of its nodes. A node of your own can read the option with
    /// [`Cluster::zone`](crate::Cluster::zone).
    pub fn zone(mut self, name: impl Into<String>) -> Self {
        self.options.zone = Some(name.into());
        self
    }

    /// Makes a store skip these commands instead of applying them, to get past one that fails on every
    /// replica.
    ///
    /// The error of the store gives the id in hexadecimal. Restart **every** instance with it, or the
    /// replicas can differ. The ids add to those of earlier calls, of the process's first node and of
    /// `DEVTS_SKIP`. An invalid value of that variable fails the join, except in a process from
    /// [`Process::new`](crate::Process::new), which only logs a warning.
    ///
    /// ```no_run
    /// # async fn example(process: devts::Process, store: impl devts::Node) -> devts::Result {
    /// let id = u64::from_str_radix("5f0c2e91a7b3d846", 16)?; // from your own configuration
    /// let node = process.join(store).skip_commands([id]).await?;
    /// # Ok(()) }
    /// ```
    pub fn skip_commands(mut self, ids: impl IntoIterator<Item = u64>) -> Self {
        skip::add(&mut self.options.skip, ids);
        self
    }
}
