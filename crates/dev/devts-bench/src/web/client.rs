//! Makes requests to the benchmark's own service, outside of the measurements of throughput, which use wrk.

use crate::Result;
use devts_harness::http::{Connection, Request, Response};
use std::time::Duration;

/// The longest wait for a response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Opens a connection to one instance.
pub(super) fn connect(port: u16) -> Result<Connection> {
    Ok(Connection::open_with_timeout(port, TIMEOUT)?)
}

/// Makes a request. Any status other than 200 is an error.
pub(super) fn get(connection: &mut Connection, path: &str, cookie: Option<&str>) -> Result<Response> {
    let mut request = Request::new(format_args!("GET {path}"));
    if let Some(cookie) = cookie {
        request = request.header("cookie", cookie);
    }
    let response = connection.send(&request)?;
    if response.status != 200 {
        return Err(format!("{path} has responded with {}: {}", response.status, response.body).into());
    }
    Ok(response)
}

/// Makes a request on a new connection, as a readiness probe does.
pub(super) fn probe(port: u16, path: &str) -> Result {
    get(&mut connect(port)?, path, None).map(drop)
}
