//! The three processes of one side.

use super::member;
use super::protocol::{LEADS, Load, Sample, Setup, Side, WRITE};
use crate::Result;
use crate::lines::{decode, encode};
use crate::process::start_child;
use devts_harness::{Child, free_port, proxy};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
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
    members: Vec<Child>,
}

impl Cluster {
    pub(super) fn start(
        side: Side,
        directory: &Path,
        Delays { fsync, round_trip }: Delays,
    ) -> Result<Cluster> {
        let addresses = [free_address()?, free_address()?, free_address()?];
        let spawn = |(index, address): (usize, SocketAddr)| {
            let mut bound = address;
            if !round_trip.is_zero() {
                bound = free_address()?;
                proxy::listen(address, bound, round_trip / 2)?;
            }
            let directory = directory.join(bound.port().to_string());
            let addresses = addresses.map(|address| address.to_string()).into();
            let setup = Setup { side, index, directory, addresses, bound, fsync };
            let mut command = Command::new(std::env::current_exe()?);
            command.args([member::SUBCOMMAND, &encode(&setup)]);
            start_child(command)
        };
        let members = addresses.into_iter().enumerate().map(spawn).collect::<Result<Vec<_>>>()?;
        members[0].query(encode(&WARM_UP))?;
        Ok(Cluster { side, members })
    }

    pub(super) fn run(&self, load: Load, place: Place) -> Result<Sample> {
        self.run_beside(load, place, None)
    }

    /// Measures a load while the other follower runs a second one.
    pub(super) fn run_beside(&self, load: Load, place: Place, other: Option<Load>) -> Result<Sample> {
        std::thread::sleep(PAUSE);
        let leader = self.leader()?;
        let at = |place: Place| &self.members[(leader + place as usize) % self.members.len()];
        if let Some(other) = other {
            at(Place::OtherFollower).send(encode(&other));
        }
        let sample = at(place).query(encode(&load))?;
        if other.is_some() {
            at(Place::OtherFollower).stdout().next_line()?;
        }
        decode(&sample)
    }

    fn leader(&self) -> Result<usize> {
        for (index, member) in self.members.iter().enumerate() {
            if member.query(LEADS)?.parse()? {
                return Ok(index);
            }
        }
        Err(format!("the side `{}` has lost its leader", self.side.name()).into())
    }
}

fn free_address() -> Result<SocketAddr> {
    Ok((Ipv4Addr::LOCALHOST, free_port()?).into())
}
