//! The state machine of the auction house. Every instance applies the same commands in the same order, so all
//! agree on the highest bid, and on whether it came before the closing time.

use devts_nodes::store::{At, Machine};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

const MAX_ROOMS: usize = 1000;
const MAX_BIDS: usize = 10_000;
const MAX_OUTBOX: usize = 10_000;
/// How long the result of an auction stays visible.
const KEPT: Duration = Duration::from_secs(3600);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct House {
    pub(crate) rooms: BTreeMap<String, Room>,
    /// The updates that may not be in their streams yet, oldest first. The command that changes a room also
    /// adds its update here, so no crash can separate the two.
    pub(crate) outbox: VecDeque<Announcement>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Room {
    pub(crate) closes_at: Duration,
    pub(crate) is_closed: bool,
    /// The accepted bids, each higher than the one before.
    pub(crate) bids: Vec<Bid>,
    /// The ids that the clients have chosen for those bids.
    ids: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Bid {
    /// The position among the bids of the room, from 1.
    number: usize,
    bidder: String,
    amount: u32,
}

/// What a browser receives.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Update {
    Bid(Bid),
    Closed,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    /// The key with which the update is appended.
    pub(crate) id: u64,
    pub(crate) room: String,
    pub(crate) update: Update,
}

/// `Close` and `Remove` come only from timers. The other commands are safe to retry.
#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Open {
        room: String,
        duration: Duration,
    },
    Bid {
        room: String,
        id: String,
        bidder: String,
        amount: u32,
    },
    Close {
        room: String,
    },
    Remove {
        room: String,
    },
    /// The outbox is in the streams, up to the announcement with this id.
    Announced {
        id: u64,
    },
}

#[derive(Debug, PartialEq)]
pub(crate) enum Refusal {
    NoSuchRoom,
    Closed,
    TooLow {
        highest: u32,
    },
    Full,
    /// The relay is behind.
    Busy,
}

impl Machine for House {
    const NAME: &'static str = "house";
    type Command = Command;
    type Reply = Result<(), Refusal>;

    fn apply(&mut self, command: Command, at: &mut At) -> Self::Reply {
        match command {
            Command::Open { room, duration } => self.open(room, duration, at),
            Command::Bid { room, id, bidder, amount } => self.bid(room, id, bidder, amount, at),
            Command::Close { room } => self.close(room, at),
            Command::Remove { room } => self.rooms.remove(&room).map(drop).ok_or(Refusal::NoSuchRoom),
            Command::Announced { id } => {
                let last = self.outbox.iter().position(|announcement| announcement.id == id);
                self.outbox.drain(..last.map_or(0, |last| last + 1));
                Ok(())
            }
        }
    }

    fn makes_room(command: &Command) -> bool {
        matches!(command, Command::Remove { .. } | Command::Announced { .. })
    }
}

impl House {
    fn open(&mut self, name: String, duration: Duration, at: &mut At) -> Result<(), Refusal> {
        if self.rooms.contains_key(&name) {
            return Ok(());
        }
        if self.rooms.len() >= MAX_ROOMS {
            return Err(Refusal::Full);
        }
        let closes_at = at.time() + duration;
        let close = Command::Close { room: name.clone() };
        at.timers::<House>().set_at(&name, closes_at, &close).map_err(|_| Refusal::Full)?;
        self.rooms.insert(name, Room { closes_at, is_closed: false, bids: Vec::new(), ids: BTreeSet::new() });
        Ok(())
    }

    /// Only accepted bids need to be remembered, because a bid that was too low or too late stays so.
    fn bid(
        &mut self,
        name: String,
        id: String,
        bidder: String,
        amount: u32,
        at: &mut At,
    ) -> Result<(), Refusal> {
        let room = self.rooms.get_mut(&name).ok_or(Refusal::NoSuchRoom)?;
        if room.ids.contains(&id) {
            return Ok(());
        }
        // The timer can fire late, so the time decides.
        if at.time() >= room.closes_at {
            return Err(Refusal::Closed);
        }
        let highest = room.bids.last().map_or(0, |bid| bid.amount);
        if amount <= highest {
            return Err(Refusal::TooLow { highest });
        }
        if room.bids.len() >= MAX_BIDS {
            return Err(Refusal::Full);
        }
        if self.outbox.len() >= MAX_OUTBOX {
            return Err(Refusal::Busy);
        }
        let bid = Bid { number: room.bids.len() + 1, bidder, amount };
        room.ids.insert(id);
        room.bids.push(bid.clone());
        self.outbox.push_back(Announcement { id: at.random(), room: name, update: Update::Bid(bid) });
        Ok(())
    }

    fn close(&mut self, name: String, at: &mut At) -> Result<(), Refusal> {
        self.rooms.get_mut(&name).ok_or(Refusal::NoSuchRoom)?.is_closed = true;
        self.outbox.push_back(Announcement { id: at.random(), room: name.clone(), update: Update::Closed });
        let remove = Command::Remove { room: name.clone() };
        at.timers::<House>().set_after(&name, KEPT, &remove).map_err(|_| Refusal::Full)
    }
}

#[cfg(test)]
mod tests {
    use super::{At, Command, Duration, House, Machine, Refusal};

    #[test]
    fn retried_bid_counts_once_and_a_late_one_is_refused_before_the_timer_fires() {
        let mut house = House::default();
        let at = |second| At::new(second, Duration::from_secs(second));
        let open = Command::Open { room: "vase".into(), duration: Duration::from_secs(10) };
        assert_eq!(house.apply(open, &mut at(0)), Ok(()));
        let mut bid = |id: &str, amount, second| {
            let bid = Command::Bid { room: "vase".into(), id: id.into(), bidder: "ada".into(), amount };
            house.apply(bid, &mut at(second))
        };
        assert_eq!([bid("a", 5, 1), bid("b", 7, 2), bid("a", 5, 3)], [Ok(()), Ok(()), Ok(())]);
        assert_eq!(bid("c", 7, 4), Err(Refusal::TooLow { highest: 7 }));
        assert_eq!([bid("d", 9, 10), bid("b", 7, 11)], [Err(Refusal::Closed), Ok(())]);
        assert_eq!((house.rooms["vase"].bids.len(), house.outbox.len()), (2, 2));
    }
}
