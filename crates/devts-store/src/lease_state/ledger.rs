//! `Ledger`: the stored outcomes of a lease's schedule, and how they are updated.
//!
//! Every update is a compare-and-swap, and a new holder of the lease starts by writing the ledger. So when a
//! previous holder and its successor both try to record the outcome of a run, exactly one of them succeeds.

use super::lineup::Lineup;
use super::runs::{CurrentRun, RunOutcome, Runs, secs};
use crate::error::{StoreError, invalid};
use crate::format::ledger::{self as format, PREFIX};
use crate::storage::map::{LEASES, Map, Versioned, Write};
use crate::support::logging::log_line;
use bytes::Bytes;
use devts::Cluster;
use log::Level;
use serde::{Deserialize, Serialize};

/// The cause of an interruption that the interrupted node could not record itself.
pub(crate) const ABANDONED: &str =
    "its node crashed, stopped or lost the lease before it recorded an outcome";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The fencing token of the last holder that wrote the ledger.
    pub(crate) fence: u64,
    /// The descriptions of that holder's schedules.
    pub(crate) schedules: Vec<String>,
    /// The due times up to this one, in seconds, have an outcome, are the current run, or wait in `lineup`.
    pub(crate) settled: u64,
    pub(crate) runs: Runs,
    /// Encoded after the other fields, and absent from the ledgers that 0.1.1 has stored.
    #[serde(skip)]
    pub(crate) lineup: Lineup,
    /// The version that this value was read at, which the next write expects. 0 if it is not stored yet.
    #[serde(skip)]
    pub(crate) version: u64,
}

pub(crate) fn key(name: &str) -> String {
    format!("{PREFIX}{name}")
}

/// Returns the key of the grant that belongs to a ledger.
pub(crate) fn grant_key(name: &str) -> String {
    format!("{LEASES}{name}")
}

/// Returns all readable ledgers, with the names of their leases.
pub(crate) fn all(map: &Map) -> impl Iterator<Item = (&str, Ledger)> {
    map.scan(PREFIX).filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?, Ledger::decode(value).ok()?)))
}

/// Returns the write that deletes the ledger of a lease, if it has one.
pub(crate) fn delete(map: &Map, name: &str) -> Option<Write> {
    let key = key(name);
    let version = map.get(&key)?.version;
    Some(Write::delete(key, version))
}

impl Ledger {
    /// Decodes a ledger. An unknown format is an error, so that it is never overwritten.
    pub(crate) fn decode(value: &Versioned) -> Result<Ledger, StoreError> {
        let (ledger, rest) = format::decode(&value.value).ok_or(invalid::NEWER_RUNS)?;
        let lineup = match rest {
            [] => Lineup::default(),
            _ => postcard::from_bytes(rest).map_err(|_| invalid::NEWER_RUNS)?,
        };
        Ok(Ledger { version: value.version, lineup, ..ledger })
    }

    pub(crate) fn encode(&self) -> Bytes {
        format::encode(&(self, &self.lineup))
    }
}

/// Logs the end of an attempt. These lines are not rate-limited, because each stands for lost work.
pub(crate) fn log_attempt(
    node: &Cluster,
    name: &str,
    ledger: &Ledger,
    run: &CurrentRun,
    outcome: RunOutcome,
    cause: &str,
) {
    let CurrentRun { due, attempt, retries, .. } = run;
    let job = match ledger.lineup.current(secs(*due)).filter(|_| ledger.schedules.len() > 1) {
        Some(schedule) => format!("{name:?} (schedule {schedule:?})"),
        None => format!("{name:?}"),
    };
    let verb = match outcome {
        RunOutcome::Completed if *attempt == 1 => return,
        RunOutcome::Completed => {
            let text = format!("the run of {job} due at {due} completed in attempt {attempt}");
            return log_line(node, Level::Info, text);
        }
        RunOutcome::Failed => "failed",
        RunOutcome::Interrupted => "was interrupted",
        RunOutcome::Skipped => "was skipped",
    };
    let place = run.node.map(|node| format!(" on node {node}")).unwrap_or_default();
    let sequel = match attempt <= retries {
        true => format!("Retry {attempt} of {retries} follows"),
        false => "It will not be retried".into(),
    };
    let text = format!("the run of {job} due at {due} {verb}{place}: {cause}. {sequel}");
    log_line(node, Level::Warn, text);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease_state::grant::Grant;
    use crate::lease_state::runs::{RunRecord, stamp};
    use devts::NodeId;

    fn stored(bytes: &[u8]) -> Versioned {
        Versioned { value: bytes.to_vec().into(), version: 9 }
    }

    fn running(retries: u32) -> Runs {
        let run = CurrentRun { due: stamp(0), attempt: 1, retries, node: NodeId::new(7), awaits_retry: None };
        Runs { current: Some(run), ..Runs::default() }
    }

    /// All future releases must be able to read these bytes.
    #[test]
    fn stored_format_is_stable_and_is_not_a_grant() {
        let mut runs = running(2);
        runs.end_attempt(RunOutcome::Failed, "e");
        runs.add(RunRecord::skipped(0, 1, 2, "s"));
        let lineup = Lineup::default();
        let mut ledger =
            Ledger { fence: 3, schedules: vec!["x".into()], settled: 4, runs, lineup, version: 9 };
        let bytes = [
            &b"run-list"[..],
            &[0xff; 10],
            &[1, 3, 1, 1, b'x', 4],
            &[0, 0, 0, 2],
            &[1, 0, 1, 2, 1, 7, 1, 1, 1, b'e'],
            &[1, 3, 0, 0x80, 0x80, 0xa0, 0x1f, 2, 0, 0, 1, b's'],
        ]
        .concat();
        assert_eq!(Ledger::decode(&stored(&bytes)), Ok(ledger.clone()), "0.1.1 stores no lineup");

        ledger.lineup.start(4, vec!["x".into()]);
        ledger.lineup.record_end("x", 5);
        let bytes = [&bytes[..], &[4, 1, 1, b'x', 1, 1, 1, b'x', 5]].concat();
        assert_eq!(ledger.encode(), bytes);
        assert_eq!(Ledger::decode(&stored(&bytes)), Ok(ledger));
        assert!(Grant::read(&stored(&bytes)).is_err());
        assert!(key("job").starts_with(LEASES));
    }

    #[test]
    fn ledger_stays_small_and_skips_do_not_evict_a_failure() {
        let mut runs = running(0);
        runs.end_attempt(RunOutcome::Failed, &"€".repeat(1000));
        (0..1000).for_each(|due| runs.add(RunRecord::skipped(due, due, 1, "late")));
        assert_eq!((runs.failed, runs.skipped, runs.recent.len()), (1, 1000, 5));
        assert_eq!(runs.recent[0].cause, "€".repeat(66));
    }
}
