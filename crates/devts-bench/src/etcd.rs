//! Runs a local three-member etcd cluster for comparison, and provides a minimal client for writes.

use crate::Result;
use crate::process::{Process, free_ports};
use bytes::{BufMut, Bytes, BytesMut};
use devts_rt::Runtime;
use h2::client::SendRequest;
use http::Request;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// The client ports of the three members.
pub(crate) struct Members([String; 3]);

impl Members {
    /// Returns the port of the leader if `leads` is set, and of a follower otherwise.
    fn port(&self, leads: bool) -> Result<u16> {
        for port in &self.0 {
            let port = port.parse()?;
            let mut metrics = String::new();
            let mut stream = std::net::TcpStream::connect(("127.0.0.1", port))?;
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut metrics)?;
            if metrics.contains("\netcd_server_has_leader 1")
                && metrics.contains("\netcd_server_is_leader 1") == leads
            {
                return Ok(port);
            }
        }
        Err("the etcd cluster has no leader".into())
    }

    /// Starts the members with their data in `directory`. Returns `None` if etcd is not installed.
    pub(crate) fn start(directory: &Path) -> Result<Option<(Members, Vec<Process>)>> {
        match Command::new("etcd").arg("--version").stdout(Stdio::null()).status() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        let peers = free_ports()?;
        let clients = free_ports()?;
        let url = |port: &String| format!("http://127.0.0.1:{port}");
        let cluster: Vec<String> = peers.iter().map(|port| format!("{port}={}", url(port))).collect();
        let mut members = Vec::new();
        for (peer, client) in peers.iter().zip(&clients) {
            let mut command = Command::new("etcd");
            command.args(["--name", peer, "--initial-cluster", &cluster.join(",")]);
            command.arg("--data-dir").arg(directory.join(format!("etcd-{peer}")));
            command.stderr(File::create(directory.join(format!("etcd-{peer}.log")))?);
            for (option, port) in [
                ("--listen-peer-urls", peer),
                ("--initial-advertise-peer-urls", peer),
                ("--listen-client-urls", client),
                ("--advertise-client-urls", client),
            ] {
                command.args([option, &url(port)]);
            }
            members.push(Process::spawn(command)?);
        }
        Ok(Some((Members(clients), members)))
    }
}

/// A connection to a member.
#[derive(Clone, Debug)]
pub(crate) struct Client(SendRequest<Bytes>);

impl Client {
    /// Connects to the leader or to a follower, retrying until the cluster accepts a write.
    pub(crate) async fn connect(
        runtime: &Arc<dyn Runtime>,
        members: &Members,
        leads: bool,
    ) -> Result<Client> {
        let mut tries = 0;
        loop {
            match Client::try_connect(runtime, members, leads).await {
                Ok(client) => return Ok(client),
                Err(error) if tries == 100 => return Err(format!("cannot connect to etcd: {error}").into()),
                Err(_) => runtime.sleep(Duration::from_millis(100)).await,
            }
            tries += 1;
        }
    }

    async fn try_connect(runtime: &Arc<dyn Runtime>, members: &Members, leads: bool) -> Result<Client> {
        let port = members.port(leads)?;
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        // Up to a thousand small responses can be buffered until their tasks read them.
        let (requests, connection) =
            h2::client::Builder::new().data_frame_budget(16 << 20).handshake(stream).await?;
        runtime.spawn(Box::pin(async move {
            // A connection error also fails the pending writes, so it can be ignored here.
            let _ = connection.await;
        }));
        let client = Client(requests);
        client.put("first", b"").await?;
        Ok(client)
    }

    /// Writes an entry with a hand-encoded gRPC `Put` call, whose key and value are the fields 1 and 2.
    pub(crate) async fn put(&self, key: &str, value: &[u8]) -> Result {
        let mut message = BytesMut::new();
        for (field, bytes) in [(1, key.as_bytes()), (2, value)] {
            message.put_u8(field << 3 | 2);
            message.extend_from_slice(&postcard::to_allocvec(&bytes)?); // the length as a varint, then the bytes
        }
        let mut frame = BytesMut::new();
        frame.put_u8(0); // not compressed
        frame.put_u32(message.len() as u32);
        frame.extend_from_slice(&message);
        let request = Request::post("http://127.0.0.1/etcdserverpb.KV/Put")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut requests = self.0.clone().ready().await?;
        let (response, mut body) = requests.send_request(request, false)?;
        body.send_data(frame.freeze(), true)?;
        let mut answer = response.await?.into_body();
        while let Some(data) = answer.data().await {
            let length = data?.len();
            answer.flow_control().release_capacity(length)?;
        }
        let status = answer.trailers().await?.and_then(|fields| fields.get("grpc-status").cloned());
        if status.as_ref().is_some_and(|status| status == "0") {
            Ok(())
        } else {
            Err(format!("etcd refused a write with the status {status:?}").into())
        }
    }
}
