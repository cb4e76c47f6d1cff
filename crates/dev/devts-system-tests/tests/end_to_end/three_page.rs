//! Tests the pages of the `three` example in a real browser.

use crate::browser::Browser;
use crate::process::{Process, Runtime, program};
use devts_harness::{Directory, TIMEOUT, free_ports, reserve_port, send_signal};
use serde_json::json;
use std::panic::AssertUnwindSafe;
use std::process::Command;

/// Reserves four consecutive HTTP ports and the cluster ports, which are 1000 higher. Returns the first.
pub(crate) fn demo_ports() -> u16 {
    let mut candidates = std::iter::repeat_with(|| free_ports(4).unwrap());
    candidates.find(|first| (0..4).all(|offset| reserve_port(first + 1000 + offset))).unwrap()
}

/// The page, with one frame for each of the instances 1, 2 and 3.
struct Page {
    browser: Browser,
    demo: Process,
    _directory: Directory,
}

impl Page {
    /// Starts the example, and opens the link that it prints.
    fn start(test: &str) -> Option<Page> {
        let browser = Browser::start()?;
        let directory = Directory::new(test);
        let mut command = Command::new(program("three"));
        command.arg(demo_ports().to_string()).env("TMPDIR", directory.path());
        let demo = Process::run(Runtime::Tokio, command, test);
        browser.open(demo.wait_out("open http://").trim_start_matches("open "));
        browser.wait(TIMEOUT, "document.querySelectorAll('article.running').length == 3");
        Some(Page { browser, demo, _directory: directory })
    }

    fn log_in(&self) {
        self.wait(1, "#login", "Log in");
        self.submit(1, "#name", "Ada");
        (1..=3).for_each(|instance| self.wait(instance, "#online", "Ada123"));
    }

    fn run(&self, instance: u16, script: &str) -> serde_json::Value {
        self.browser.enter_frame(instance - 1);
        self.browser.run(&format!("const $ = (selector) => document.querySelector(selector); {script}"))
    }

    /// Waits until the instance's frame is connected, and the element's text contains `text`.
    fn wait(&self, instance: u16, selector: &str, text: &str) {
        self.browser.enter_frame(instance - 1);
        let element = format!("document.querySelector('body:not(.offline) {selector}')");
        self.browser.wait(TIMEOUT, &format!("{element}?.textContent.includes({})", json!(text)));
    }

    fn submit(&self, instance: u16, input: &str, text: &str) {
        self.browser.enter_frame(instance - 1);
        self.browser.paste(input, text);
        self.run(instance, &format!("$('{input}').form.requestSubmit()"));
    }

    /// Presses a button above an instance's frame, and waits until the instance is in `state`.
    fn press(&self, instance: u16, button: &str, state: &str) {
        self.browser.leave_frames();
        let card = format!("article:nth-child({instance})");
        self.browser.run(&format!("document.querySelector('{card} .{button}').click()"));
        self.browser.wait(TIMEOUT, &format!("document.querySelector('{card}.{state}')"));
    }
}

#[test]
#[ignore = "needs a browser"]
fn survivors_take_over_from_a_killed_instance_which_then_catches_up() {
    let Some(mut page) = Page::start("three") else { return };
    page.log_in();
    page.wait(1, "#job", "on instance");
    let owner = page.run(1, "return +$('#job').textContent.at(-1)").as_u64().unwrap() as u16;
    let survivor = owner % 3 + 1;

    page.submit(owner, "#text", "before");
    page.wait(owner, "#lines", "Ada before");

    // Six mails occupy the workers of all instances, so the kill normally interrupts two of them.
    page.run(survivor, "$('[data-mails=\"6\"]').click()");
    page.run(owner, "window.isSamePage = true");
    page.press(owner, "kill", "killed");
    page.submit(survivor, "#text", "<i>still here</i>");
    page.wait(survivor, "#lines", "Ada <i>still here</i>");
    page.wait(survivor, "#online", &"Ada123".replace(&owner.to_string(), ""));
    let has_moved = format!("!document.querySelector('#job').textContent.endsWith(' {owner}')");
    page.browser.wait(TIMEOUT, &has_moved);
    page.wait(survivor, "#job", "on instance");
    page.wait(survivor, "#queue", "0 waiting, 0 running, 6 sent");

    page.press(owner, "restart", "running");
    page.wait(owner, "#lines", "Ada <i>still here</i>");
    page.wait(owner, "#online", "Ada123");
    assert_eq!(page.run(owner, "return window.isSamePage"), true, "the page must resume, and not reload");
    let lines =
        |instance| page.run(instance, "return [...$('#lines').children].map((line) => line.lastChild.data)");
    assert_eq!([lines(owner), lines(survivor)], [(); 2].map(|()| json!([" before", " <i>still here</i>"])));

    page.browser.leave_frames();
    page.browser.open(page.browser.run("return document.querySelector('#live').href").as_str().unwrap());
    page.browser.wait_for_text("#status", "3 instances");
    assert!(page.demo.terminate().success());
}

#[test]
#[ignore = "needs a browser"]
fn overlong_message_is_refused_and_kept() {
    let Some(page) = Page::start("three-long") else { return };
    page.browser.emulate_phone(390);
    page.log_in();
    // The larger message exceeds the limit for the body of a request.
    for (length, reason) in [(2000, "1 to 500 characters"), (5000, "too long")] {
        let text = "x".repeat(length);
        page.submit(1, "#text", &text);
        page.browser.wait_for_text("#chat", reason);
        assert_eq!(page.browser.value("#text"), text);
    }
    page.submit(1, "#text", "short");
    page.wait(1, "#lines", "Ada short");
    assert_eq!(page.run(1, "return $('#lines').children.length"), 1);
}

#[test]
#[ignore = "needs a browser"]
fn message_without_a_quorum_is_shown_as_pending_and_then_returned() {
    let Some(page) = Page::start("three-pending") else { return };
    page.log_in();
    page.press(2, "kill", "killed");
    page.press(3, "kill", "killed");
    page.submit(1, "#text", "first");
    page.browser.wait(TIMEOUT, r"/Sending\s+first/.test(document.querySelector('#chat').innerText)");
    page.browser.paste("#text", "second");
    page.browser.wait_for_text("#chat", "Too few instances have responded");
    page.run(1, "$('#chat .requests button').click()");
    assert_eq!(page.browser.value("#text"), "second first");
}

#[test]
#[ignore = "needs a browser"]
fn instance_says_that_it_waits_for_its_peers() {
    let Some(page) = Page::start("three-waiting") else { return };
    (1..=3).for_each(|instance| page.wait(instance, "#queue", "0 sent"));
    (1..=3).for_each(|instance| page.press(instance, "kill", "killed"));
    page.press(1, "restart", "running");
    page.browser.enter_frame(0);
    page.browser.wait_for_text("body", "waits for the other instances");

    // A visitor who arrives only now learns the same.
    page.run(1, "window.isSamePage = true; location.reload()");
    page.browser.wait(TIMEOUT, "!window.isSamePage");
    page.browser.wait_for_text("body", "waits for the other instances");
    page.press(2, "restart", "running");
    page.press(3, "restart", "running");
    page.wait(1, "#queue", "0 sent");
}

#[test]
#[ignore = "needs a browser"]
fn pages_of_three_say_when_their_process_is_frozen() {
    let Some(page) = Page::start("three-frozen") else { return };
    let pid = page.browser.run("return +document.querySelector('.pid').textContent.split(' ').at(-1)");
    let pid = pid.as_u64().unwrap() as u32;
    page.wait(1, "#queue", "0 sent");
    send_signal("STOP", pid).unwrap();
    let notice =
        std::panic::catch_unwind(AssertUnwindSafe(|| page.browser.wait_for_text("body", "Out of date")));
    send_signal("CONT", pid).unwrap(); // a frozen instance would outlive the test
    notice.unwrap();
    page.browser.wait(TIMEOUT, "!document.body.innerText.includes('Out of date')");

    page.browser.leave_frames();
    page.demo.signal("STOP");
    page.browser.wait_for_text("#lost", "Out of date");
}
