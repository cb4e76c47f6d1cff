//! Runs the tree in the simulator, with all faults and with pipelined writes.

use devts::sim::{Faults, Run, Shared, Sim};
use devts_store::{Check, Store, StoreHandle};
use devts_zookeeper::tree::acl::{self, Acl, Entry, Grantee, Identities};
use devts_zookeeper::tree::sessions::{Caller, Connect, Refusal, TICK};
use devts_zookeeper::tree::transaction::{ANY_VERSION, Create, Operation};
use devts_zookeeper::tree::{Command, Tree};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use std::time::Duration;

type TreeRun = Run<Store<Tree>>;

fn random_operation(run: &TreeRun) -> Operation {
    let path = ["/a", "/b", "/a/x", "/a/y", "/b/x"][run.below(5) as usize].to_string();
    let data = Some(run.below(100).to_string().into());
    match run.below(9) {
        0..3 => {
            let is_ephemeral = run.below(2) == 0;
            let is_sequential = is_ephemeral && run.below(2) == 0;
            Operation::Create(Create { path, data, acl: Acl::default(), is_ephemeral, is_sequential })
        }
        3..5 => Operation::Delete { path, version: ANY_VERSION },
        5..7 => Operation::SetData { path, data, version: ANY_VERSION },
        7 => {
            let entry = Entry { permissions: acl::ADMIN | run.below(16) as i32, grantee: Grantee::Anyone };
            Operation::SetAcl { path, acl: Acl::new(vec![entry]), version: ANY_VERSION }
        }
        _ => Operation::Check { path, version: run.below(2) as i32 },
    }
}

/// Moves a session between the instances, and now and then abandons it.
async fn client(run: TreeRun, written: Shared<usize>) -> devts::Result {
    let mut known_session = None;
    while !run.is_over() {
        run.sleep(Duration::from_millis(200)).await;
        let Some(store) = run.pick().map(StoreHandle::from) else { continue };
        let connection = run.below(u64::MAX);
        let timeout = Duration::from_secs(4);
        let connect =
            Connect { session: known_session, password: "x".into(), timeout, connection, seen_zxid: 0 };
        let Ok(reply) = store.apply(Command::Connect(connect)).await else { continue };
        let session = reply.ok().map(|applied| known_session.unwrap_or(applied.zxid));
        known_session = session.filter(|_| run.below(10) > 0);
        let Some(session) = session else { continue };

        let write = |number| {
            let operations = (0..=run.below(2)).map(|_| random_operation(&run)).collect();
            let caller = Caller { session, connection };
            store.apply(Command::Write { caller, number, identities: Identities::new(), operations })
        };
        let replies: Vec<_> = FuturesOrdered::from_iter((0..8).map(write)).collect().await;
        let done = replies.iter().take_while(|reply| matches!(reply, Ok(Ok(_)))).count();
        let is_gap = matches!(replies.get(done), Some(Ok(Err(Refusal::EarlierWriteMissing))));
        assert!(!is_gap, "a write is missing, but no call has failed: {replies:?}");
        written.with(|written| *written += done);
    }
    Ok(())
}

async fn tick(run: TreeRun) -> devts::Result {
    while !run.is_over() {
        run.sleep(TICK).await;
        if let Some(store) = run.pick().map(StoreHandle::from) {
            _ = store.apply(Command::Tick { term: 1 }).await;
        }
    }
    Ok(())
}

#[test]
fn tree_is_linearizable() {
    devts::sim::seeds(10).check(|sim: &mut Sim<Store<Tree>>| {
        let check = Check::<Tree>::default();
        let recorder = check.clone();
        sim.processes(3, move |process, _place| {
            let recorder = recorder.clone();
            async move {
                let store = Store::on(process.disk("tree")?).machine::<Tree>().check(&recorder);
                Ok(process.join(store))
            }
        });
        sim.faults(Faults::all());
        let written = Shared::new(0);
        for written in [written.clone(), written.clone()] {
            sim.workload(|run| client(run, written));
        }
        sim.workload(tick);
        sim.always("the tree is linearizable", move || check.verdict());
        sim.sometimes("many writes succeed", move || written.get() > 1000);
    });
}
