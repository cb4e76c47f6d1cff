//! `upgrade PORT NAME old|new [MILLISECONDS]`: a rolling upgrade of weather stations. Start a few stations
//! with the old version, then replace them with the new version one at a time. No running station misses a
//! reading. Each station takes a reading every `MILLISECONDS` (1000 by default).
//!
//! ```sh
//! cargo run --example upgrade 2233 north old
//! cargo run --example upgrade 2233 east old    # each in its own terminal
//! cargo run --example upgrade 2233 south new   # then ctrl-c in an old one, and so on until all are new
//! ```
//!
//! The upgrade changes two events:
//!
//! * `weather.sky` gains a field. It is encoded as CBOR, which has named fields, so it needs no new version.
//! * `weather.reading` changes its unit, so it gets a new version. New stations read both versions. They emit
//!   the old one while they are alone or any old station is in the cluster. With `hasty` in place of `new`, a
//!   station emits the new version immediately, and the old stations print the events that they reject.

use devts::{Error, Result, ctrl_c};
use devts_examples::{argument, run, start_process};
use std::process::ExitCode;
use std::time::Duration;

/// The application before the upgrade.
mod old {
    use devts::handlers::Rejected;
    use devts::{Context, Event, Node, Result};
    use devts_examples::say;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize, Event)]
    #[event("weather.reading")]
    pub(crate) struct Reading {
        pub(crate) station: String,
        pub(crate) number: u64,
        pub(crate) celsius: i32,
    }

    #[derive(Serialize, Deserialize, Event)]
    #[event("weather.sky", codec = "cbor")]
    struct Sky {
        station: String,
        clouds: u8,
    }

    pub(crate) struct Station {
        pub(crate) name: String,
        pub(crate) number: u64,
    }

    #[devts::node("station")]
    impl Node for Station {
        #[on]
        fn reading(&mut self, Reading { station, number, celsius }: Reading) {
            say(format_args!("{station} {number}: {celsius} °C"));
        }

        #[on]
        fn sky(&mut self, Sky { station, clouds }: Sky) {
            say(format_args!("{station}: clouds {clouds}/8"));
        }

        async fn rejected(&mut self, rejected: Rejected, _cx: &mut Context<Self>) {
            say(format_args!("not understood: {rejected}"));
        }
    }

    impl Station {
        pub(crate) fn measure(&mut self, cx: &mut Context<Self>) -> Result {
            let station = self.name.clone();
            let number = self.number + 1;
            let celsius = 20;
            cx.emit(Reading { station: station.clone(), number, celsius })?;
            self.number = number;
            say(format_args!("{station} {number}: {celsius} °C, measured here"));
            Ok(cx.emit(Sky { station, clouds: 3 })?)
        }
    }
}

/// The application after the upgrade.
mod new {
    use crate::old;
    use devts::handlers::Rejected;
    use devts::{Context, Event, Member, Node, Result};
    use devts_examples::say;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize, Event)]
    #[event("weather.reading", version = 2, from(1 = old::Reading))]
    pub(crate) struct Reading {
        station: String,
        number: u64,
        kelvin: f64,
    }

    impl From<old::Reading> for Reading {
        fn from(old::Reading { station, number, celsius }: old::Reading) -> Reading {
            Reading { station, number, kelvin: f64::from(celsius) + 273.15 }
        }
    }

    #[derive(Serialize, Deserialize, Event)]
    #[event("weather.sky", codec = "cbor")]
    struct Sky {
        station: String,
        clouds: u8,
        /// Old stations omit this field when sending, and ignore it when receiving.
        #[serde(default)]
        wind: Option<String>,
    }

    pub(crate) struct Station {
        pub(crate) name: String,
        pub(crate) number: u64,
        pub(crate) hasty: bool,
    }

    #[devts::node("station")]
    impl Node for Station {
        #[on]
        fn reading(&mut self, Reading { station, number, kelvin }: Reading) {
            say(format_args!("{station} {number}: {kelvin} K"));
        }

        #[on]
        fn sky(&mut self, Sky { station, clouds, wind }: Sky) {
            let wind = wind.as_deref().unwrap_or("unknown");
            say(format_args!("{station}: clouds {clouds}/8, wind {wind}"));
        }

        async fn rejected(&mut self, rejected: Rejected, _cx: &mut Context<Self>) {
            say(format_args!("not understood: {rejected}"));
        }
    }

    impl Station {
        pub(crate) fn measure(&mut self, cx: &mut Context<Self>) -> Result {
            let station = self.name.clone();
            let number = self.number + 1;
            let kelvin = 293.55;
            // A new station publishes the highest version that it can read as its member info (see `main`).
            // Old stations publish no info.
            let is_new = |version: u16| version >= Reading::VERSION;
            let view = cx.view();
            let stations: Vec<&Member> = view.iter().filter(|member| !member.is_guest()).collect();
            // A station that is alone may still merge with a cluster of old stations.
            let all_new = stations.len() > 1 && stations.iter().all(|member| member.info().is_ok_and(is_new));
            if self.hasty || all_new {
                cx.emit(Reading { station: station.clone(), number, kelvin })?;
            } else {
                let celsius = (kelvin - 273.15) as i32;
                cx.emit(old::Reading { station: station.clone(), number, celsius })?;
            }
            self.number = number;
            say(format_args!("{station} {number}: {kelvin} K, measured here"));
            Ok(cx.emit(Sky { station, clouds: 3, wind: Some("west".into()) })?)
        }
    }
}

fn main() -> ExitCode {
    run(async |runtime| {
        let (port, name): (u16, String) = (argument(1, "PORT")?, argument(2, "NAME")?);
        let version: String = argument(3, "`old` or `new`")?;
        let period = std::env::args().nth(4).map_or(Ok(1_000), |_| argument(4, "MILLISECONDS"))?;
        let period = Duration::from_millis(period);
        let stop = ctrl_c();
        match version.as_str() {
            "old" => {
                let station = || old::Station { name: name.clone(), number: 0 };
                let (process, node) = start_process(port, runtime, |process| process.join(station())).await?;
                node.with(move |_, cx| cx.every(period, |station, cx| warn(station.measure(cx)))).await?;
                process.run_until(stop).await
            }
            "new" | "hasty" => {
                let station = || new::Station { name: name.clone(), number: 0, hasty: version == "hasty" };
                let reads = <new::Reading as devts::Event>::VERSION;
                let (process, node) =
                    start_process(port, runtime, |process| process.join(station()).info(&reads)).await?;
                node.with(move |_, cx| cx.every(period, |station, cx| warn(station.measure(cx)))).await?;
                process.run_until(stop).await
            }
            _ => Err(Error::msg(format!("the version must be `old` or `new`, not {version:?}"))),
        }
    })
}

/// Logs a failed emit. The next measurement reuses the reading's number, so the numbers have no gaps.
fn warn(measured: Result) {
    if let Err(error) = measured {
        log::warn!("{error}");
    }
}
