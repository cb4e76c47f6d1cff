//! Runs the `failover` demonstration as real processes.

use crate::browser::Browser;
use crate::page_token::Link;
use devts_harness::http::{Request, Response};
use devts_harness::{Child, Directory, TIMEOUT, binary};
use std::fs;
use std::process::{Command, ExitStatus};

struct Demo {
    driver: Child,
    temporary: Directory,
}

impl Demo {
    fn start(name: &str, arguments: &[&str]) -> Demo {
        let temporary = Directory::new(name);
        let mut command = Command::new(binary("devts-failover").unwrap());
        command.args(arguments).env("TMPDIR", temporary.path());
        Demo { driver: Child::start(name, &mut command).unwrap(), temporary }
    }

    fn wait_for_line(&self, text: &str) -> String {
        self.driver.stdout().skip_to(text).unwrap()
    }

    /// Waits for a failover, and returns the number of writes that have survived it.
    fn wait_for_verdict(&self) -> u64 {
        for step in ["Killed the leader", "Writes resumed", "Restarted"] {
            self.wait_for_line(step);
        }
        let line = self.wait_for_line("OK: ");
        let (_, verdict) = line.split_once("OK: ").unwrap();
        let numbers: Vec<u64> = verdict.split(' ').filter_map(|word| word.parse().ok()).collect();
        assert_eq!(numbers, [numbers[0], numbers[0], 0, 0], "{line}");
        numbers[0]
    }

    /// Waits until the driver and all its instances have exited.
    fn wait_for_exit(&mut self) -> ExitStatus {
        // The instances inherit both pipes, so those close when all processes have exited.
        self.driver.stdout().rest().unwrap();
        self.driver.stderr().rest().unwrap();
        self.driver.wait().unwrap()
    }
}

/// Returns the response to a request with the token, which a browser sends on behalf of `site`.
fn request(link: &Link, method_and_path: &str, site: &str) -> Response {
    let request = Request::new(format!("{method_and_path}?token={}", link.token));
    request.header("sec-fetch-site", site).send(link.port).unwrap()
}

#[test]
#[ignore = "slow"]
fn two_demonstrations_lose_no_write_and_leave_no_process() {
    let mut once = Demo::start("failover-once", &["--once"]);
    let mut interactive = Demo::start("failover-interactive", &[]);
    let link = Link::find(&interactive.wait_for_line("http://"));

    assert!(once.wait_for_verdict() > 0);
    assert!(once.wait_for_exit().success());
    assert_eq!(fs::read_dir(once.temporary.path()).unwrap().count(), 0, "the data directory is removed");

    let first_count = interactive.wait_for_verdict();
    link.assert_needs_its_token(&["GET /report", "POST /kill"]);
    assert!(request(&link, "GET /", "none").body.contains("Kill the leader"));
    assert!(request(&link, "GET /page/live", "same-origin").body.contains("event: store"));
    assert_eq!(request(&link, "POST /kill", "cross-site").status, 403);
    assert_eq!(request(&link, "POST /kill", "same-origin").status, 202);
    assert!(interactive.wait_for_verdict() > first_count);
    assert!(request(&link, "GET /report", "same-origin").body.contains(r#""lost":0,"duplicated":0"#));

    interactive.driver.kill();
    interactive.wait_for_exit();
}

#[test]
#[ignore = "needs a browser"]
fn printed_link_opens_the_panel_which_says_when_it_is_out_of_date() {
    let Some(browser) = Browser::start() else { return };
    let demo = Demo::start("failover-page", &[]);
    browser.open(&Link::find(&demo.wait_for_line("http://")).url);
    browser.wait(TIMEOUT, "document.querySelector('#narrative').textContent.includes('OK: ')");
    let panel = "document.querySelector('#failover').innerText";
    demo.driver.signal("STOP").unwrap();
    browser.wait(
        TIMEOUT,
        &format!("{panel}.includes('Out of date') && document.querySelector('#kill').disabled"),
    );
    demo.driver.signal("CONT").unwrap();
    browser.wait(TIMEOUT, &format!("!{panel}.includes('Out of date')"));
}
