//! Runs the `redb` example as a real process.

use devts::Result;
use devts_harness::http::Request;
use devts_harness::{Child, Directory, binary};
use std::process::Command;

struct Server {
    _child: Child,
    port: u16,
}

impl Server {
    fn start(data: &Directory) -> Result<Server> {
        let mut command = Command::new(binary("devts-redb")?);
        command.envs([("HTTP_BIND", "127.0.0.1:0"), ("DEVTS_BIND", "127.0.0.1:0"), ("RUST_LOG", "off")]);
        let child = Child::start("devts-redb", command.env("DEVTS_DATA", data.path()))?;
        let line = child.stderr().skip_to("serving")?;
        let port =
            line.strip_prefix("serving http://127.0.0.1:").ok_or_else(|| child.error("did not start"))?;
        Ok(Server { port: port.parse()?, _child: child })
    }

    /// Returns the status and the body of the response.
    fn request(&self, route: &str, body: &str) -> Result<(u16, String)> {
        let response = Request::new(route).body(body).send(self.port)?;
        Ok((response.status, response.body))
    }
}

#[test]
#[ignore = "slow"]
fn keys_and_feed_survive_a_kill() -> Result {
    let data = Directory::new("redb");
    let server = Server::start(&data)?;
    server.request("PUT /keys/tea", "green")?;
    let (_, cursor) = server.request("PUT /keys/milk", "oat")?;
    let (_, last) = server.request("DELETE /keys/tea", "")?;
    assert_eq!(server.request("PUT /keys/large", &"x".repeat(1_500_000))?.0, 400);
    assert_eq!(server.request("POST /version/200", "")?.0, 400);
    assert_eq!(server.request("POST /version/2", "")?.0, 200);
    drop(server);

    let server = Server::start(&data)?;
    assert_eq!(server.request("GET /keys/milk", "")?, (200, "oat".into()));
    assert_eq!(server.request("GET /keys/tea", "")?.0, 404);
    assert_eq!(server.request("DELETE /keys/absent", "")?.0, 200);
    let deletion = format!(r#"[{{"index":{last},"key":"tea","value":null}}]"#);
    assert_eq!(server.request(&format!("GET /changes/{cursor}"), "")?, (200, deletion));
    assert_eq!(server.request(&format!("GET /changes/{last}"), "")?, (200, "[]".into()));
    Ok(())
}
