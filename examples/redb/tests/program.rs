//! Runs the example as a real process.

use devts::{Error, Process, Result};
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A process that is killed on drop.
struct Server {
    child: Child,
    address: String,
}

impl Server {
    fn start(data: &Path) -> Result<Server> {
        let mut child = Command::new(env!("CARGO_BIN_EXE_devts-redb"))
            .envs([("HTTP_BIND", "127.0.0.1:0"), ("DEVTS_BIND", "127.0.0.1:0"), ("RUST_LOG", "off")])
            .env("DEVTS_DATA", data)
            .stderr(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        BufReader::new(child.stderr.as_mut().expect("stderr is piped")).read_line(&mut line)?;
        let server = Server { child, address: line.trim().replace("serving http://", "") };
        if line.starts_with("serving") { Ok(server) } else { Err(Error::msg(line)) }
    }

    /// Returns the status and the body of the response.
    fn request(&self, route: &str, body: &str) -> Result<(u16, String)> {
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        write!(stream, "{route} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
        let response = io::read_to_string(stream)?;
        let (head, body) = response.split_once("\r\n\r\n").expect("a response has a head");
        Ok((head.split(' ').nth(1).unwrap_or_default().parse()?, body.into()))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

#[test]
#[ignore = "slow"]
fn keys_and_feed_survive_a_kill() -> Result {
    let temporary = Process::temporary()?;
    let server = Server::start(&temporary.data_dir()?)?;
    server.request("PUT /keys/tea", "green")?;
    let (_, cursor) = server.request("PUT /keys/milk", "oat")?;
    let (_, last) = server.request("DELETE /keys/tea", "")?;
    assert_eq!(server.request("PUT /keys/large", &"x".repeat(1_500_000))?.0, 400);
    assert_eq!(server.request("POST /version/200", "")?.0, 400);
    assert_eq!(server.request("POST /version/2", "")?.0, 200);
    drop(server);

    let server = Server::start(&temporary.data_dir()?)?;
    assert_eq!(server.request("GET /keys/milk", "")?, (200, "oat".into()));
    assert_eq!(server.request("GET /keys/tea", "")?.0, 404);
    assert_eq!(server.request("DELETE /keys/absent", "")?.0, 200);
    let deletion = format!(r#"[{{"index":{last},"key":"tea","value":null}}]"#);
    assert_eq!(server.request(&format!("GET /changes/{cursor}"), "")?, (200, deletion));
    assert_eq!(server.request(&format!("GET /changes/{last}"), "")?, (200, "[]".into()));
    Ok(())
}
