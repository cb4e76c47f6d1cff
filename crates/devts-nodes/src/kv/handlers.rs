//! The `Node` implementation of `Kv`: its handlers, its snapshots and its periodic work. No handler awaits.

use super::backup::{Export, Import, Imported, Prune, SavedEntry};
use super::confirm::ConfirmWrite;
use super::error::KvError;
use super::event::{NamedWritten, Written};
use super::map::Write;
use super::map::deadlines::RemainingTtl;
use super::name::map_name;
use super::node::{Kv, KvInfo};
use super::remote::{Page, PutRequest, PutWithTtlRequest, ReadRequest, WatchRequest};
use super::snapshot::NodeSnapshot;
use super::transfer::Mode;
use super::ttl::estimates::RemainingTtlsRequest;
use super::ttl::expiry::deadline_source;
use super::ttl::timestamps::{DeviatingTtls, DeviatingTtlsRequest};
use devts::__private::health::reply_has_applied;
use devts::handlers::Deferred;
use devts::toolkit::log_line;
use devts::{Cluster, Context, Node};
use devts_store::__private::remote::forward_changes;
use log::Level;
use std::time::Duration;

/// The interval at which a node expires entries and samples its digest.
const TICK_INTERVAL: Duration = Duration::from_millis(500);

#[devts::node("kv")]
impl Node for Kv {
    const EVENTS_FROM: Option<&'static [&'static str]> = Some(&[]);
    const EVENTS_COMMUTE: bool = true;

    async fn joined(&mut self, cx: &mut Context<Self>) -> devts::Result {
        self.notifier.cluster = Some((**cx).clone());
        self.notifier.changes.wait_for_disk(cx);
        self.boot = cx.origin().boot;
        self.resume_countdowns(cx).await;
        self.tick(cx);
        cx.every(TICK_INTERVAL, Kv::tick);
        Kv::track_absences(cx);
        cx.set_event_sourced();
        Ok(())
    }

    #[on]
    fn written(&mut self, event: Written, cx: &mut Context<Self>) {
        if map_name(cx).is_none() {
            self.receive(event.writes, cx);
        }
    }

    #[on]
    fn named_written(&mut self, event: NamedWritten, cx: &mut Context<Self>) {
        if map_name(cx) == Some(&event.map) {
            self.receive(event.writes, cx);
        }
    }

    #[on]
    fn get_remaining_ttls(
        &mut self,
        request: RemainingTtlsRequest,
        cx: &mut Context<Self>,
    ) -> Vec<Option<RemainingTtl>> {
        self.remaining_ttls(&request, cx.now())
    }

    #[on]
    fn get_deviating_ttls(&mut self, request: DeviatingTtlsRequest, cx: &mut Context<Self>) -> DeviatingTtls {
        self.deviating_ttls(&request, cx)
    }

    #[on]
    fn read(&mut self, read: ReadRequest) -> Page {
        read.respond(&self.map)
    }

    #[on]
    fn confirm_write(&mut self, write: ConfirmWrite, cx: &mut Context<Self>) -> Deferred<bool> {
        let (reply, deferred) = cx.defer();
        reply_has_applied(reply, self.map.has_applied(&write.key, write.version));
        deferred
    }

    #[on]
    fn remote_put(&mut self, request: PutRequest, cx: &mut Context<Self>) -> Deferred<bool> {
        self.execute_remote(request.into(), cx)
    }

    #[on]
    fn remote_put_with_ttl(&mut self, request: PutWithTtlRequest, cx: &mut Context<Self>) -> Deferred<bool> {
        self.execute_remote(request.into(), cx)
    }

    #[on]
    fn remote_watch(
        &mut self,
        WatchRequest { prefix }: WatchRequest,
        cx: &mut Context<Self>,
    ) -> devts::Result {
        let changes = self.watch(prefix);
        let channel = cx.accept()?;
        cx.spawn(forward_changes(Cluster::clone(cx), |_| None, changes, channel, |change| change));
        Ok(())
    }

    #[on]
    fn export(&mut self, export: Export, cx: &mut Context<Self>) -> Deferred<Vec<SavedEntry>> {
        let (reply, deferred) = cx.defer();
        export.respond(self, reply, cx);
        deferred
    }

    #[on]
    fn import(&mut self, import: Import, cx: &mut Context<Self>) -> Deferred<Imported> {
        reply_with(import.run(&self.map, cx.handle().into()), cx)
    }

    #[on]
    fn prune(&mut self, prune: Prune, cx: &mut Context<Self>) -> Deferred<Imported> {
        reply_with(prune.run(&self.map, cx.handle().into()), cx)
    }

    #[snapshot(in_background)]
    fn snapshot(&self) -> NodeSnapshot {
        self.freeze()
    }

    #[restore(in_steps)]
    fn restore(&mut self, snapshot: NodeSnapshot) -> devts::Result<Option<NodeSnapshot>> {
        self.transfer_step(snapshot, Mode::Restore)
    }

    #[merge(in_steps)]
    fn merge(&mut self, snapshot: NodeSnapshot) -> devts::Result<Option<NodeSnapshot>> {
        self.transfer_step(snapshot, Mode::Merge)
    }
}

fn reply_with(
    writes: impl Future<Output = Result<Imported, KvError>> + Send + 'static,
    cx: &mut Context<Kv>,
) -> Deferred<Imported> {
    let (reply, deferred) = cx.defer();
    cx.spawn(async move {
        match writes.await {
            Ok(imported) => reply.send(imported),
            Err(error) => reply.fail(error),
        }
    });
    deferred
}

impl Kv {
    fn receive(&mut self, writes: Vec<Write>, cx: &mut Context<Self>) {
        match self.map.defers_fsync(&writes) {
            true => cx.without_fsync(|cx| self.apply_remote(writes, cx)),
            false => self.apply_remote(writes, cx),
        }
    }

    fn apply_remote(&mut self, writes: Vec<Write>, cx: &Context<Self>) {
        let source = deadline_source(&writes, cx);
        self.journal_arrival(&writes, source, cx);
        writes.into_iter().for_each(|write| self.apply(write, source));
    }

    fn tick(&mut self, cx: &mut Context<Self>) {
        self.remote_writes.drop_abandoned();
        self.index_quotas(cx);
        self.check_estimates(cx);
        self.expire_entries(cx);
        self.release_tombstones(cx);
        self.publish_digest(cx);
        self.set_gauges(cx);
        self.report_bounds(cx);
    }

    fn set_gauges(&self, cx: &Context<Self>) {
        let keys = self.map.live_keys() as u64;
        let bytes = self.map.bytes() as u64;
        cx.set_gauge("devts_kv_keys", "keys that have a value in this node's replica", keys);
        cx.set_gauge("devts_kv_bytes", "total size of those keys and their values", bytes);
    }

    fn publish_digest(&mut self, cx: &mut Context<Self>) {
        let info = KvInfo { entries: self.map.entries() as u64, digest: self.map.digest() };
        let members = cx.view().len() as u32;
        if self.digests.is_due(info, cx.now(), TICK_INTERVAL, members)
            && let Err(error) = cx.set_status(&info)
        {
            log_line(cx, Level::Debug, "devts::kv", format_args!("cannot publish the digest: {error}"));
        }
    }
}

#[cfg(test)]
mod tests;
