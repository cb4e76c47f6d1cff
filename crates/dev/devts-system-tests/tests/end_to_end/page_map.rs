//! Tests the live page's editor of the map in a real browser.

use crate::browser::Browser;
use crate::http::Site;
use crate::process::Runtime;
use devts_harness::{Directory, TIMEOUT};
use serde_json::json;

#[test]
#[ignore = "needs a browser"]
fn live_page_only_edits_values_that_a_text_field_can_represent() {
    let directory = Directory::new("page-values");
    let site = Site::start(Runtime::Tokio, "1", &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&site.url());
    let long = "x".repeat(401);
    let values: [(&str, &[u8], bool); 5] = [
        ("line", "a …".as_bytes(), true),
        ("lines", b"a\nb", false),
        ("return", b"a\rb", false),
        ("bytes", b"a\xff", false),
        ("long", long.as_bytes(), false),
    ];
    let field = |key: &str| format!("document.querySelector('tr[data-key={key}] input')");
    for _ in 0..2 {
        for (key, value, is_editable) in values {
            site.put(key, value);
            browser.wait(TIMEOUT, &format!("document.querySelector('tr[data-key={key}]')"));
            browser.wait(TIMEOUT, &format!("!!{} === {is_editable}", field(key)));
        }
        values.iter().for_each(|(key, ..)| site.put(key, b"now a line"));
        browser.wait(TIMEOUT, &format!("{}?.value === 'now a line'", field("long")));
    }

    assert_eq!(browser.console(), json!([]));
}

#[test]
#[ignore = "needs a browser"]
fn live_page_shows_concurrent_changes_during_an_edit() {
    let directory = Directory::new("page-edits");
    let site = Site::start(Runtime::Tokio, "1", &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&site.url());
    site.put("drink", b"tea");
    let field = "document.querySelector('tr[data-key=drink] input')";
    let note = "document.querySelector('tr[data-key=drink] .stale')?.textContent";
    browser.wait(TIMEOUT, field);
    browser.run(&format!("{field}.focus()"));
    site.put("drink", b"milk");
    browser.wait(TIMEOUT, &format!("{field}.value === 'milk' && document.activeElement === {field}"));

    let edit = format!("{field}.focus(); {field}.value = 'juice'");
    browser.run(&edit);
    site.put("drink", b"water");
    browser.wait(TIMEOUT, &format!("{note}?.includes('water') && {field}.value === 'juice'"));
    browser.run("document.activeElement.blur()"); // must not overwrite the concurrent write
    browser.run(&format!("{field}.focus()"));
    browser.press("Escape");
    browser.wait(TIMEOUT, &format!("{field}.value === 'water' && !{note}"));
    site.wait_store(r#"{"drink":"water"}"#);

    browser.run(&edit);
    site.put("drink", b"wine");
    browser.wait(TIMEOUT, &format!("{note}?.includes('wine')"));
    browser.press("Enter");
    site.wait_store(r#"{"drink":"juice"}"#);
    browser.wait(TIMEOUT, &format!("{field}.value === 'juice' && !{note}"));
    let is_saved = "document.querySelector('tr[data-key=drink] .saved')";
    browser.wait(TIMEOUT, is_saved);
    browser.run(&format!("{field}.dispatchEvent(new Event('input', {{ bubbles: true }}))"));
    assert_eq!(browser.run(&format!("return {is_saved}")), json!(null));
    assert_eq!(browser.console(), json!([]));
}

/// Leaving the field saves the edit, and the confirmation dialog for the delete opens before that save
/// completes.
#[test]
#[ignore = "needs a browser"]
fn a_row_of_the_live_page_can_be_deleted_during_an_edit() {
    let directory = Directory::new("page-deletes");
    let site = Site::start(Runtime::Tokio, "1", &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&site.url());
    site.put("drink", b"tea");
    browser.wait(TIMEOUT, "document.querySelector('tr[data-key=drink] input')");
    browser.run(
        "const row = document.querySelector('tr[data-key=drink]'), [field, button] = row.querySelectorAll('input, button');
         field.focus(); field.value = 'juice'; button.focus(); button.click()",
    );
    browser.answer_dialog(true);
    browser.wait(TIMEOUT, "!document.querySelector('tr[data-key=drink]')");
    site.wait_store("{}");
    assert_eq!(browser.console(), json!([]));
}

#[test]
#[ignore = "needs a browser"]
fn a_failed_write_on_the_live_page_shows_the_error() {
    let directory = Directory::new("page-writes");
    let site = Site::start(Runtime::Tokio, "1", &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&site.url());
    browser.wait(TIMEOUT, "!document.forms[0].hidden");
    let set = |key: &str| {
        browser.run(&format!(
            "const form = document.forms[0]; form.key.value = {key}; form.value.value = 'a'; form.requestSubmit()"
        ))
    };
    set("'n'.repeat(1025)");
    browser.wait_for_text("#outcome", "1024");
    // Browsers would normalise the keys `.` and `..` away if they were sent in the path.
    set("'.'");
    site.wait_store(r#"{".":"a"}"#);
    set("'..'");
    site.wait_store(r#"{".":"a","..":"a"}"#);
    browser.wait(TIMEOUT, "!document.querySelector('#outcome').textContent");

    let field = "document.querySelector('tr[data-key=\"..\"] input')";
    let edit = |value: &str| {
        browser.wait(TIMEOUT, field);
        browser.run(&format!("{field}.focus(); {field}.value = {value}"));
        browser.press("Enter");
    };
    edit("'x'.repeat(3 << 20)");
    browser.wait_for_text("tr[data-key='..']", "1048576");
    assert_eq!(browser.run(&format!("return {field}.value.length")), 3 << 20);
    browser.press("Escape");
    browser.wait(TIMEOUT, &format!("{field}.value === 'a'"));
    edit("'b'");
    site.wait_store(r#"{".":"a","..":"b"}"#);

    // After a deletion the next row has the focus.
    browser
        .run("const button = document.querySelector('tr[data-key] button'); button.focus(); button.click()");
    browser.answer_dialog(true);
    site.wait_store(r#"{"..":"b"}"#);
    browser.wait(TIMEOUT, "document.activeElement.ariaLabel === 'delete ..'");
}

#[test]
#[ignore = "needs a browser"]
fn the_live_page_shows_the_first_500_keys() {
    let directory = Directory::new("page-many");
    let site = Site::start(Runtime::Tokio, "1", &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&site.url());
    site.put("z", b"");
    browser.wait(TIMEOUT, "document.querySelector('tr[data-key=z]')");
    let note = "document.querySelector('#store .key').checkVisibility()";
    assert_eq!(browser.run(&format!("return {note}")), false);
    (0..500).for_each(|key| site.put(&format!("{key:03}"), b""));
    let rows = "document.querySelectorAll('tr[data-key]')";
    let is_full = format!("{rows}.length === 500 && {rows}[499].dataset.key === '499' && {note}");
    browser.wait(TIMEOUT, &is_full);
    browser.open(&site.url());
    browser.wait(TIMEOUT, &is_full);
}

#[test]
#[ignore = "needs a browser"]
fn edit_on_the_live_page_is_kept_until_it_is_saved() {
    const FIELD: &str = "tr[data-key=drink] input";
    let directory = Directory::new("page-kept");
    let mut site = Site::start(Runtime::Tokio, "1", &directory);
    let Some(browser) = Browser::start() else { return };
    // The row is far below the form, so a message next to the form would be out of view.
    (0..40).for_each(|key| site.put(&format!("{key:02}"), b""));
    site.put("drink", b"tea");
    browser.emulate_phone(390);
    browser.open(&site.url());
    browser.wait(
        TIMEOUT,
        "document.querySelector('tr[data-key=drink] input') && /max/.test(document.querySelector('#rates').textContent)",
    );

    site.process.signal("STOP");
    browser.paste(FIELD, "juice");
    browser.press("Enter");
    browser.wait_for_text("tr[data-key=drink]", "Saving");
    site.process.kill();
    browser.wait_for_text("tr[data-key=drink]", "does not answer");
    browser.wait_until_in_view("tr[data-key=drink] .failed");
    assert_eq!(browser.value(FIELD), "juice");

    let again = Site::start_at(site.port, Runtime::Tokio, "1", &directory);
    browser.wait_for_text("tr[data-key=drink]", "Deleted elsewhere");
    browser.press("Enter");
    again.wait_store(r#"{"drink":"juice"}"#);
}

#[test]
#[ignore = "needs a browser"]
fn form_of_the_live_page_keeps_what_is_typed_during_a_write() {
    let directory = Directory::new("page-typed");
    let site = Site::start(Runtime::Tokio, "1", &directory);
    let Some(browser) = Browser::start() else { return };
    browser.open(&site.url());
    browser.wait(TIMEOUT, "!document.forms[0].hidden");
    site.process.signal("STOP");
    browser.paste("[name=key]", "drink");
    browser.run("document.forms[0].requestSubmit()");
    browser.paste("[name=key]", "food");
    site.process.signal("CONT");
    browser.run("written.then(() => setTimeout(() => (window.isWritten = true)))");
    browser.wait(TIMEOUT, "window.isWritten && document.querySelector('tr[data-key=drink]')");
    assert_eq!(browser.value("[name=key]"), "food");
}
