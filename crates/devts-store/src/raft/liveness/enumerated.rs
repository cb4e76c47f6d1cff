//! Enumerates the states in which one change of voters can be interrupted, and elects a leader from each.
//!
//! A case consists of:
//!
//! * one to three old voters, and one to three new ones, with any overlap;
//! * for each host, any prefix of the first leader's log, which has commands around the two configurations;
//! * optionally a second leader, whose first entry has reached any of the hosts;
//! * any set of hosts that run again.
//!
//! Cases that differ only in the ids of their hosts, or in the logs of hosts that are down, run once.

use super::{Committed, Survivors};
use crate::raft::replica::Replica;
use crate::storage::map::{Precondition, Write};
use crate::storage::record::{Configuration, DiskId, DurableState, Entry, Position};
use std::collections::{BTreeMap, BTreeSet};

const MAX_VOTERS: usize = 3;
/// The indexes of the configurations in the first leader's log. A command precedes and follows each.
const JOINT: u64 = 3;
const FINAL: u64 = 5;
const LAST: u64 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Leaves,
    Stays,
    Joins,
}

/// The end of a log also identifies its entries: one of term 2 follows a prefix of term 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Host {
    role: Role,
    /// `None` if the host is down.
    last: Option<Position>,
}

/// The hosts are sorted, so that their ids do not matter. The id of a host is its index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    hosts: Vec<Host>,
    term: u64,
}

/// The hosts that are down have left their trace only in what may be committed. Each state therefore maps to
/// all positions that may be the last committed one.
type States = BTreeMap<State, BTreeSet<Position>>;

/// Returns the index up to which a log with this end is that of the first leader.
fn shared_prefix(last: Position) -> u64 {
    if last.term == 1 { last.index } else { last.index - 1 }
}

/// Returns all subsets of the hosts, as predicates.
fn subsets(hosts: usize) -> impl Iterator<Item = impl Fn(usize) -> bool> {
    (0..1u32 << hosts).map(|bits| move |host: usize| bits & (1 << host) != 0)
}

impl State {
    fn new(mut hosts: Vec<Host>, term: u64) -> State {
        hosts.sort_unstable();
        State { hosts, term }
    }

    /// Returns this state with other logs. `last` gets the index of each host and the end of its log.
    fn with_logs(&self, term: u64, last: impl Fn(usize, Option<Position>) -> Option<Position>) -> State {
        let host = |(index, host): (usize, &Host)| Host { last: last(index, host.last), ..*host };
        State::new(self.hosts.iter().enumerate().map(host).collect(), term)
    }

    fn ids(&self, roles: &[Role]) -> BTreeSet<DiskId> {
        (0..).zip(&self.hosts).filter(|(_, host)| roles.contains(&host.role)).map(|(id, _)| id).collect()
    }

    /// Returns the configuration at an index of the first leader's log.
    fn config_at(&self, index: u64) -> Configuration {
        let old = || self.ids(&[Role::Leaves, Role::Stays]);
        let new = || self.ids(&[Role::Stays, Role::Joins]);
        let none = BTreeSet::new;
        match index {
            ..JOINT => {
                Configuration { voters: old(), new_voters: none(), learners: self.ids(&[Role::Joins]) }
            }
            JOINT..FINAL => Configuration { voters: old(), new_voters: new(), learners: none() },
            FINAL.. => Configuration { voters: new(), new_voters: none(), learners: none() },
        }
    }

    /// Returns whether the logs that satisfy `has` are a quorum of the configuration at this index.
    fn is_quorum_at(&self, index: u64, has: impl Fn(Position) -> bool) -> bool {
        self.config_at(index).is_quorum(|id| self.hosts[id as usize].last.is_some_and(&has))
    }

    /// Returns the last entry that the first leader may have committed, or `None` if it cannot have produced
    /// these logs.
    fn committed_in_first_term(&self) -> Option<Position> {
        let is_stored = |index, config| self.is_quorum_at(config, |last| last.index >= index);
        let index = if is_stored(JOINT, JOINT) {
            // The leader may have appended the final configuration, under which the new voters suffice.
            (JOINT..=LAST).rfind(|index| is_stored(*index, FINAL))
        } else if self.hosts.iter().any(|host| host.last.is_some_and(|last| last.index >= FINAL)) {
            None
        } else {
            (1..JOINT).rfind(|index| is_stored(*index, 1))
        };
        index.map(|index| Position { term: 1, index })
    }

    fn replica(&self, id: DiskId, last: Position) -> Replica {
        let write = || Write { key: "a".into(), value: None, precondition: Precondition::Always };
        let entry = |index| match index {
            1 => Entry::Term(1),
            JOINT | FINAL => Entry::Configuration(self.config_at(index)),
            _ => Entry::Proposal(write().into()),
        };
        let second_term = (last.term == 2).then_some(Entry::Term(2));
        let entries = (1..=shared_prefix(last)).map(entry).chain(second_term).collect();
        let voters = self.config_at(0);
        let founders = voters.voters.clone();
        let saved = DurableState { founders, term: self.term, voters, entries, ..DurableState::default() };
        Replica::restart(id, saved.into(), 0)
    }
}

/// Returns the logs that the first leader can leave behind.
fn first_term(roles: &[Role]) -> States {
    let mut logs = BTreeSet::from([State::new(Vec::new(), 1)]);
    for role in roles {
        let hosts = (1..=LAST).map(|index| Host { role: *role, last: Some(Position { term: 1, index }) });
        let add = |state: &State, host| State::new([&state.hosts[..], &[host]].concat(), 1);
        logs = logs.iter().flat_map(|state| hosts.clone().map(move |host| add(state, host))).collect();
    }
    let with_commit = |state: State| Some((state.clone(), [state.committed_in_first_term()?].into()));
    logs.into_iter().filter_map(with_commit).collect()
}

/// Returns the logs after any electable host has won the next term, and sent its first entry to any hosts.
fn second_term(first: &States) -> States {
    let mut states = States::new();
    for (state, committed) in first {
        let can_win = |(id, last): &(DiskId, Position)| {
            let config = state.config_at(last.index);
            (config.voters.contains(id) || config.new_voters.contains(id))
                && state.is_quorum_at(last.index, |other| other <= *last)
        };
        let logs = (0..).zip(&state.hosts).filter_map(|(id, host)| Some((id, host.last?)));
        for won_with in BTreeSet::from_iter(logs.filter(can_win).map(|(_, last)| last.index)) {
            let entry = Position { term: 2, index: won_with + 1 };
            for is_reached in subsets(state.hosts.len()) {
                let next = state.with_logs(2, |host, last| if is_reached(host) { Some(entry) } else { last });
                let is_committed = next.is_quorum_at(won_with, |last| last == entry);
                let positions = committed.iter().map(|before| if is_committed { entry } else { *before });
                states.entry(next).or_default().extend(positions);
            }
        }
    }
    states
}

/// Returns the states in which any of the hosts are down.
fn after_crashes(all_running: States) -> States {
    let mut states = States::new();
    for (state, committed) in all_running {
        for is_running in subsets(state.hosts.len()) {
            let next = state.with_logs(state.term, |host, last| last.filter(|_| is_running(host)));
            states.entry(next).or_default().extend(&committed);
        }
    }
    states
}

/// Runs the elections of one case. Returns whether it has a quorum, and so must have elected a leader.
fn check(state: &State, committed: &BTreeSet<Position>) -> Result<bool, String> {
    let mut running = Vec::from_iter((0..).zip(&state.hosts).filter_map(|(id, host)| Some((host.last?, id))));
    // The oldest log campaigns first, so it wins if it can.
    running.sort_unstable();
    let mut survivors = Survivors::new(running.iter().map(|(last, id)| state.replica(*id, *last)));
    let has_quorum = committed.iter().any(|position| {
        survivors.have_quorum(&Committed {
            position: *position,
            config: state.config_at(shared_prefix(*position)),
        })
    });
    match survivors.elect(&Vec::from_iter(running.iter().map(|(_, id)| *id))) {
        Ok(leader) => match committed.iter().find(|position| !leader.holds(**position)) {
            Some(lost) => Err(format!("{} leads without the committed entry {lost:?}", leader.me())),
            None => Ok(has_quorum),
        },
        Err(replicas) if has_quorum => Err(format!("a quorum is running, but has no leader:{replicas}")),
        Err(_) => Ok(false),
    }
}

/// Returns the roles of the hosts, for each change that involves a number of hosts in this range.
fn changes(hosts: std::ops::RangeInclusive<usize>) -> Vec<Vec<Role>> {
    let mut changes = Vec::new();
    for old in 1..=MAX_VOTERS {
        for new in 1..=MAX_VOTERS {
            for staying in (0..=old.min(new)).filter(|staying| (old, new) != (*staying, *staying)) {
                let roles =
                    [(Role::Leaves, old - staying), (Role::Stays, staying), (Role::Joins, new - staying)];
                changes.push(Vec::from_iter(roles.into_iter().flat_map(|(role, count)| vec![role; count])));
            }
        }
    }
    changes.retain(|roles| hosts.contains(&roles.len()));
    changes
}

fn check_changes(hosts: std::ops::RangeInclusive<usize>) {
    let mut failures = Vec::new();
    for roles in changes(hosts) {
        let mut states = first_term(&roles);
        states.extend(second_term(&states));
        let cases = after_crashes(states);
        let failed_before = failures.len();
        let mut with_quorum = 0;
        for (state, committed) in &cases {
            match check(state, committed) {
                Ok(has_quorum) => with_quorum += usize::from(has_quorum),
                Err(failure) => failures.push(format!("{state:?}: {failure}")),
            }
        }
        let failed = failures.len() - failed_before;
        eprintln!("{roles:?}: {} cases, {with_quorum} elected with a quorum, {failed} failed", cases.len());
        assert!(with_quorum + failed > 0, "too little coverage: no case of {roles:?} has a quorum");
    }
    assert!(failures.is_empty(), "{} cases have failed. The first is {}", failures.len(), failures[0]);
}

#[test]
fn interrupted_change_among_up_to_three_hosts_ends_with_a_leader() {
    check_changes(1..=3);
}

#[test]
#[ignore = "slow"]
fn interrupted_change_among_four_hosts_ends_with_a_leader() {
    check_changes(4..=4);
}

#[test]
#[ignore = "slow"]
fn interrupted_change_among_five_or_six_hosts_ends_with_a_leader() {
    check_changes(5..=6);
}
