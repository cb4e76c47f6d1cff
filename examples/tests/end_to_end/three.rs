//! Tests the `three` example in a real browser, stopping the instance that serves the page.

use crate::browser::Browser;
use crate::process::{Directory, Process, Runtime, TIMEOUT, free_port};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Reserves three consecutive HTTP ports and returns the first. The cluster ports, 1000 higher, are free too.
fn free_ports() -> u16 {
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    loop {
        let [first, _, last] = [free_port(), free_port(), free_port()];
        if last == first + 2 && (first..=last).all(|port| is_free(port + 1000)) {
            return first;
        }
    }
}

#[test]
fn page_keeps_session_and_messages_when_its_instance_stops() {
    let directory = Directory::new("three");
    let port = free_ports();
    let mut instances = Process::start(Runtime::Tokio, "three", &[&port.to_string()], directory.path());
    let Some(browser) = Browser::start() else { return };
    let open = |instance: u16| browser.open(&format!("http://127.0.0.1:{}/", port + instance));
    let status = |text: &str| {
        browser.wait(TIMEOUT, &format!("document.querySelector('#status').textContent.includes('{text}')"));
    };
    let write = |text: &str| {
        browser.run(&format!(
            "document.querySelector('#text').value = '{text}'; document.querySelector('form').requestSubmit()"
        ));
    };
    let has = |text: &str| {
        browser.wait(TIMEOUT, &format!("document.querySelector('#lines').textContent.includes('{text}')"));
    };
    instances.wait_out("open http://");
    let end = Instant::now() + TIMEOUT;
    while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
        assert!(Instant::now() < end, "no instance is listening");
        sleep(Duration::from_millis(20));
    }
    open(0);
    status("on instance 1");
    write("Ada");
    status("You are Ada");
    write("good morning");
    has("good morning");

    open(1);
    status("You are Ada, on instance 2");
    has("good morning");
    browser.wait(TIMEOUT, "document.querySelector('.job')"); // some instance runs the job
    browser.run("document.querySelector('article.here button').click()");
    browser.wait(TIMEOUT, "document.querySelector('article.down')");
    status("You are Ada, on instance");
    write("still here");
    has("still here");
    has("good morning");
    browser.wait(TIMEOUT, "document.querySelector('article:not(.down) .job')");
    assert!(instances.terminate().success());
}
