//! A connection to a server, on which each request has a deadline.

use super::{Request, Response};
use crate::{Error, Result, TIMEOUT};
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

/// A connection that stays open between requests.
///
/// It implements `Read` and `Write` for what follows the head of a response, such as WebSocket frames. Those
/// calls share the deadline of the latest request.
#[derive(Debug)]
pub struct Connection {
    port: u16,
    timeout: Duration,
    stream: BufReader<Socket>,
}

impl Connection {
    /// Connects to a port on `127.0.0.1`. Each request must complete within [`TIMEOUT`].
    pub fn open(port: u16) -> Result<Connection> {
        Connection::open_with_timeout(port, TIMEOUT)
    }

    /// Like [`open`](Self::open), with another timeout.
    pub fn open_with_timeout(port: u16, timeout: Duration) -> Result<Connection> {
        let stream = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), timeout)
            .and_then(|stream| stream.set_nodelay(true).map(|()| stream))
            .map_err(|error| Error(format!("cannot connect to port {port}: {error}")))?;
        let socket = Socket { stream, deadline: Instant::now() + timeout };
        Ok(Connection { port, timeout, stream: BufReader::new(socket) })
    }

    /// Sends a request and returns the response, whatever its status is.
    pub fn send(&mut self, request: &Request) -> Result<Response> {
        let mut response = self.send_for_head(request)?;
        if !request.line.starts_with("HEAD ") {
            response.read_body(&mut self.stream).map_err(|error| self.error(&request.line, error))?;
        }
        Ok(response)
    }

    /// Like [`send`](Self::send), but leaves everything after the head of the response unread.
    pub fn send_for_head(&mut self, request: &Request) -> Result<Response> {
        self.stream.get_mut().deadline = Instant::now() + self.timeout;
        let written = self.write_all(&request.encode());
        let head = written.and_then(|()| Response::read_head(&mut self.stream));
        head.map_err(|error| self.error(&request.line, error))
    }

    /// Reads another response, such as the final one after `100 Continue`.
    pub fn receive(&mut self) -> Result<Response> {
        let response = Response::read_head(&mut self.stream)
            .and_then(|mut response| response.read_body(&mut self.stream).map(|()| response));
        response.map_err(|error| self.error("the request", error))
    }

    fn error(&self, request: &str, error: io::Error) -> Error {
        let reason = match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => format!("timed out after {:?}", self.timeout),
            _ => error.to_string(),
        };
        Error(format!("{request:.100} on port {} failed: {reason}", self.port))
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.read(buffer)
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let socket = self.stream.get_mut();
        socket.stream.set_write_timeout(Some(socket.remaining()?))?;
        socket.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A socket with a deadline. A timeout per read would never expire while a server keeps sending heartbeats.
#[derive(Debug)]
struct Socket {
    stream: TcpStream,
    deadline: Instant,
}

impl Socket {
    fn remaining(&self) -> io::Result<Duration> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(remaining) }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.remaining()?))?;
        self.stream.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use std::thread;

    fn connect(timeout: Duration) -> (Connection, TcpStream) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let client = Connection::open_with_timeout(listener.local_addr().unwrap().port(), timeout).unwrap();
        (client, listener.accept().unwrap().0)
    }

    #[test]
    fn connection_serves_several_requests_and_then_raw_bytes() {
        let (mut client, mut server) = connect(TIMEOUT);
        server
            .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nteaHTTP/1.1 101 Switching\r\n\r\nraw")
            .unwrap();
        assert_eq!(client.send(&Request::new("GET /drink")).unwrap().body, "tea");
        assert_eq!(client.send_for_head(&Request::new("GET /live")).unwrap().status, 101);
        assert_eq!(io::read_to_string(client.take(3)).unwrap(), "raw");
    }

    #[test]
    fn endless_response_times_out() {
        let (mut client, mut server) = connect(Duration::from_millis(200));
        thread::spawn(move || {
            while server.write_all(b"HTTP/1.1 200 OK\r\n\r\n").is_ok() {
                thread::sleep(Duration::from_millis(5));
            }
        });
        let error = client.send(&Request::new("GET /events")).unwrap_err().to_string();
        assert!(error.starts_with("GET /events") && error.ends_with("timed out after 200ms"), "{error}");
    }
}
