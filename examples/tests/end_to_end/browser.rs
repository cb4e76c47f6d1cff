//! A headless Chromium, driven through chromedriver. Without one the test prints `SKIPPED`.

use crate::process::{TIMEOUT, free_port};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(crate) struct Browser {
    driver: Child,
    port: u16,
    session: String,
}

impl Browser {
    /// Starts a browser session. Returns `None` if chromedriver is not installed.
    pub(crate) fn start() -> Option<Browser> {
        let port = free_port();
        let mut command = Command::new("chromedriver");
        command
            .arg(format!("--port={port}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let Ok(driver) = command.spawn() else {
            let _ =
                writeln!(std::io::stderr(), "SKIPPED: the live page in a browser: there is no chromedriver");
            return None;
        };
        let mut browser = Browser { driver, port, session: String::new() };
        let end = Instant::now() + TIMEOUT;
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            assert!(Instant::now() < end, "chromedriver does not listen");
            sleep(Duration::from_millis(20));
        }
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
        let end = Instant::now() + limit;
        while self.run(&format!("return !!({expression})")) != json!(true) {
            assert!(
                Instant::now() < end,
                "not within {limit:?}: {expression}\n{}",
                self.run("return document.body.innerText")
            );
            sleep(Duration::from_millis(20));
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
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let body = body.to_string();
        let head = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json");
        write!(stream, "{head}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}", body.len())
            .unwrap();
        let mut response = BufReader::new(stream);
        let mut length = 0;
        loop {
            let mut line = String::new();
            response.read_line(&mut line).unwrap();
            match line.to_lowercase().strip_prefix("content-length:") {
                Some(number) => length = number.trim().parse().unwrap(),
                None if line.trim().is_empty() => break,
                None => {}
            }
        }
        let mut body = vec![0; length]; // chromedriver keeps the connection open
        response.read_exact(&mut body).unwrap();
        let value: Value = serde_json::from_slice(&body).unwrap();
        assert!(value["value"]["error"].is_null(), "{method} {path}: {}", value["value"]);
        value["value"].clone()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if !self.session.is_empty() && !std::thread::panicking() {
            self.request("DELETE", &self.session, &json!({}));
        }
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
