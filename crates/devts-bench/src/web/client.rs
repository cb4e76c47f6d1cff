//! A blocking HTTP client for the benchmark's own service. It keeps its connection, and never retries.

use crate::Result;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

/// The longest wait for a response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to one instance.
#[derive(Debug)]
pub(super) struct Client(BufReader<TcpStream>);

/// A successful response.
#[derive(Debug)]
pub(super) struct Response {
    /// The cookie that the response sets, without its attributes.
    pub(super) cookie: Option<String>,
    pub(super) body: String,
}

impl Client {
    pub(super) fn connect(port: u16) -> Result<Client> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Client(BufReader::new(stream)))
    }

    /// Makes a request. Any status other than 200 is an error.
    pub(super) fn get(&mut self, path: &str, cookie: Option<&str>) -> Result<Response> {
        let header = cookie.map(|cookie| format!("cookie: {cookie}\r\n")).unwrap_or_default();
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{header}\r\n");
        self.0.get_mut().write_all(request.as_bytes())?;
        let status = self.line()?;
        let mut cookie = None;
        let mut body = Vec::new();
        while let Some((name, value)) = self.line()?.split_once(": ") {
            match name {
                "content-length" => body.resize(value.parse()?, 0),
                "set-cookie" => cookie = value.split(';').next().map(str::to_owned),
                _ => {}
            }
        }
        self.0.read_exact(&mut body)?;
        let body = String::from_utf8(body)?;
        if status != "HTTP/1.1 200 OK" {
            return Err(format!("{path} has responded with {status}: {body}").into());
        }
        Ok(Response { cookie, body })
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line) {
            Ok(0) => Err("the instance has closed the connection without a response".into()),
            Ok(_) => Ok(line.trim_end().to_owned()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Err(format!("the instance has not responded within {TIMEOUT:?}").into())
            }
            Err(error) => Err(format!("cannot read the response: {error}").into()),
        }
    }
}
