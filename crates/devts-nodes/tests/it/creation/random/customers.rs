//! Reads and writes each kind on each instance, behind a load balancer that follows `can_serve()`.

use super::oracle::{Observation, Oracle};
use crate::creation::instance::{OnStart, Running};
use crate::creation::replica::Replica;
use devts::rt::Runtime;
use devts::sim::{Machine, Shared};
use devts_fixtures::{MILLISECOND, SECOND};
use futures_util::future::{Either, select};
use std::pin::pin;
use std::sync::Arc;

pub(super) fn on_start(oracle: Shared<Oracle>, site: usize) -> OnStart {
    Arc::new(move |running| {
        for replica in &running.replicas {
            running.machine.spawn(Box::pin(visit(oracle.clone(), site, running.clone(), replica.clone())));
        }
    })
}

async fn briefly<T>(machine: &Machine, call: impl Future<Output = devts::Result<T>>) -> Option<T> {
    match select(pin!(call), machine.sleep(2 * SECOND)).await {
        Either::Left((outcome, _)) => outcome.ok(),
        Either::Right(_) => None,
    }
}

async fn visit(oracle: Shared<Oracle>, site: usize, running: Running, replica: Replica) {
    let Running { machine, process, .. } = running;
    let host = machine.machine_name();
    let kind = replica.node().kind();
    for round in 0..u32::MAX {
        let was_serving = process.can_serve().is_ok();
        // A node that does not serve must not have foreign data either. Its read runs in the background of
        // the probes, so that the first moment of serving is not missed.
        let read = briefly(&machine, replica.read());
        let probes = async {
            while was_serving || process.can_serve().is_err() {
                machine.sleep(if was_serving { 2 * SECOND } else { 20 * MILLISECOND }).await;
            }
        };
        let mut probes = pin!(probes);
        let Either::Left((keys, _)) = select(pin!(read), &mut probes).await else { continue };
        if let Some(keys) = &keys {
            let record = &replica.record();
            oracle.with(|it| it.observe(&Observation { site, host: &host, kind, record, keys, was_serving }));
        }
        if was_serving
            && keys.is_some()
            && (round.is_multiple_of(3) || keys.is_some_and(|keys| keys.is_empty()))
        {
            let key = oracle.with(|oracle| oracle.new_key(replica.record().id.number));
            if briefly(&machine, replica.write(key)).await.is_some() {
                oracle.with(|oracle| oracle.acknowledge(key, kind));
            }
        }
        select(machine.sleep(2 * SECOND), probes).await;
    }
}
