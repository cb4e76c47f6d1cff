//! The *floor*: the least that a replicated log must do for a commit. It checksums a batch, sends it to two
//! followers, and fsyncs it on the leader and on one follower. It has no elections, retries or compaction, so
//! it is a limit and not a rival.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;
use tokio::sync::oneshot;

/// The log is filled with zeros first and then reused, which is the best case for an fsync.
const LOG_BYTES: u64 = 64 << 20;
/// How far the slower follower may fall behind, in batches.
const WINDOW: u64 = 64;
/// A batch starts with its length and its checksum.
const HEADER: usize = 8;
const CONNECT_ATTEMPTS: usize = 1200;
const CONNECT_DELAY: Duration = Duration::from_millis(50);

/// A command, and the caller that waits for its commit.
type Call = (String, oneshot::Sender<()>);

struct Log {
    file: File,
    end: u64,
}

impl Log {
    fn create(directory: &Path) -> io::Result<Log> {
        std::fs::create_dir_all(directory)?;
        let mut file = File::create(directory.join("log"))?;
        (0..LOG_BYTES / 4096).try_for_each(|_| file.write_all(&[0; 4096]))?;
        file.sync_all()?;
        file.rewind()?;
        Ok(Log { file, end: 0 })
    }

    fn append(&mut self, batch: &[u8]) -> io::Result<()> {
        if self.end + batch.len() as u64 > LOG_BYTES {
            self.file.rewind()?;
            self.end = 0;
        }
        self.end += batch.len() as u64;
        self.file.write_all(batch)?;
        self.file.sync_data()
    }
}

#[derive(Clone)]
pub(super) struct Leader(Sender<Call>);

impl Leader {
    pub(super) fn start(directory: &Path, followers: &[String]) -> io::Result<Leader> {
        let log = Log::create(directory)?;
        let (acknowledge, acknowledgements) = channel();
        let mut links = Vec::new();
        for (follower, address) in followers.iter().enumerate() {
            let link = connect(address)?;
            let mut input = link.try_clone()?;
            let acknowledge = acknowledge.clone();
            thread::spawn(
                move || while input.read_exact(&mut [0]).is_ok() && acknowledge.send(follower).is_ok() {},
            );
            links.push(link);
        }
        let (submit, calls) = channel();
        spawn_or_exit(move || lead(log, &mut links, &calls, &acknowledgements));
        Ok(Leader(submit))
    }

    pub(super) async fn commit(&self, command: String) -> io::Result<()> {
        let (caller, committed) = oneshot::channel();
        self.0.send((command, caller)).map_err(io::Error::other)?;
        committed.await.map_err(io::Error::other)
    }
}

fn connect(address: &str) -> io::Result<TcpStream> {
    for _ in 0..CONNECT_ATTEMPTS {
        match TcpStream::connect(address) {
            Ok(link) => return link.set_nodelay(true).map(|()| link),
            Err(_) => thread::sleep(CONNECT_DELAY),
        }
    }
    Err(io::Error::other(format!("the follower at {address} does not accept connections")))
}

/// `acknowledgements` yields the number of a follower for each batch that it has fsynced.
fn lead(
    mut log: Log,
    links: &mut [TcpStream],
    calls: &Receiver<Call>,
    acknowledgements: &Receiver<usize>,
) -> io::Result<()> {
    let mut sent = 0;
    let mut stored = [0; 2];
    while let Ok(first) = calls.recv() {
        let mut batch = vec![0; HEADER];
        let mut callers = Vec::new();
        for (command, caller) in std::iter::once(first).chain(calls.try_iter()) {
            batch.extend((command.len() as u32).to_le_bytes());
            batch.extend(command.as_bytes());
            callers.push(caller);
        }
        let (header, body) = batch.split_at_mut(HEADER);
        header.copy_from_slice(&[body.len() as u32, crc32c::crc32c(body)].map(u32::to_le_bytes).concat());
        links.iter_mut().try_for_each(|link| link.write_all(&batch))?;
        sent += 1;
        log.append(&batch)?;
        while stored[0].max(stored[1]) < sent || stored[0].min(stored[1]) + WINDOW < sent {
            stored[acknowledgements.recv().map_err(io::Error::other)?] += 1;
        }
        callers.into_iter().for_each(|caller| _ = caller.send(()));
    }
    Ok(())
}

/// Starts a follower on another thread.
pub(super) fn follow(directory: &Path, address: &str) -> io::Result<()> {
    let mut log = Log::create(directory)?;
    let listener = TcpListener::bind(address)?;
    spawn_or_exit(move || {
        let (mut link, _) = listener.accept()?;
        link.set_nodelay(true)?;
        let mut input = BufReader::with_capacity(1 << 16, link.try_clone()?);
        let mut batch = Vec::new();
        let mut header = [0; HEADER];
        while input.read_exact(&mut header).is_ok() {
            let [len, checksum] =
                [0, 4].map(|at| u32::from_le_bytes(std::array::from_fn(|byte| header[at + byte])));
            batch.resize(len as usize, 0);
            input.read_exact(&mut batch)?;
            if crc32c::crc32c(&batch) != checksum {
                return Err(io::Error::other("a batch has a wrong checksum"));
            }
            log.append(&batch)?;
            link.write_all(&[1])?;
        }
        Ok(())
    });
    Ok(())
}

fn spawn_or_exit(work: impl FnOnce() -> io::Result<()> + Send + 'static) {
    thread::spawn(move || {
        if let Err(error) = work() {
            eprintln!("the floor has failed: {error}");
            std::process::exit(1);
        }
    });
}
