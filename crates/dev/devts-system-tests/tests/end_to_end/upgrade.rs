//! Tests the `upgrade` example: a rolling upgrade loses no events, and an old binary reports the events that
//! it cannot decode.

use crate::page::Visitor;
use crate::process::{Process, Runtime};
use devts_harness::{Directory, wait_until};

struct Station {
    name: &'static str,
    process: Process,
}

impl Station {
    /// Starts a station and waits until it has joined. Otherwise the next station could find its seed not
    /// ready and found a separate cluster.
    fn start(
        runtime: Runtime,
        port: &str,
        name: &'static str,
        program: &str,
        directory: &Directory,
    ) -> Station {
        let process = Process::start(runtime, "upgrade", &[port, name, program, "10"], directory.path());
        process.wait_out("measured here");
        Station { name, process }
    }

    /// Returns the first and last reading received from `origin`, after asserting that the readings are
    /// consecutive.
    fn heard(&self, origin: &Station) -> Option<(u64, u64)> {
        let number = |line: &String| line.strip_prefix(origin.name)?.split_once(':')?.0.trim().parse().ok();
        let numbers: Vec<u64> = self.process.printed().iter().filter_map(number).collect();
        let in_order = numbers.windows(2).all(|pair| pair[1] == pair[0] + 1);
        assert!(
            in_order,
            "{} got duplicate, missing or reordered readings from {}: {numbers:?}",
            self.name, origin.name
        );
        Some((*numbers.first()?, *numbers.last()?))
    }

    fn wait_heard(&self, origin: &Station, number: u64) {
        let has_heard = || self.heard(origin).is_some_and(|(_, last)| last >= number);
        wait_until(&format!("reading {number} from {}", origin.name), has_heard)
            .unwrap_or_else(|error| panic!("{error}: {} has {:?}", self.name, self.heard(origin)));
    }

    /// Waits until this station and each of `others` have received new readings from each other.
    fn wait_among(&self, others: &[Station]) {
        for other in others {
            let (_, mine) = self.heard(self).unwrap_or_default();
            let (_, theirs) = other.heard(other).unwrap_or_default();
            self.wait_heard(other, theirs + 20);
            other.wait_heard(self, mine + 20);
        }
    }
}

#[test]
fn a_rolling_upgrade_loses_no_event() {
    let directory = Directory::new("upgrade");
    let mut stations = vec![Station::start(Runtime::Tokio, "1", "ash", "old", &directory)];
    let mut gone: Vec<Station> = Vec::new();
    let plan = [
        (Runtime::Smol, "birch", "old"),
        (Runtime::Tokio, "cedar", "old"),
        (Runtime::Smol, "dogwood", "new"),
        (Runtime::Tokio, "elm", "new"),
        (Runtime::Smol, "fir", "new"),
    ];
    for (runtime, name, program) in plan {
        let port = stations[0].process.port();
        let station = Station::start(runtime, &port, name, program, &directory);
        station.wait_among(&stations);
        // The existing stations have received the new station's readings from the first one on.
        stations.iter().for_each(|other| assert_eq!(other.heard(&station).unwrap().0, 1, "{name}"));
        stations.push(station);
        if program == "new" {
            let mut old = stations.remove(0);
            assert!(old.process.terminate().success());
            let (_, last) = old.heard(&old).unwrap();
            stations.iter().for_each(|other| other.wait_heard(&old, last));
            gone.push(old);
        }
    }
    // No old station is left, so the new ones emit the new version.
    for station in &stations {
        station.process.wait_out(": 293.55 K");
    }
    for station in gone.iter().chain(&stations) {
        assert!(!station.process.has_out("not understood"), "{}", station.name);
        for other in gone.iter().chain(&stations) {
            station.heard(other);
        }
    }
}

#[test]
fn guest_is_not_mistaken_for_an_old_station() {
    let directory = Directory::new("upgrade-guest");
    let first = Station::start(Runtime::Tokio, "1", "ash", "new", &directory);
    let port = first.process.port();
    let visit = async {
        let guest = devts::join(&*port, Visitor).guest().await?;
        let _second = Station::start(Runtime::Smol, &port, "birch", "new", &directory);
        let reading = |number: u32| first.process.wait_out(&format!("birch {number}: "));
        assert!(
            (1..1000).any(|number| reading(number).ends_with(": 293.55 K")),
            "readings are still emitted in the old version"
        );
        Ok(guest.stop().await?)
    };
    devts::block_on(visit).unwrap();
}

#[test]
fn old_binary_reports_events_of_a_newer_version() {
    let directory = Directory::new("upgrade-hasty");
    for (runtime, other) in [(Runtime::Tokio, Runtime::Smol), (Runtime::Smol, Runtime::Tokio)] {
        let old = Station::start(runtime, "1", "ash", "old", &directory);
        let hasty = Station::start(other, &old.process.port(), "birch", "hasty", &directory);
        let line = old.process.wait_out("not understood");
        assert!(line.contains("`weather.reading` version 2"), "{line}");
        // An added CBOR field is compatible in both directions.
        old.process.wait_out("birch: clouds 3/8");
        hasty.process.wait_out("ash: clouds 3/8, wind unknown");
        hasty.wait_heard(&old, hasty.heard(&old).map_or(1, |(_, last)| last + 3));
        assert_eq!(old.heard(&hasty), None);
    }
}
