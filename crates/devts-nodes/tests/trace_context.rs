//! Tests trace propagation through `Kv` and `Store`.
//!
//! The propagator is global, so these tests are a separate binary.

#![allow(clippy::disallowed_types, reason = "OpenTelemetry writes headers into a `HashMap`")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

#[allow(dead_code, reason = "the tests of devts use the rest")]
#[path = "../../devts/tests/trace_context/harness.rs"]
mod harness;

use crate::harness::{INFO, SECOND, http_request, is_in, simulate, turns};
use devts::Result;
use devts::rt::Runtime;
use devts_nodes::store::{Store, StoreHandle};
use devts_nodes::{Kv, KvHandle, RemoteKv};
use futures_util::future::try_join_all;
use std::path::Path;
use std::sync::Arc;
use tracing::Instrument;

#[test]
fn kv_writes_continue_the_trace_on_other_nodes() {
    simulate(INFO, async |[first, second, _], exported| {
        let kv = KvHandle::from(devts::join((), Kv::default()).runtime(first).await?);
        let peer = devts::join(kv.node().address(), Kv::default()).runtime(second).must_join().await?;
        kv.put("a", "1").instrument(http_request(1, "")).await?;
        kv.delete("a").everywhere().instrument(http_request(2, "")).await?;
        RemoteKv::new(kv.node(), peer.id()).put("b", "1").instrument(http_request(3, "")).await?;
        peer.sleep(SECOND).await;
        let spans = exported.take();
        assert_eq!([1, 2, 3].map(|trace| turns(&spans, "kv.write", trace)), [1, 1, 1]);
        Ok(())
    });
}

async fn stores(machines: [Arc<dyn Runtime>; 3]) -> Result<Vec<StoreHandle>> {
    let joining = machines.into_iter().zip(1..).map(async |(machine, number)| {
        let store = Store::on(machine.disk(Path::new("store"))?);
        let builder = devts::join("n1:2233,n2:2233,n3:2233", store).bind(format!("n{number}:2233"));
        Ok(StoreHandle::from(builder.expect(3).runtime(machine).await?))
    });
    try_join_all(joining).await
}

#[test]
fn idle_store_with_a_lease_exports_no_spans() {
    simulate(INFO, async |machines, exported| {
        let start = async {
            let stores = stores(machines).await?;
            stores[0].lease("job").spawn(async |_lease| std::future::pending().await);
            stores[0].put("a", "1").await?;
            Result::<_>::Ok(stores)
        };
        let stores = start.instrument(http_request(1, "")).await?;
        stores[0].node().sleep(SECOND).await;
        assert!(exported.take().iter().any(|span| span.name == "http"), "a task keeps the span open");
        stores[0].node().sleep(30 * SECOND).await;
        assert_eq!(exported.take().len(), 0);
        Ok(())
    });
}

#[test]
fn store_write_is_traced_to_the_leader_but_not_through_replication() {
    simulate(INFO, async |machines, exported| {
        let stores = stores(machines).await?;
        stores[0].put("a", "0").await?;
        for store in &stores {
            store.put("a", "1").into_future().instrument(http_request(1, "")).await?;
        }
        stores[0].node().sleep(SECOND).await;
        let spans = exported.take();
        assert_eq!(turns(&spans, "raft-store.ask", 1) + turns(&spans, "raft-store.propose", 1), 3);
        assert_eq!(turns(&spans, "raft-store.raft", 1), 0);
        assert!(spans.iter().all(|span| is_in(span, 1)));
        Ok(())
    });
}
