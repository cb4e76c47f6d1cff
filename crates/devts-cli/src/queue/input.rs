//! Turns what a user has typed or piped into jobs, and explains what is wrong with anything else.

use crate::table::truncate;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

/// The longest line that is read. It is far more than a job may have, even as JSON with escapes.
const MAX_LINE: usize = 4 << 20;
/// The size of the read buffer, which also bounds a chunk.
const BUFFER: usize = 256 << 10;
/// The number of characters of an invalid job that an error quotes.
const QUOTED: usize = 40;

/// How text becomes a job.
#[derive(Clone, Copy, Debug)]
pub(super) enum Format {
    Json,
    /// The text itself is the job, a string.
    String,
}

/// A job from standard input.
#[derive(Debug, PartialEq)]
pub(super) struct Line {
    pub(super) number: u64,
    pub(super) job: Value,
}

/// The line at which reading has ended.
#[derive(Debug, PartialEq)]
pub(super) struct InvalidLine {
    pub(super) number: u64,
    pub(super) why: String,
}

/// The jobs that could be read without waiting, or the error that follows all earlier chunks.
pub(super) type Chunk = Result<Vec<Line>, InvalidLine>;

impl Format {
    pub(super) fn parse(self, text: &str) -> Result<Value, String> {
        // Each of several concatenated files can start with a byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        match self {
            Format::Json => serde_json::from_str(text).map_err(|error| explain(text.trim(), &error)),
            Format::String => Ok(text.into()),
        }
    }
}

fn explain(text: &str, error: &serde_json::Error) -> String {
    let advice = if text.is_empty() {
        "Check that the variable or command which should provide the job is not empty"
    } else if text.contains(['\u{201c}', '\u{201d}']) {
        "Replace the typographic quotes by plain ones"
    } else if !text.starts_with(['{', '[', '"']) {
        "If the job is a string, pass --string, or put it in double quotes that the shell keeps, as in '\"ada\"'"
    } else if error.is_eof() {
        "The value is incomplete. On standard input each job must be on one line, as `jq -c` prints it"
    } else {
        "Names and strings need double quotes that the shell keeps, as in '{\"to\": \"ada\"}'"
    };
    // The parser sees one line at a time, so its own line number would mislead.
    let cause = error.to_string().replace(" at line 1 column ", " at column ");
    let quoted = truncate(text, QUOTED);
    let ellipsis = if quoted.len() < text.len() { "…" } else { "" };
    format!("`{quoted}{ellipsis}` is not JSON: {cause}. {advice}")
}

/// Reads jobs from standard input on a thread, because a read can block for any time. The channel closes at
/// the end of the input, or after an error.
pub(super) fn read_stdin(format: Format) -> Receiver<Chunk> {
    let (sender, chunks) = sync_channel(1);
    thread::spawn(move || read(std::io::stdin(), format, &sender));
    chunks
}

fn read(input: impl Read, format: Format, chunks: &SyncSender<Chunk>) {
    let mut input = BufReader::with_capacity(BUFFER, input);
    let mut chunk = Vec::new();
    for number in 1.. {
        let line = read_line(&mut input);
        let is_end = matches!(line, Ok(None));
        let is_blank = |text: &String| text.trim_start_matches('\u{feff}').trim().is_empty();
        let job = line
            .and_then(|text| text.filter(|text| !is_blank(text)).map(|text| format.parse(&text)).transpose());
        let error = job.map(|job| chunk.extend(job.map(|job| Line { number, job }))).err();
        // Jobs are passed on before a read that may block, so that those of a slow producer are not held
        // back.
        let is_complete = error.is_some() || !input.buffer().contains(&b'\n');
        if is_complete && !chunk.is_empty() && chunks.send(Ok(std::mem::take(&mut chunk))).is_err() {
            return;
        }
        if let Some(why) = error {
            return drop(chunks.send(Err(InvalidLine { number, why })));
        }
        if is_end {
            return;
        }
    }
}

/// Returns the next line without its LF or CRLF, or `None` at the end of the input.
fn read_line(input: &mut impl BufRead) -> Result<Option<String>, String> {
    let mut bytes = Vec::new();
    let read = input.take(MAX_LINE as u64).read_until(b'\n', &mut bytes);
    match read.map_err(|error| format!("cannot read standard input: {error}"))? {
        0 => return Ok(None),
        MAX_LINE => return Err("it has more than 4 MiB. Put each job on a line of its own".into()),
        _ => {}
    }
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") || bytes.contains(&0) {
        return Err("the input is UTF-16 or binary. Convert it to UTF-8".into());
    }
    let text = String::from_utf8(bytes).map_err(|_| "it is not UTF-8. Convert the input to UTF-8")?;
    match text.trim_end_matches(['\r', '\n']) {
        text if text.contains('\r') => {
            Err("it has a carriage return inside. End lines with LF or CRLF".into())
        }
        text => Ok(Some(text.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::{Format, InvalidLine, MAX_LINE, read};
    use serde_json::{Value, json};
    use std::sync::mpsc::sync_channel;

    fn jobs(input: &[u8], format: Format) -> (Vec<(u64, Value)>, Option<InvalidLine>) {
        let (sender, chunks) = sync_channel(10);
        read(input, format, &sender);
        let mut jobs = Vec::new();
        for chunk in chunks.try_iter() {
            match chunk {
                Ok(lines) => jobs.extend(lines.into_iter().map(|line| (line.number, line.job))),
                Err(error) => return (jobs, Some(error)),
            }
        }
        (jobs, None)
    }

    #[test]
    fn byte_order_marks_crlf_and_blank_lines_are_not_part_of_any_job() {
        let input = "\u{feff}1\r\n\r\n  \n\u{feff}\n\u{feff}\"a\"".as_bytes();
        assert_eq!(jobs(input, Format::Json), (vec![(1, json!(1)), (5, json!("a"))], None));
        assert_eq!(jobs(input, Format::String), (vec![(1, json!("1")), (5, json!("\"a\""))], None));
    }

    #[test]
    fn invalid_line_follows_the_jobs_before_it_and_names_the_cause() {
        for (line, cause) in [
            (&b"ada@example.com"[..], "--string"),
            (b"{to: ada}", "double quotes"),
            (b"{", "jq -c"),
            ("{\u{201c}to\u{201d}: 1}".as_bytes(), "typographic"),
            (b"\xff\xfe1\0", "UTF-16"),
            (b"\"caf\xe9\"", "not UTF-8"),
            (b"1\r2", "carriage return"),
            (&vec![b'1'; MAX_LINE + 1], "4 MiB"),
        ] {
            let (jobs, error) = jobs(&[b"7\n", line, b"\n8\n"].concat(), Format::Json);
            let error = error.unwrap();
            assert_eq!((jobs, error.number), (vec![(1, json!(7))], 2));
            assert!(error.why.contains(cause), "{}", error.why);
        }
    }
}
