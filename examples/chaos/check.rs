//! Checks all diaries against the delivery guarantees. The rules are in the simulator's delivery checker. This module feeds it
//! from diaries of processes that were mostly killed.
//!
//! It needs no common clock: each origin is checked alone, in the order of its own diary. A receiver that an origin's view
//! contained had joined before the origin's next event, so it must get that event and all later ones; this holds if the origin
//! was killed too. Of the events before that, a joiner has all from some point on, or none.

use crate::diary::{self, Line};
use devts::Life;
use devts_sim::check::LifeId;
use devts_sim::check::delivery::{Delivery, Gaps, Violation};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::Path;

/// A diary, sorted.
struct Account {
    id: LifeId,
    life: Life,
    /// `says` and `sees`, in their order.
    own: Vec<Line>,
    /// Events and gaps, by origin and in order.
    others: BTreeMap<Life, Vec<Piece>>,
    sees: BTreeSet<Life>,
    rejected: Vec<String>,
    rests: bool,
}

struct Piece {
    first: u64,
    last: u64,
    came: bool,
}

impl Piece {
    fn events(&self) -> u64 {
        self.last + 1 - self.first
    }
}

impl Account {
    /// `None` if the process was killed before it had joined.
    fn new(id: LifeId, lines: Vec<Line>) -> Option<Account> {
        let mut lines = lines.into_iter();
        let Line::Life(life, _) = lines.next()? else { return None };
        let (own, others, sees) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
        let mut account = Account { id, life, own, others, sees, rejected: Vec::new(), rests: false };
        lines.for_each(|line| account.add(line));
        Some(account)
    }

    fn add(&mut self, line: Line) {
        let mut piece = |of, first, last, came| {
            self.others.entry(of).or_default().push(Piece { first, last, came });
        };
        match line {
            Line::Heard(of, first, last) => piece(of, first, last, true),
            Line::Gap(of, first, last) => piece(of, first, last, false),
            Line::Says(..) => self.own.push(line),
            Line::Sees(life) => {
                self.sees.insert(life);
                self.own.push(line);
            }
            Line::Misses(life) => drop(self.sees.remove(&life)),
            Line::Rejected(text) => self.rejected.push(text),
            Line::Rests => self.rests = true,
            Line::Life(..) => self.rejected.push("it joined twice".to_owned()),
        }
    }

    /// The number of the last event or gap of this origin.
    fn has(&self, of: Life) -> u64 {
        self.others.get(&of).and_then(|pieces| pieces.last()).map_or(0, |piece| piece.last)
    }
}

/// The counts over all diaries, and the faults.
#[derive(Default)]
pub(crate) struct Findings {
    /// How many processes joined, and how many of them finished alive.
    pub(crate) lives: usize,
    pub(crate) resting: usize,
    pub(crate) emitted: u64,
    pub(crate) heard: u64,
    /// How many gaps were reported, to how many processes, and of how many events.
    gaps: usize,
    told: usize,
    missing: u64,
    pub(crate) lost: usize,
    pub(crate) twice: usize,
    /// All faults, as text.
    pub(crate) wrong: Vec<String>,
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let other = self.wrong.len().saturating_sub(self.lost + self.twice);
        writeln!(f, "{:>12} events emitted, by {} processes", self.emitted, self.lives)?;
        writeln!(f, "{:>12} events handled", self.heard)?;
        writeln!(
            f,
            "{:>12} gaps reported, of {} events to {} processes",
            self.gaps, self.missing, self.told
        )?;
        writeln!(f, "{:>12} lost", self.lost)?;
        writeln!(f, "{:>12} twice", self.twice)?;
        write!(f, "{other:>12} other faults")
    }
}

/// Reads and checks all diaries of a directory, also while processes write them.
pub(crate) fn check(directory: &Path) -> io::Result<Findings> {
    let mut accounts = read(directory)?;
    // What was emitted is read after what was handled: no event may seem to be handled before it was emitted.
    let later: BTreeMap<LifeId, Account> =
        read(directory)?.into_iter().map(|account| (account.id, account)).collect();
    for account in accounts.iter_mut().filter(|account| !account.rests) {
        account.own.clone_from(&later[&account.id].own);
    }
    Ok(judge(&accounts))
}

/// All diaries of a directory, sorted.
fn read(directory: &Path) -> io::Result<Vec<Account>> {
    let mut accounts = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "diary") {
            let id = id(&path)
                .ok_or_else(|| io::Error::other(format!("{path:?} is not named after a process")))?;
            accounts.extend(Account::new(id, diary::read(&path)?));
        }
    }
    accounts.sort_by_key(|account| account.id);
    Ok(accounts)
}

/// `n3#2.diary` is of the second process of the third node.
fn id(path: &Path) -> Option<LifeId> {
    let name = path.file_stem()?.to_str()?.strip_prefix('n')?;
    let (node, start) = name.split_once('#').unwrap_or((name, "1"));
    let from_0 = |number: &str| number.parse::<u16>().ok()?.checked_sub(1);
    Some(LifeId::new(from_0(node)?, from_0(start)?))
}

fn judge(accounts: &[Account]) -> Findings {
    let alive: Vec<&Account> = accounts.iter().filter(|account| account.rests).collect();
    let mut findings = Findings { lives: accounts.len(), resting: alive.len(), ..Findings::default() };
    for account in accounts {
        let said = reached(account, accounts);
        findings.emitted += said;
        for violation in delivered(account, said, accounts, &alive) {
            match violation {
                Violation::Lost { .. } | Violation::OutOfOrder { .. } | Violation::Disagree { .. } => {
                    findings.lost += 1;
                }
                Violation::Twice { .. } => findings.twice += 1,
                _ => {}
            }
            findings.wrong.push(violation.to_string());
        }
        let (came, gaps): (Vec<_>, Vec<_>) = account.others.values().flatten().partition(|piece| piece.came);
        findings.heard += came.into_iter().map(Piece::events).sum::<u64>();
        findings.missing += gaps.iter().map(|gap| gap.events()).sum::<u64>();
        findings.gaps += gaps.len();
        findings.told += usize::from(!gaps.is_empty());
        findings.wrong.extend(account.rejected.iter().map(|text| format!("{} rejected: {text}", account.id)));
    }
    findings.wrong.extend(alive.iter().flat_map(|account| views(account, &alive)));
    findings
}

/// The last event that this origin emitted; if it was killed, the last one that any process has.
fn reached(origin: &Account, accounts: &[Account]) -> u64 {
    let says = |line: &Line| if let Line::Says(_, last) = line { Some(*last) } else { None };
    let said = origin.own.iter().rev().find_map(says).unwrap_or(0);
    let had = accounts.iter().map(|account| account.has(origin.life)).max().unwrap_or(0);
    if origin.rests { said } else { said.min(had) }
}

/// The faults in the delivery of one origin's events.
fn delivered(origin: &Account, said: u64, accounts: &[Account], alive: &[&Account]) -> Vec<Violation> {
    let mut delivery = Delivery::new();
    let most = alive.iter().map(|account| account.has(origin.life)).max().unwrap_or(0);
    emitted(&mut delivery, origin, said, accounts, most);
    for receiver in accounts {
        for piece in receiver.others.get(&origin.life).into_iter().flatten() {
            if piece.came {
                delivery.handled(receiver.id, origin.id, piece.first, piece.events());
            } else {
                delivery.gap(receiver.id, origin.id, piece.first, piece.last);
            }
        }
    }
    let alive: Vec<LifeId> = alive.iter().map(|account| account.id).collect();
    delivery.finish(&alive, Gaps::Allowed)
}

/// Reports the origin's events to the checker, and between which of them the others joined. `most` is the last one that a survivor has.
fn emitted(delivery: &mut Delivery, origin: &Account, said: u64, accounts: &[Account], most: u64) {
    let join = |delivery: &mut Delivery, receiver: &Account, emitted: u64| {
        // A receiver without any event may have joined after all of them, but not after the view contained it.
        let first = receiver.others.get(&origin.life).and_then(|pieces| pieces.first());
        let before = first.map_or(most, |piece| piece.first.saturating_sub(1)).min(emitted);
        delivery.joined(receiver.id, [(origin.id, before)]);
    };
    let mut unseen: BTreeMap<Life, &Account> =
        accounts.iter().map(|account| (account.life, account)).collect();
    let mut emitted = 0;
    for line in &origin.own {
        match line {
            Line::Says(first, last) => {
                emitted = said.min(*last);
                (*first..=emitted).for_each(|number| delivery.emitted(origin.id, number));
            }
            Line::Sees(life) => {
                let receiver = unseen.remove(life);
                receiver.into_iter().for_each(|receiver| join(delivery, receiver, emitted));
            }
            _ => {}
        }
    }
    unseen.into_values().for_each(|receiver| join(delivery, receiver, emitted));
}

/// The faults in one final view, which must contain exactly the living processes.
fn views(account: &Account, alive: &[&Account]) -> Vec<String> {
    let lives: BTreeSet<Life> = alive.iter().map(|other| other.life).collect();
    let unseen = alive.iter().filter(|other| !account.sees.contains(&other.life));
    let unseen = unseen.map(|other| format!("{} does not see {}, which is alive", account.id, other.id));
    let gone = account.sees.difference(&lives);
    unseen.chain(gone.map(|life| format!("{} still sees {life}, which is dead", account.id))).collect()
}
