//! The three processes of one side.

use super::member;
use super::protocol::{LEADS, Load, Sample, Setup, Side, WRITE};
use crate::Result;
use crate::lines::{encode, query};
use crate::place::MEMBERS;
use devts_harness::{Fleet, Logs, proxy};
use std::path::Path;
use std::time::Duration;

/// Lets the background work of the previous load complete.
const PAUSE: Duration = Duration::from_millis(300);
const WARM_UP: Load = Load::Callers(8, WRITE);

#[derive(Clone, Copy)]
pub(super) enum Place {
    Leader,
    Follower,
    OtherFollower,
}

/// The default adds no delay to the disk and to loopback.
#[derive(Clone, Copy, Default)]
pub(super) struct Delays {
    pub(super) fsync: Duration,
    pub(super) round_trip: Duration,
}

pub(super) struct Cluster {
    pub(super) side: Side,
    fleet: Fleet,
}

impl Cluster {
    pub(super) fn start(
        side: Side,
        directory: &Path,
        Delays { fsync, round_trip }: Delays,
    ) -> Result<Cluster> {
        let directory = directory.join(format!("{}-{fsync:?}-{round_trip:?}", side.name()));
        let mut fleet = Fleet::new(&directory, MEMBERS, Logs::Inherited)?;
        if !round_trip.is_zero() {
            for index in 0..MEMBERS {
                proxy::listen(fleet.address(index), fleet.bind_behind_proxy(index)?, round_trip / 2)?;
            }
        }
        fleet.start_all(
            std::env::current_exe()?,
            &[member::SUBCOMMAND.name, &encode(&Setup { side, fsync })],
        )?;
        query::<Sample>(&fleet[0], &WARM_UP)?;
        Ok(Cluster { side, fleet })
    }

    pub(super) fn run(&self, load: Load, place: Place) -> Result<Sample> {
        self.run_beside(load, place, None)
    }

    /// Measures a load while the other follower runs a second one.
    pub(super) fn run_beside(&self, load: Load, place: Place, other: Option<Load>) -> Result<Sample> {
        std::thread::sleep(PAUSE);
        let leader = self.leader()?;
        let at = |place: Place| &self.fleet[(leader + place as usize) % MEMBERS];
        if let Some(other) = other {
            at(Place::OtherFollower).send(encode(&other));
        }
        let sample = query(at(place), &load)?;
        if other.is_some() {
            at(Place::OtherFollower).stdout().next_line()?;
        }
        Ok(sample)
    }

    fn leader(&self) -> Result<usize> {
        for index in 0..MEMBERS {
            if self.fleet[index].query(LEADS)?.parse()? {
                return Ok(index);
            }
        }
        Err(format!("the side `{}` has lost its leader", self.side.name()).into())
    }
}
