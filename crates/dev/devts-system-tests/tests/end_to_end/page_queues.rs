//! Tests the live page's list of dead letters in a real browser.

use crate::browser::Browser;
use crate::page::serve;
use devts_harness::{Directory, TIMEOUT};
use devts_nodes::page::Page;
use devts_nodes::queue::{Queues, QueuesHandle};
use devts_nodes::store::Store;
use serde_json::json;

const ERROR: &str = "<b>the mail server refuses</b>";

/// Waits until the first queue has these numbers of ready jobs and dead letters.
fn wait_for_counts(browser: &Browser, ready: usize, dead: usize) {
    let count = |label| format!("document.querySelector('#queues [data-label={label}]')?.textContent");
    browser.wait(TIMEOUT, &format!("{} === '{ready}' && {} === '{dead}'", count("ready"), count("dead")));
}

fn click(browser: &Browser, selector: &str) {
    let button = format!("document.querySelector({})", json!(format!("#queues {selector}")));
    browser.wait(TIMEOUT, &button);
    browser.run(&format!("{button}.click()"));
}

#[test]
#[ignore = "needs a browser"]
fn dead_letters_are_shown_retried_and_deleted_on_a_phone() {
    let Some(browser) = Browser::start() else { return };
    let directory = Directory::new("page-dead-letters");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let store = Store::on(devts::rt::directory(directory.path()).unwrap()).machine::<Queues>();
    let node = runtime.block_on(async { devts::join((), store).expect(1).await }).unwrap();
    let queues = QueuesHandle::from(node.clone());
    let queue = queues.queue::<String>("mail/out").max_attempts(1);
    let workers = runtime.block_on(async {
        for _ in 0..4 {
            queue.push("a secret".into()).await.unwrap();
        }
        queue.workers(1, async |_| Err::<(), _>(ERROR))
    });
    browser.emulate_phone(390);
    browser.open(&serve(&runtime, Page::new(&node).queues(queues)));
    wait_for_counts(&browser, 0, 4);
    runtime.block_on(workers.stop());

    click(&browser, "[aria-expanded]");
    browser.wait_for_text("#queues .error", ERROR);
    browser.wait_until_in_view("#queues .error");
    let page = "return [document.body.innerText.includes('secret'), document.documentElement.scrollWidth]";
    assert_eq!(browser.run(page), json!([false, 390]));

    click(&browser, "[aria-label^='Delete all']");
    browser.answer_dialog(false);
    click(&browser, "[aria-label^='Retry job']");
    wait_for_counts(&browser, 1, 3);
    click(&browser, "[aria-label^='Delete job']");
    browser.answer_dialog(true);
    wait_for_counts(&browser, 1, 2);
    assert_eq!(browser.console(), json!([]));

    runtime.block_on(node.stop()).unwrap();
    click(&browser, "[aria-label^='Retry all']");
    browser.wait_for_text("#queues [role=alert]", "is not confirmed");
    browser.wait_until_in_view("#queues [role=alert]");
    browser.wait_for_text("#queues", "Out of date");
}
