//! Parses a response.

use std::io::{self, BufRead, ErrorKind, Read};

/// An HTTP response with a body of text.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status code, such as 200.
    pub status: u16,
    /// The names and values of the headers.
    pub headers: Vec<(String, String)>,
    /// The body, without the framing of chunks.
    pub body: String,
}

impl Response {
    /// Returns the value of the first header with this name, in any case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|header| header.0.eq_ignore_ascii_case(name)).map(|header| header.1.as_str())
    }

    /// Returns the cookie that the response sets, as `name=value` without its attributes.
    pub fn cookie(&self) -> Option<&str> {
        self.header("set-cookie")?.split(';').next()
    }

    pub(super) fn read_head(stream: &mut impl BufRead) -> io::Result<Response> {
        let status_line = read_line(stream)?;
        let status =
            status_line.strip_prefix("HTTP/1.").and_then(|rest| rest.split(' ').nth(1)?.parse().ok());
        let status = status.ok_or_else(|| invalid("status line", &status_line))?;
        let mut headers = Vec::new();
        loop {
            let line = read_line(stream)?;
            if line.is_empty() {
                return Ok(Response { status, headers, body: String::new() });
            }
            let (name, value) = line.split_once(':').ok_or_else(|| invalid("header", &line))?;
            headers.push((name.to_owned(), value.trim().to_owned()));
        }
    }

    pub(super) fn read_body(&mut self, stream: &mut impl BufRead) -> io::Result<()> {
        let mut body = Vec::new();
        if matches!(self.status, ..200 | 204 | 304) {
            return Ok(());
        } else if self.header("transfer-encoding") == Some("chunked") {
            while read_chunk(stream, &mut body)? > 0 {}
            // Skips the trailers.
            while !read_line(stream)?.is_empty() {}
        } else if let Some(length) = self.header("content-length") {
            append(stream, length.parse().map_err(|_| invalid("content length", length))?, &mut body)?;
        } else {
            stream.read_to_end(&mut body)?;
        }
        self.body = String::from_utf8(body).map_err(io::Error::other)?;
        Ok(())
    }
}

/// Appends a chunk to `body` and returns its length, which is zero for the last one.
fn read_chunk(stream: &mut impl BufRead, body: &mut Vec<u8>) -> io::Result<u64> {
    let line = read_line(stream)?;
    let length = u64::from_str_radix(&line, 16).map_err(|_| invalid("chunk length", &line))?;
    append(stream, length, body)?;
    if length > 0 && !read_line(stream)?.is_empty() {
        return Err(invalid("chunk length", &line));
    }
    Ok(length)
}

fn append(stream: &mut impl BufRead, length: u64, body: &mut Vec<u8>) -> io::Result<()> {
    if stream.take(length).read_to_end(body)? as u64 == length { Ok(()) } else { Err(incomplete()) }
}

fn read_line(stream: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    line.strip_suffix("\r\n").map(str::to_owned).ok_or_else(incomplete)
}

fn incomplete() -> io::Error {
    io::Error::new(
        ErrorKind::UnexpectedEof,
        "the server closed the connection before the end of the response",
    )
}

fn invalid(part: &str, text: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the response has the invalid {part} {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> io::Result<Response> {
        let mut stream = text.as_bytes();
        let mut response = Response::read_head(&mut stream)?;
        response.read_body(&mut stream).map(|()| response)
    }

    #[test]
    fn body_is_delimited_by_its_length_by_chunks_or_by_the_close() {
        for rest in [
            "Content-Length:3\r\n\r\nteacup",
            "transfer-encoding: chunked\r\n\r\n2\r\nte\r\n1\r\na\r\n0\r\n\r\ncup",
            "\r\ntea",
        ] {
            let response =
                parse(&format!("HTTP/1.1 404 Not Found\r\nset-cookie: id=7; Secure\r\n{rest}")).unwrap();
            assert_eq!(
                (response.status, response.cookie(), response.body.as_str()),
                (404, Some("id=7"), "tea")
            );
        }
    }

    #[test]
    fn trailers_are_not_mistaken_for_the_next_response() {
        let text = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\ntea\r\n0\r\nsum: 7\r\n\r\nnext";
        let mut stream = text.as_bytes();
        let mut response = Response::read_head(&mut stream).unwrap();
        response.read_body(&mut stream).unwrap();
        assert_eq!((response.body.as_str(), stream), ("tea", &b"next"[..]));
    }

    #[test]
    fn chunk_that_exceeds_its_length_is_an_error() {
        let text = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\nteacup\r\n0\r\n\r\n";
        assert!(parse(text).is_err());
    }

    #[test]
    fn truncated_or_foreign_response_is_an_error() {
        for text in [
            "",
            "SSH-2.0 200\r\n\r\n",
            "HTTP/1.1 200 OK\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nte",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
