//! The options of a [`Builder`] that concern a node's store, and not its membership.

use super::builder::Builder;
use super::skip;
use crate::api::node::Node;

/// # Options of a store
impl<N: Node> Builder<N> {
    /// Sets whether a node with persistent data may start empty, if neither its directory nor a running node
    /// has data of its kind. That concerns stores, and nodes with [`Builder::data`].
    ///
    /// | the cluster | by default | `true` | `false` |
    /// |---|---|---|---|
    /// | has not been created | waits for `devts init` | creates the cluster | waits for `devts init` |
    /// | has never had this kind | starts empty | starts empty | waits for `devts init --kind` |
    /// | has had data of this kind | waits for the data | starts empty | waits for the data |
    ///
    /// Without a key, and with all seed addresses on loopback, the cluster is created by default too. So is
    /// the first cluster of a simulated world.
    ///
    /// **Pass `true` only for the start that creates the cluster,** or after you have given up lost data.
    /// Instances that always pass it serve an empty service if their volumes are not mounted. If several
    /// instances pass it, they need [`Builder::expect`], or each may create a cluster of its own.
    ///
    /// The later nodes of a process inherit `false`. Of `true`, they inherit only the permission to create
    /// the cluster.
    ///
    /// # While a node waits
    ///
    /// The join returns, so that the program can start its other nodes and respond to probes. The node logs
    /// what to do, and [`Process::can_serve`](crate::Process::can_serve) fails with it. Calls to a store fail
    /// after their timeout. A node with `data` runs no handler or hook, not even `joined`. Its closures and
    /// emits wait, and fail with `NoData` after at most the join timeout.
    pub fn bootstrap(mut self, is_allowed: bool) -> Self {
        self.options.bootstrap = Some(is_allowed);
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
