//! Starts the examples whose own tests use one runtime, on each runtime.

use crate::process::{Process, Runtime, free_port, program};
use devts_harness::http::Request;
use devts_harness::{Directory, binary, wait_until};
use std::process::Command;

/// How an example shows that its nodes work.
enum Sign {
    Prints(&'static str),
    Serves(&'static str),
}

/// `ADDRESS` stands for the address of the HTTP server.
const EXAMPLES: [(&str, Sign); 11] = [
    ("blobs", Sign::Serves("PUT /blobs/tea")),
    ("counter", Sign::Prints("10 views")),
    ("cursors", Sign::Prints("ada is at")),
    ("devts-failover --once", Sign::Prints("OK: ")),
    ("devts-redb", Sign::Serves("PUT /keys/tea")),
    ("devts-sqlite serve ADDRESS", Sign::Serves("GET /db/query?q=SELECT+1")),
    ("notes", Sign::Prints("1 notes")),
    ("rooms", Sign::Serves("GET /ready")),
    ("service", Sign::Serves("PUT /store/tea")),
    ("three serve", Sign::Serves("GET /ready")),
    ("words", Sign::Prints("tea is new: true")),
];

#[test]
#[ignore = "slow"]
fn examples_run_on_either_runtime_and_say_which() {
    for (line, sign) in &EXAMPLES {
        for runtime in [Runtime::Smol, Runtime::Tokio] {
            let directory = Directory::new("runtimes");
            let port = free_port();
            let address = format!("127.0.0.1:{port}");
            let words: Vec<String> = line.split(' ').map(|word| word.replace("ADDRESS", &address)).collect();
            let mut command = Command::new(binary(&words[0]).unwrap_or_else(|_| program(&words[0])));
            command.args(&words[1..]).envs(["DEVTS_DATA", "TMPDIR"].map(|name| (name, directory.path())));
            command.envs(["HTTP_ADDRESS", "HTTP_BIND"].map(|name| (name, &address)));
            command.env("HTTP_PORT", port.to_string()).env("DEVTS_BIND", "127.0.0.1:0");
            let process = Process::run(runtime, command, line);
            process.wait_log(&format!("running on {}", runtime.name()));
            match sign {
                Sign::Prints(text) => _ = process.wait_out(text),
                Sign::Serves(route) => {
                    let serves =
                        || Request::new(route).send(port).is_ok_and(|response| response.status == 200);
                    wait_until(line, serves).unwrap();
                }
            }
            assert!(!process.logged().concat().contains("panicked"), "{:?}", process.logged());
        }
    }
}
