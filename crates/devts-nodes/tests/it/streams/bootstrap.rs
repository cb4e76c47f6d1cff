//! Tests when the store of the streams is created in a service that forbids empty stores.

use super::instances::{Instances, Web, take};
use devts::sim::Shared;
use devts::{Process, Result};
use devts_fixtures::{Operate, SECOND};
use devts_nodes::__private::creation::Init;
use devts_nodes::Services;
use devts_nodes::store::StoreError;
use devts_nodes::streams::{Cursor, Streams};

/// Runs `test` on three instances that may create stores only while the shared flag is set.
fn with_flag(test: impl AsyncFnOnce(&Instances, Shared<bool>) -> Result) {
    let may_bootstrap = Shared::new(true);
    let flag = may_bootstrap.clone();
    let start = move |process: Process| {
        let builder = Services::builder().bootstrap(flag.get());
        async move {
            let services = builder.start(&process).await?;
            let streams = Streams::start(&process).await?;
            Ok(process.join(Web { services, streams }))
        }
    };
    Instances::run_with(3, start, async |instances| test(instances, may_bootstrap).await);
}

/// Otherwise a deployment would then replace the instance that has the last replica.
#[test]
fn guarded_instance_does_not_serve_beside_the_last_replica_of_the_streams() {
    with_flag(async |instances, may_bootstrap| {
        instances.streams(0).await.append("room", 1_u64).await?;
        may_bootstrap.set(false);
        for instance in 1..3 {
            instances.kill(instance)?;
            let disk = instances.0.machine(instance).unwrap().disk();
            disk.list()
                .iter()
                .filter(|name| name.contains("streams"))
                .try_for_each(|name| disk.remove(name))?;
            instances.0.start(instance)?;
        }
        instances.sleep(15 * SECOND).await;
        let reason = instances.0.process(1).unwrap().can_serve().unwrap_err().to_string();
        assert!(reason.contains("devts store recover"), "{reason}");
        Ok(())
    });
}

#[test]
fn guarded_service_gets_an_empty_history_only_on_request() {
    with_flag(async |instances, may_bootstrap| {
        let without_streams =
            instances.web(0).await.services.backups().only("raft-store/queues").take().await?;
        may_bootstrap.set(false);
        (0..3).try_for_each(|instance| {
            instances.kill(instance).and_then(|()| instances.erase_disk(instance))
        })?;
        instances.0.start_together(0..3, 60 * SECOND).await;
        let web = instances.web(0).await;
        assert_eq!(web.streams.cursor().await, Err(StoreError::NoMajority));

        web.services.backups().restore(&without_streams).await?;
        instances.sleep(10 * SECOND).await;
        let reason = instances.0.process(0).unwrap().can_serve().unwrap_err().to_string();
        assert!(reason.contains("the data of `raft-store/streams` is missing"), "{reason}");

        let kinds = vec!["kv".into(), "raft-store/streams".into()];
        Init { kinds, import_from: None, timeout: 10 * SECOND }.run(web.services.kv().node()).await?;
        instances.0.process(0).unwrap().can_serve()?;
        web.streams.append("room", 1_u64).await?;
        assert_eq!(take(&mut web.streams.subscribe("room", Cursor::OLDEST)).await, [Some(1)]);
        Ok(())
    });
}
