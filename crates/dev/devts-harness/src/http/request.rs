//! Builds and encodes a request.

use super::{Connection, Response};
use crate::Result;
use std::fmt::Display;

/// An HTTP request. Unless they are set, `host` is `localhost` and `content-length` is the length of the
/// body.
#[derive(Clone, Debug)]
#[must_use]
pub struct Request {
    pub(super) line: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Request {
    /// Creates a request from a method and a path, such as `GET /ready`.
    pub fn new(method_and_path: impl Display) -> Request {
        Request { line: method_and_path.to_string(), headers: Vec::new(), body: Vec::new() }
    }

    /// Adds a header.
    pub fn header(mut self, name: &str, value: impl Display) -> Request {
        self.headers.push((name.to_owned(), value.to_string()));
        self
    }

    /// Adds several headers.
    pub fn headers(self, headers: &[(&str, &str)]) -> Request {
        headers.iter().fold(self, |request, (name, value)| request.header(name, value))
    }

    /// Sets the body.
    pub fn body(mut self, body: impl AsRef<[u8]>) -> Request {
        self.body = body.as_ref().to_vec();
        self
    }

    /// Sends the request on a connection of its own, and returns the response, whatever its status is.
    pub fn send(self, port: u16) -> Result<Response> {
        Connection::open(port)?.send(&self.header("connection", "close"))
    }

    /// Returns the bytes of the request, for a test that sends them itself.
    pub fn encode(&self) -> Vec<u8> {
        let length = self.body.len().to_string();
        let is_set = |name: &str| self.headers.iter().any(|header| header.0.eq_ignore_ascii_case(name));
        let defaults = [("host", "localhost"), ("content-length", &length)];
        let defaults = defaults.into_iter().filter(|(name, _)| !is_set(name));
        let headers = self.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let headers: String =
            defaults.chain(headers).map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        [format!("{} HTTP/1.1\r\n{headers}\r\n", self.line).as_bytes(), &self.body].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_header_replaces_the_default() {
        let request = Request::new("PUT /drink").header("Host", "shop").body("tea");
        assert_eq!(request.encode(), b"PUT /drink HTTP/1.1\r\ncontent-length: 3\r\nHost: shop\r\n\r\ntea");
    }
}
