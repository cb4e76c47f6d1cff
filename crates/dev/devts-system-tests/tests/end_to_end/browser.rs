//! A headless Chromium, driven through chromedriver. Without one the test prints `SKIPPED`.

use crate::process::free_port;
use devts_harness::http::Request;
use devts_harness::{Child, wait_until, wait_within};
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

    /// Makes the page as narrow as the screen of a phone.
    pub(crate) fn emulate_phone(&self, width: u32) {
        let params = json!({"width": width, "height": 844, "deviceScaleFactor": 1, "mobile": true});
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
