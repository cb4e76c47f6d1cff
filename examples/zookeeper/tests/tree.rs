//! Tests the state machine without a store.

use devts_store::{At, Machine};
use devts_zookeeper::tree::acl::Identities;
use devts_zookeeper::tree::sessions::{Caller, Connect, RENEWAL_INTERVAL, Refusal, TICK};
use devts_zookeeper::tree::transaction::{Create, Failure, Operation};
use devts_zookeeper::tree::{Applied, Change, Code, Command, Tree};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Default)]
struct Replica {
    tree: Tree,
    time: Duration,
    term: u64,
    changes: Vec<String>,
}

impl Replica {
    fn apply(&mut self, command: Command) -> Result<Applied, Refusal> {
        let mut at = At::new(self.tree.zxid + 1, self.time);
        let reply = self.tree.apply(command, &mut at);
        self.changes.extend(at.announced().into_iter().map(|change| match change {
            Change::Znode { event, path, .. } => format!("{event:?} {path}"),
            Change::Disconnected(connection) => format!("Disconnected {connection}"),
        }));
        reply
    }

    fn connect(&mut self, session: Option<u64>, connection: u64) -> Result<Caller, Refusal> {
        let connect = Connect { session, password: "x".into(), timeout: TIMEOUT, connection, seen_zxid: 0 };
        let applied = self.apply(Command::Connect(connect))?;
        Ok(Caller { session: session.unwrap_or(applied.zxid), connection })
    }

    fn write(&mut self, caller: Caller, number: u64, operations: Vec<Operation>) -> Result<Applied, Refusal> {
        self.apply(Command::Write { caller, number, identities: Identities::new(), operations })
    }

    /// Returns a replica with one session, which owns `/lock`.
    fn with_lock() -> (Replica, Caller) {
        let mut replica = Replica::default();
        let caller = replica.connect(None, 1).unwrap();
        replica.write(caller, 0, vec![create_ephemeral("/lock")]).unwrap();
        (replica, caller)
    }

    /// Ticks until `/lock` is gone, and returns the time of the last tick that has kept it.
    fn end_of_lock(&mut self) -> Duration {
        while self.tree.znodes.get("/lock").is_ok() {
            self.time += TICK;
            self.apply(Command::Tick { term: self.term }).unwrap();
        }
        self.time - TICK
    }
}

fn create_ephemeral(path: &str) -> Operation {
    Operation::Create(Create { path: path.into(), is_ephemeral: true, ..Create::default() })
}

#[test]
fn session_lasts_its_timeout_after_the_last_response_without_a_renewal() {
    let (mut replica, caller) = Replica::with_lock();
    assert_eq!(replica.end_of_lock(), RENEWAL_INTERVAL + TIMEOUT);
    assert_eq!(replica.changes[2..], ["Disconnected 1", "Deleted /lock", "ChildrenChanged /"]);
    assert_eq!(replica.connect(Some(caller.session), 2).err(), Some(Refusal::Expired));
}

#[test]
fn session_gets_its_whole_timeout_after_an_outage_in_which_other_calls_have_waited() {
    let (mut replica, _) = Replica::with_lock();
    for connection in 2..10 {
        replica.time += SECOND;
        replica.connect(None, connection).unwrap();
    }
    let first_tick = replica.time + TICK;
    assert_eq!(replica.end_of_lock(), first_tick + RENEWAL_INTERVAL + TIMEOUT);
}

#[test]
fn session_gets_its_whole_timeout_after_an_election() {
    let (mut replica, _) = Replica::with_lock();
    replica.term += 1;
    assert_eq!(replica.end_of_lock(), TICK + RENEWAL_INTERVAL + TIMEOUT);
}

#[test]
fn write_is_refused_after_a_gap_and_after_its_session_has_moved() {
    let (mut replica, caller) = Replica::with_lock();
    assert_eq!(replica.write(caller, 2, vec![]).err(), Some(Refusal::EarlierWriteMissing));
    let moved = replica.connect(Some(caller.session), 2).unwrap();
    assert_eq!(replica.write(caller, 1, vec![]).err(), Some(Refusal::Moved));
    assert!(replica.write(moved, 0, vec![]).is_ok());
}

#[test]
fn failed_multi_leaves_no_trace() {
    let (mut replica, caller) = Replica::with_lock();
    let delete = Operation::Delete { path: "/lock".into(), version: 0 };
    let operations = vec![delete, create_ephemeral("/other"), create_ephemeral("/other/child")];
    let outcome = replica.write(caller, 1, operations).unwrap().outcome;
    assert_eq!(outcome.err(), Some(Failure { position: 2, code: Code::NoChildrenForEphemerals }));
    assert_eq!(Vec::from_iter(replica.tree.znodes.children("/")), ["lock", "zookeeper"]);
    assert_eq!(replica.tree.znodes.get("/").unwrap().meta.sequence, 1);

    replica.apply(Command::Close(caller)).unwrap();
    assert_eq!(replica.changes, ["Created /lock", "ChildrenChanged /", "Deleted /lock", "ChildrenChanged /"]);
}

#[test]
fn malformed_path_does_not_find_another_znode() {
    let (replica, _) = Replica::with_lock();
    for path in ["//lock", "lock", "/lock/", "\0lock", ""] {
        assert!(replica.tree.znodes.get(path).is_err(), "{path:?}");
    }
}
