//! The methods of [`Cluster`] that report on this node: `why`, `stats`, counters and gauges.

use crate::api::cluster::Cluster;
use crate::diagnostics::stats::histogram::Histogram;
use crate::diagnostics::stats::{CustomCounter, Gauge, LabeledGauge, NodeCounters, Stats, StatsError};
use crate::diagnostics::why::{Why, WhyError};
use crate::queues::command::Command;
use crate::sync::lock;
use crate::sync::oneshot::oneshot;
use devts_proto::NodeId;

impl Histogram {
    /// Publishes the buckets as the series `name`, which ends with `_bucket`.
    pub fn publish(&self, name: &'static str, text: &'static str, node: &Cluster) {
        // The histogram comes first, or the driver could export the gauge in its place.
        lock(&node.core.metrics.histograms).insert(name, self.clone());
        node.set_labeled_gauge(name, text, "le", self.series());
    }
}

/// # Diagnostics and metrics
impl Cluster {
    /// Explains why `node` is, or is not, in this node's view.
    ///
    /// The result lists which observers lost contact with the node and when, whether the node refuted the
    /// suspicion, and which rule removed it. It implements `Display`, and the [`why`](crate::why) module
    /// describes its fields. The log line for a failed member is a summary of the same information.
    ///
    /// Each node keeps its own records, so other members may give a different explanation. This method may be
    /// awaited inside a handler.
    ///
    /// ```
    /// # use devts::{Node, Result};
    /// use devts::why::Standing;
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl Node for Quiet {}
    /// # fn main() -> Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// let other = devts::Process::new(node.address()).join(Quiet).must_join().await?;
    /// let mut changes = node.membership();
    /// while node.view().len() < 2 {
    ///     changes.next().await;
    /// }
    /// let id = other.id();
    /// other.stop().await?;
    /// while node.view().len() > 1 {
    ///     changes.next().await;
    /// }
    /// let why = node.why(id).await?;
    /// assert!(matches!(why.state, Standing::Left(_)));
    /// // a3f2 at 127.0.0.1:40123 left 0.001 s ago
    /// //     0.004 s ago  added to the view
    /// //     0.001 s ago  it left
    /// println!("{why}");
    /// # Ok(node.stop().await?) }) }
    /// ```
    ///
    /// # Errors
    ///
    /// Fails if this node is stopping or has stopped.
    pub async fn why(&self, node: NodeId) -> Result<Why, WhyError> {
        let (tx, answer) = oneshot();
        self.core.command_now(Command::Why { node, tx });
        answer.await.ok_or(WhyError::Stopped)
    }

    /// Returns this node's queue lengths, the lag of each peer, and its counters.
    ///
    /// The result implements `Display`, and the [`stats`](crate::stats) module describes its fields. This
    /// method may be awaited inside a handler.
    ///
    /// # Errors
    ///
    /// Fails if this node is stopping or has stopped.
    pub async fn stats(&self) -> Result<Stats, StatsError> {
        let (tx, answer) = oneshot();
        self.core.command_now(Command::Stats(tx));
        answer.await.ok_or(StatsError::Stopped)
    }

    /// Returns this node's counters. This does no I/O, and also works after the node has stopped.
    pub fn counted(&self) -> NodeCounters {
        *self.core.counted()
    }

    /// Adds `amount` to an application-defined counter, such as the number of orders placed. `text` describes
    /// the counter.
    ///
    /// The counter starts at 0 with each start of the node, and appears in [`Cluster::stats`] and `devts
    /// stats` from the first call on. Add 0 in the `joined` hook to publish it before anything has happened.
    /// With the `metrics` feature it is also exported, with the label `node`. By convention, its name ends in
    /// `_total`.
    ///
    /// Events that are replayed from the [journal](crate::Builder::data) do not count again.
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// node.increment_counter("orders_total", "orders placed", 1);
    /// node.increment_counter("orders_total", "orders placed", 2);
    /// assert_eq!(node.stats().await?.custom_counters[0].value, 3);
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn increment_counter(&self, name: &'static str, text: &'static str, amount: u64) {
        let amount = if self.core.is_replay() { 0 } else { amount };
        let mut counters = lock(&self.core.metrics.custom_counters);
        let counter = counters.entry(name).or_insert(CustomCounter { name, text, value: 0 });
        counter.value = counter.value.saturating_add(amount);
    }

    /// Sets an application-defined gauge, such as the number of open orders. `text` describes the gauge.
    ///
    /// The gauge appears in [`Cluster::stats`] and `devts stats`. With the `metrics` feature it is also
    /// exported, with the label `node`.
    ///
    /// ```
    /// # struct Quiet;
    /// # #[devts::node("quiet")] impl devts::Node for Quiet {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Quiet).await?;
    /// node.set_gauge("orders_open", "orders without a payment", 3);
    /// assert_eq!(node.stats().await?.gauges[0].value, 3);
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn set_gauge(&self, name: &'static str, text: &'static str, value: u64) {
        lock(&self.core.metrics.gauges).insert(name, Gauge { name, text, value });
    }

    /// Sets an application-defined gauge that has one series for each value of `label`.
    ///
    /// Pass all current series, as pairs of the label's value and the gauge's value. Earlier series that are
    /// missing become 0. The gauge appears in [`Cluster::stats`], and is exported with the `metrics` feature.
    /// The labels `node` and `kind` are reserved.
    ///
    /// Exporters never drop a series, so a gauge accepts only the first 256 values of its label. Further
    /// values are omitted with a warning until the node restarts.
    ///
    /// ```
    /// # fn example(node: &devts::Cluster) {
    /// node.set_labeled_gauge("stock", "items in the warehouse", "product", [("tea", 3), ("rice", 5)]);
    /// # }
    /// ```
    pub fn set_labeled_gauge<'a>(
        &self,
        name: &'static str,
        text: &'static str,
        label: &'static str,
        series: impl IntoIterator<Item = (&'a str, u64)>,
    ) {
        // The iterator is user code, so it must not run under the lock.
        let series = series.into_iter().map(|(label_value, value)| (label_value.to_owned(), value)).collect();
        let mut gauges = lock(&self.core.metrics.labeled_gauges);
        let gauge = gauges.entry(name).or_insert_with(|| LabeledGauge::new(name, text, label));
        gauge.update(series);
        let omitted = gauge.omitted;
        drop(gauges);
        if omitted > 0 {
            let max = LabeledGauge::MAX_SERIES;
            let text =
                format!("`{name}` omits {omitted} series, because `{label}` has had {max} other values");
            self.core.log_problem(log::Level::Warn, "devts::node", "labeled gauge", text);
        }
    }
}
