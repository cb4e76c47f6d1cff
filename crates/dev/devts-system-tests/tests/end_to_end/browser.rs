//! A headless Chromium, driven through chromedriver. Without one the test prints `SKIPPED`.

use crate::process::free_port;
use devts_harness::http::Request;
use devts_harness::{Child, TIMEOUT, wait_until, wait_within};
use serde_json::{Value, json};
use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

pub(crate) struct Browser {
    _driver: Child,
    port: u16,
    session: String,
}

impl Browser {
    /// Starts a browser session. Returns `None` if chromedriver is not installed.
    pub(crate) fn start() -> Option<Browser> {
        let port = free_port();
        let mut command = Command::new("chromedriver");
        let Ok(driver) = Child::start("chromedriver", command.arg(format!("--port={port}"))) else {
            let _ =
                writeln!(std::io::stderr(), "SKIPPED: the live page in a browser: there is no chromedriver");
            return None;
        };
        let mut browser = Browser { _driver: driver, port, session: String::new() };
        wait_until("chromedriver to listen", || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok())
            .unwrap();
        let arguments = ["--headless=new", "--no-sandbox", "--disable-gpu", "--window-size=1280,900"];
        let wanted = json!({"browserName": "chrome", "goog:chromeOptions": {"args": arguments},
            "goog:loggingPrefs": {"browser": "ALL"}});
        let session = browser.request("POST", "/session", &json!({"capabilities": {"alwaysMatch": wanted}}));
        browser.session = format!("/session/{}", session["sessionId"].as_str().expect("a session"));
        Some(browser)
    }

    pub(crate) fn open(&self, url: &str) {
        self.request("POST", &format!("{}/url", self.session), &json!({ "url": url }));
    }

    /// Makes scripts run in the frame of the page that has this index.
    pub(crate) fn enter_frame(&self, index: u16) {
        self.leave_frames();
        self.request("POST", &format!("{}/frame", self.session), &json!({ "id": index }));
    }

    /// Makes scripts run in the page itself again.
    pub(crate) fn leave_frames(&self) {
        self.request("POST", &format!("{}/frame", self.session), &json!({ "id": null }));
    }

    /// Runs a script in the page, and returns its result.
    pub(crate) fn run(&self, script: &str) -> Value {
        self.request(
            "POST",
            &format!("{}/execute/sync", self.session),
            &json!({"script": script, "args": []}),
        )
    }

    /// Waits up to `limit` for a JavaScript expression to become true.
    pub(crate) fn wait(&self, limit: Duration, expression: &str) {
        let is_true = || (self.run(&format!("return !!({expression})")) == json!(true)).then_some(());
        if let Err(error) = wait_within(limit, expression, is_true) {
            panic!("{error}\n{}", self.run("return document.body.innerText"));
        }
    }

    /// Waits until the element shows `text`.
    pub(crate) fn wait_for_text(&self, selector: &str, text: &str) {
        let element = format!("document.querySelector({})", json!(selector));
        self.wait(
            TIMEOUT,
            &format!("{element}?.checkVisibility() && {element}.innerText.includes({})", json!(text)),
        );
    }

    /// Waits until the whole element is inside the viewport.
    pub(crate) fn wait_until_in_view(&self, selector: &str) {
        let bounds = format!("document.querySelector({})?.getBoundingClientRect()", json!(selector));
        self.wait(
            TIMEOUT,
            &format!("{bounds}?.height && {bounds}.top > -1 && {bounds}.bottom < innerHeight + 1"),
        );
    }

    /// Replaces the text of a field as a paste does. Unlike an assignment, that is subject to `maxlength`.
    pub(crate) fn paste(&self, selector: &str, text: &str) {
        self.run(&format!(
            "const field = document.querySelector({}); field.focus(); field.select();
             document.execCommand('insertText', false, {})",
            json!(selector),
            json!(text)
        ));
    }

    /// Presses a key in the focused field.
    pub(crate) fn press(&self, key: &str) {
        let event = format!("new KeyboardEvent('keydown', {{ key: '{key}', bubbles: true }})");
        self.run(&format!("document.activeElement.dispatchEvent({event})"));
    }

    /// Returns the text of a field.
    pub(crate) fn value(&self, selector: &str) -> Value {
        self.run(&format!("return document.querySelector({}).value", json!(selector)))
    }

    /// Makes the page as small as the area that the browser of a phone leaves for it.
    pub(crate) fn emulate_phone(&self, width: u32) {
        let params = json!({"width": width, "height": 660, "deviceScaleFactor": 1, "mobile": true});
        let command = json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": params});
        self.request("POST", &format!("{}/goog/cdp/execute", self.session), &command);
    }

    /// Accepts or dismisses the open confirmation dialog.
    pub(crate) fn answer_dialog(&self, is_confirmed: bool) {
        let action = if is_confirmed { "accept" } else { "dismiss" };
        self.request("POST", &format!("{}/alert/{action}", self.session), &json!({}));
    }

    /// Returns the console messages logged since the last call.
    pub(crate) fn console(&self) -> Value {
        self.request("POST", &format!("{}/se/log", self.session), &json!({"type": "browser"}))
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Value {
        let request = Request::new(format!("{method} {path}")).header("content-type", "application/json");
        let response = request.body(body.to_string()).send(self.port).unwrap();
        let value: Value = serde_json::from_str(&response.body).unwrap();
        assert!(value["value"]["error"].is_null(), "{method} {path}: {}", value["value"]);
        value["value"].clone()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if !self.session.is_empty() && !std::thread::panicking() {
            self.request("DELETE", &self.session, &json!({}));
        }
    }
}
