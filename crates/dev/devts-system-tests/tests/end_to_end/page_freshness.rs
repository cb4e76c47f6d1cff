//! Tests in a real browser that the live page never shows old figures as current.

use crate::browser::Browser;
use crate::http::Site;
use crate::page::Visitor;
use crate::page_token::Link;
use crate::process::{PAGE_TOKEN, Process, Runtime, free_port};
use crate::rooms::House;
use devts_harness::{Directory, TIMEOUT};
use devts_nodes::page::Page;
use devts_nodes::{Kv, KvHandle};
use serde_json::json;

const SECTIONS: &str = "[...document.querySelectorAll('section')].filter((section) => !section.hidden)";
const IS_OUTDATED: &str = "(section) => section.innerText.includes('Out of date')";

/// Waits until exactly these sections say that they are out of date.
fn wait_for_outdated(browser: &Browser, ids: &str) {
    browser.wait(
        TIMEOUT,
        &format!("{SECTIONS}.filter({IS_OUTDATED}).map(({{ id }}) => id).join(' ') === '{ids}'"),
    );
}

/// Opens the page of the first instance, with the details of a node.
fn open_healthy_page(browser: &Browser, house: &House) {
    browser.open(&format!("http://127.0.0.1:{}/cluster?token={PAGE_TOKEN}", house.http_ports[0]));
    browser.wait_for_text("#raft", "is healthy");
    browser.wait_for_text("#rates", "max");
    browser.wait_for_text("#queues", "No job");
    browser.wait_for_text("#streams", "No message");
    browser.run("document.querySelector('.node').dispatchEvent(new Event('click'))");
    wait_for_outdated(browser, "");
}

#[test]
#[ignore = "needs a browser"]
fn every_section_says_when_its_instance_is_frozen_or_dead() {
    const ALL: &str = "graph node changes rates queues streams raft";
    let Some(browser) = Browser::start() else { return };
    let mut house = House::start("page-frozen");
    open_healthy_page(&browser, &house);
    let claims =
        "return [!!document.querySelector('#status.bad'), document.body.innerText.includes('is healthy')]";

    house.instances[0].signal("STOP");
    wait_for_outdated(&browser, ALL);
    assert_eq!(browser.run(claims), json!([true, false]));
    house.instances[0].signal("CONT");
    wait_for_outdated(&browser, "");
    browser.wait_for_text("#raft", "is healthy");

    house.instances[0].kill();
    wait_for_outdated(&browser, ALL);
    assert_eq!(browser.run(&format!("dispatchEvent(new Event('resize')); {claims}")), json!([true, false]));
}

#[test]
#[ignore = "needs a browser"]
fn sections_that_need_a_quorum_say_when_it_is_lost() {
    let Some(browser) = Browser::start() else { return };
    let mut house = House::start("page-quorum");
    open_healthy_page(&browser, &house);
    house.instances[1..].iter_mut().for_each(Process::kill);
    wait_for_outdated(&browser, "queues streams");
    browser.wait_for_text("#raft", "is unavailable");
}

#[test]
#[ignore = "needs a browser"]
fn map_says_that_it_is_out_of_date_while_its_node_is_busy() {
    let Some(browser) = Browser::start() else { return };
    // The map blocks the threads of its runtime, so the page has another one.
    let [map_runtime, runtime] = [(); 2].map(|()| tokio::runtime::Runtime::new().unwrap());
    let kv = map_runtime.block_on(async { devts::join((), Kv::default()).await }).unwrap();
    let node = runtime.block_on(async { devts::join((), Visitor).await }).unwrap();
    browser.open(&crate::page::serve(&runtime, Page::new(&node).store(KvHandle::from(kv.clone()))));
    browser.wait_for_text("#store", "Set");

    let (release, released) = std::sync::mpsc::channel::<()>();
    map_runtime.spawn(async move { kv.with(move |_, _| _ = released.recv()).await });
    wait_for_outdated(&browser, "store");
    drop(release);
    wait_for_outdated(&browser, "");
}

#[test]
#[ignore = "needs a browser"]
fn page_asks_for_the_new_token_after_a_restart() {
    let Some(browser) = Browser::start() else { return };
    let directory = Directory::new("page-new-token");
    let port = free_port().to_string();
    let start = || Process::start(Runtime::Tokio, "http", &["1", &port], directory.path());
    let mut first = start();
    browser.open(&Link::find(&first.wait_out("live page: ")).url);
    browser.wait_for_text("#status", "1 member");
    first.kill();
    let _second = start();
    browser.wait_for_text("#status", "needs its token");
    browser.wait(TIMEOUT, &format!("{SECTIONS}.every({IS_OUTDATED})"));
}

#[test]
#[ignore = "needs a browser"]
fn cause_of_a_failure_opens_in_view_on_a_phone() {
    let Some(browser) = Browser::start() else { return };
    let directory = Directory::new("page-phone");
    let one = Site::start(Runtime::Tokio, "1", &directory);
    let mut two = Site::start(Runtime::Tokio, &one.process.port(), &directory);
    browser.emulate_phone(390);
    browser.open(&one.url());
    browser.wait_for_text("#status", "2 members");
    two.process.kill();
    browser.wait(TIMEOUT, "document.querySelector('.node.failed')");
    browser.run("document.querySelector('.node.failed').dispatchEvent(new Event('click'))");
    browser.wait_for_text("#node pre", "ago");
    browser.wait_until_in_view("#node");
}
