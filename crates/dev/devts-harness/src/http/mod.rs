//! A blocking HTTP/1.1 client for servers on `127.0.0.1`. It never retries, and it sends requests as they are
//! written, so that tests can also send invalid ones.

mod connection;
mod request;
mod response;

pub use connection::Connection;
pub use request::Request;
pub use response::Response;
