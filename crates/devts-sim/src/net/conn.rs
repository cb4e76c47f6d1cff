//! Simulates a TCP connection under partitions, packet loss, crashes and power losses. A connection has two
//! endpoints and one `Half` for each direction.

use super::half::{Half, Segment};
use super::{MAX_RETRANSMISSIONS, NetEvent, backoff};
use crate::shared::State;
use crate::time::{Event, NEVER, Nanos};
use crate::trace::{What, hash_bytes};
use devts_rt::UNSENT;
use std::io;
use std::net::SocketAddr;
use std::task::{Poll, Waker};

/// The state of one endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SocketState {
    /// The socket is held by a process.
    Open,
    /// The process dropped the socket or was killed, so the kernel closes the connection.
    Dropped,
    /// The machine lost power, so the peer is not notified.
    PoweredOff,
}

#[derive(Debug)]
pub(super) struct End {
    pub(super) machine: usize,
    pub(super) life: u32,
    pub(super) address: SocketAddr,
    pub(super) socket: SocketState,
    /// The error after a reset by the peer, or after too many retransmissions.
    pub(super) broken: Option<io::ErrorKind>,
}

impl End {
    pub(super) fn new(machine: usize, life: u32, address: SocketAddr) -> End {
        End { machine, life, address, socket: SocketState::Open, broken: None }
    }
}

/// A connection. Half 0 carries data from endpoint 0 to endpoint 1, and half 1 carries data in the other
/// direction.
#[derive(Debug)]
pub(super) struct Conn {
    pub(super) ends: [End; 2],
    pub(super) halves: [Half; 2],
    /// Whether the first write was a TLS record, or `None` before the first write. Ciphertext is not
    /// determined by the random seed, so only its length is traced.
    encrypted: Option<bool>,
}

impl Conn {
    pub(super) fn new(ends: [End; 2]) -> Conn {
        Conn { ends, halves: [Half::default(), Half::default()], encrypted: None }
    }

    fn machines_of(&self, half: u8) -> (usize, usize) {
        let half = usize::from(half);
        (self.ends[half].machine, self.ends[1 - half].machine)
    }

    /// Returns whether both endpoints are closed and no data is in flight.
    fn is_finished(&self) -> bool {
        let gone = self.ends.iter().all(|end| end.socket != SocketState::Open);
        gone && self.halves.iter().all(Half::is_empty)
    }
}

// ---- socket operations ------------------------------------------------------------------------------------

impl State {
    pub(super) fn new_conn(&mut self, ends: [End; 2]) -> u32 {
        self.net.conns.push(Some(Box::new(Conn::new(ends))));
        u32::try_from(self.net.conns.len() - 1).expect("fewer than 2^32 connections in a run")
    }

    /// Reads received bytes from an endpoint.
    pub(super) fn read(
        &mut self,
        id: u32,
        end: u8,
        out: &mut [u8],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let net = &mut self.net;
        let Some(conn) = net.conns.get_mut(id as usize).and_then(Option::as_deref_mut) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let incoming = 1 - end;
        let half = &mut conn.halves[usize::from(incoming)];
        let len = half.read(out, &mut net.spare);
        if len > 0 {
            half.unacknowledged += len;
            if half.ack_retries.is_none() {
                self.acknowledge(id, incoming);
            }
            return Poll::Ready(Ok(len));
        }
        match conn.ends[usize::from(end)].broken {
            Some(kind) => Poll::Ready(Err(kind.into())),
            None if half.ended || out.is_empty() => Poll::Ready(Ok(0)),
            None => {
                let old = store_waker(&mut half.reader, waker);
                self.wakers_to_drop.extend(old);
                Poll::Pending
            }
        }
    }

    /// Writes as many bytes to an endpoint as the send window allows.
    pub(super) fn write(
        &mut self,
        id: u32,
        end: u8,
        parts: &[io::IoSlice<'_>],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let most = self.max_segment(id, end);
        let unsent = self.unsent(id, end);
        let Some(conn) = self.net.conn(id) else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        let side = usize::from(end);
        if let Some(kind) = conn.ends[side].broken {
            return Poll::Ready(Err(kind.into()));
        }
        let half = &mut conn.halves[side];
        if half.closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let capacity = half.capacity().min(most).min((UNSENT as usize).saturating_sub(unsent));
        if parts.iter().all(|part| part.is_empty()) {
            return Poll::Ready(Ok(0));
        }
        if capacity == 0 {
            let old = store_waker(&mut half.writer, waker);
            // On a long path, the next acknowledgement comes long after the queue has run empty.
            let sent_at = half.busy_until;
            if half.capacity() > 0 && sent_at > self.now {
                self.put(sent_at, Event::Net(NetEvent::Writable { conn: id, half: end }));
            }
            self.wakers_to_drop.extend(old);
            return Poll::Pending;
        }
        let mut bytes = self.net.spare.pop().unwrap_or_default();
        bytes.clear();
        for part in parts {
            let left = capacity - bytes.len();
            bytes.extend_from_slice(&part[..part.len().min(left)]);
        }
        let len = bytes.len();
        self.record_write(id, end, &bytes);
        self.transmit(id, end, Segment::Bytes(bytes));
        Poll::Ready(Ok(len))
    }

    pub(super) fn wake_writer(&mut self, id: u32, end: u8) {
        let writer = self.net.conn(id).and_then(|conn| conn.halves[usize::from(end)].writer.take());
        self.wake(writer);
    }

    /// Returns the maximum segment size. On a path with limited bandwidth, data arrives in small segments, as
    /// with TCP.
    fn max_segment(&mut self, id: u32, end: u8) -> usize {
        const SEGMENT: u64 = 1460;
        let Some((from, to)) = self.net.conn(id).map(|conn| conn.machines_of(end)) else { return 0 };
        let rate = self.net.path(from, to).rate;
        rate.map_or(usize::MAX, |rate| (rate / 100).max(SEGMENT) as usize)
    }

    /// Returns the number of bytes queued at the sender because the path is busy or partitioned.
    fn unsent(&mut self, id: u32, end: u8) -> usize {
        let now = self.now;
        let Some((from, to)) = self.net.conn(id).map(|conn| conn.machines_of(end)) else { return 0 };
        let path = *self.net.path(from, to);
        let half = &self.net.conn(id).expect("the connection exists").halves[usize::from(end)];
        if path.is_cut() {
            return half.stalled_lens().sum();
        }
        let busy = half.busy_until.saturating_sub(now);
        path.rate.map_or(0, |rate| (u128::from(busy) * u128::from(rate) / 1_000_000_000) as usize)
    }

    fn record_write(&mut self, id: u32, end: u8, bytes: &[u8]) {
        let conn = self.net.conn(id).expect("the connection exists");
        let (from, to) = conn.machines_of(end);
        let encrypted = *conn.encrypted.get_or_insert(bytes.starts_with(&[0x16, 0x03]));
        let hash = if encrypted { 0 } else { hash_bytes(bytes) };
        let len = u32::try_from(bytes.len()).expect("a window has fewer than 2^32 bytes");
        self.record(What::Write { machine: from as u16, to: to as u16, len, hash });
    }

    /// Shuts down the write side of an endpoint.
    pub(super) fn close(&mut self, id: u32, end: u8) {
        let Some(conn) = self.net.conn(id) else { return };
        let half = &mut conn.halves[usize::from(end)];
        if !std::mem::replace(&mut half.closed, true) {
            self.transmit(id, end, Segment::End);
        }
    }

    /// Closes an endpoint. As with TCP, closing it with unread data resets the connection.
    pub(super) fn close_socket(&mut self, id: u32, end: u8) {
        let Some(conn) = self.net.conn(id) else { return };
        let side = usize::from(end);
        if conn.ends[side].socket != SocketState::Open {
            return;
        }
        conn.ends[side].socket = SocketState::Dropped;
        let incoming = &mut conn.halves[1 - side];
        let unread = incoming.unread() > 0;
        incoming.discard();
        let broken = conn.ends[side].broken.is_some();
        let old = [incoming.reader.take(), conn.halves[side].writer.take()];
        self.wakers_to_drop.extend(old.into_iter().flatten());
        match (broken, unread) {
            (true, _) => {}
            (false, true) => self.transmit(id, end, Segment::Reset),
            (false, false) => self.close(id, end),
        }
        self.forget(id);
    }

    /// Abandons an endpoint after a power loss, without notifying the peer.
    pub(super) fn abandon(&mut self, id: u32, end: u8) {
        let Some(conn) = self.net.conn(id) else { return };
        let side = usize::from(end);
        conn.ends[side].socket = SocketState::PoweredOff;
        conn.halves[side].abort();
        conn.halves[1 - side].discard();
        let old = [conn.halves[1 - side].reader.take(), conn.halves[side].writer.take()];
        self.wakers_to_drop.extend(old.into_iter().flatten());
        self.forget(id);
    }

    /// Fails a connection with an error at both endpoints.
    pub(super) fn break_conn(&mut self, id: u32, kind: io::ErrorKind) {
        self.break_end(id, 0, kind);
        self.break_end(id, 1, kind);
        self.forget(id);
    }

    fn forget(&mut self, id: u32) {
        if self.net.conn(id).is_some_and(|conn| conn.is_finished()) {
            self.net.conns[id as usize] = None;
        }
    }
}

// ---- packet delivery --------------------------------------------------------------------------------------

impl State {
    /// Sends a segment, or queues it if the half is stalled.
    fn transmit(&mut self, id: u32, end: u8, segment: Segment) {
        let Some(conn) = self.net.conn(id) else { return };
        let ((from, to), side) = (conn.machines_of(end), usize::from(end));
        if conn.halves[side].stalled.is_some() {
            return conn.halves[side].push(NEVER, segment);
        }
        if !self.is_delivered(from, to) {
            let half = &mut self.net.conn(id).expect("the connection exists").halves[side];
            half.stalled = Some(0);
            half.push(NEVER, segment);
            self.put(self.now + backoff(0), Event::Net(NetEvent::Retry { conn: id, half: end }));
            return;
        }
        let len = if let Segment::Bytes(bytes) = &segment { bytes.len() } else { 0 };
        let at = self.arrival(id, end, len);
        self.net.conn(id).expect("the connection exists").halves[side].push(at, segment);
        self.expect(id, end);
    }

    /// Returns the arrival time of a segment that is sent now.
    fn arrival(&mut self, id: u32, end: u8, len: usize) -> Nanos {
        let (from, to) = self.net.conn(id).expect("the connection exists").machines_of(end);
        let transit_time = self.transit_time(from, to);
        let Some(rate) = self.net.path(from, to).rate else { return self.now + transit_time };
        let now = self.now;
        let half = &mut self.net.conn(id).expect("the connection exists").halves[usize::from(end)];
        half.busy_until = half.busy_until.max(now) + len as u64 * 1_000_000_000 / rate.max(1);
        half.busy_until + transit_time
    }

    /// Schedules the next arrival, unless it is scheduled already.
    fn expect(&mut self, id: u32, end: u8) {
        let Some(conn) = self.net.conn(id) else { return };
        let half = &mut conn.halves[usize::from(end)];
        let Some(at) = half.next_at().filter(|at| half.expected.is_none_or(|known| *at < known)) else {
            return;
        };
        half.expected = Some(at);
        self.put(at, Event::Net(NetEvent::Arrive { conn: id, half: end }));
    }

    pub(super) fn arrive(&mut self, id: u32, end: u8) {
        let now = self.now;
        let Some(conn) = self.net.conn(id) else { return };
        let side = usize::from(end);
        let other = 1 - usize::from(end);
        conn.halves[side].expected = None;
        let to = conn.ends[other].machine;
        if conn.ends[other].socket == SocketState::PoweredOff {
            return self.arrive_without_power(id, end, to);
        }
        let arrival = conn.halves[side].arrive(now);
        let gone = conn.ends[other].socket == SocketState::Dropped;
        if gone {
            conn.halves[side].discard();
        }
        let reader = if arrival.bytes { conn.halves[side].reader.take() } else { None };
        self.wake(reader);
        if arrival.reset {
            self.break_end(id, 1 - end, io::ErrorKind::ConnectionReset);
        } else if gone && arrival.bytes {
            self.respond_with_reset(id, end);
        }
        self.expect(id, end);
        self.forget(id);
    }

    /// Handles a segment for an endpoint whose machine lost power. If the machine has rebooted, it does not
    /// know the connection and responds with a reset. Otherwise the sender retransmits.
    fn arrive_without_power(&mut self, id: u32, end: u8, to: usize) {
        if self.machines[to].up {
            self.respond_with_reset(id, end);
            return self.forget(id);
        }
        let Some(conn) = self.net.conn(id) else { return };
        conn.halves[usize::from(end)].hold();
        self.put(self.now + backoff(0), Event::Net(NetEvent::Retry { conn: id, half: end }));
    }

    /// Sends a reset in response to data for a closed endpoint, unless the sender has already been reset or
    /// closed.
    fn respond_with_reset(&mut self, id: u32, end: u8) {
        let Some(conn) = self.net.conn(id) else { return };
        conn.halves[usize::from(end)].abort();
        let ended = conn.halves[usize::from(1 - end)].closed
            && conn.ends[usize::from(end)].socket != SocketState::Open;
        if conn.ends[usize::from(end)].broken.is_none() && !ended {
            self.transmit(id, 1 - end, Segment::Reset);
        }
    }

    /// Fails the connection at one endpoint and wakes its reader and writer.
    fn break_end(&mut self, id: u32, end: u8, kind: io::ErrorKind) {
        let Some(conn) = self.net.conn(id) else { return };
        let side = usize::from(end);
        conn.ends[side].broken.get_or_insert(kind);
        conn.halves[side].abort();
        let woken = [conn.halves[1 - side].reader.take(), conn.halves[side].writer.take()];
        self.woken.extend(woken.into_iter().flatten());
    }

    /// Retransmits on a stalled half, or gives up after too many attempts.
    pub(super) fn retry(&mut self, id: u32, end: u8) {
        let side = usize::from(end);
        let Some((machines_of, attempt)) =
            self.net.conn(id).and_then(|conn| Some((conn.machines_of(end), conn.halves[side].stalled?)))
        else {
            return;
        };
        if self.is_delivered(machines_of.0, machines_of.1) {
            let lens: Vec<usize> =
                self.net.conn(id).expect("the connection exists").halves[side].stalled_lens().collect();
            let times = lens.into_iter().map(|len| self.arrival(id, end, len));
            let mut times: Vec<Nanos> = times.collect();
            (1..times.len()).for_each(|index| times[index] = times[index].max(times[index - 1]));
            self.net.conn(id).expect("the connection exists").halves[side].unstall(times);
            return self.expect(id, end);
        }
        if attempt >= MAX_RETRANSMISSIONS {
            self.break_end(id, end, io::ErrorKind::TimedOut);
            return self.forget(id);
        }
        self.net.conn(id).expect("the connection exists").halves[side].stalled = Some(attempt + 1);
        self.put(self.now + backoff(attempt + 1), Event::Net(NetEvent::Retry { conn: id, half: end }));
    }

    /// Acknowledges the bytes read from a half, which frees the writer's window. Retries with backoff while
    /// the reverse path is partitioned.
    pub(super) fn acknowledge(&mut self, id: u32, end: u8) {
        let side = usize::from(end);
        let Some((from, to)) = self.net.conn(id).map(|conn| conn.machines_of(end)) else { return };
        let reaches = !self.net.path(to, from).is_cut();
        let Some(conn) = self.net.conn(id) else { return };
        let half = &mut conn.halves[side];
        if reaches {
            half.outstanding -= std::mem::take(&mut half.unacknowledged);
            half.ack_retries = None;
            let writer = half.writer.take();
            return self.wake(writer);
        }
        let attempt = half.ack_retries.map_or(0, |attempt| attempt + 1);
        half.ack_retries = Some(attempt);
        if attempt > MAX_RETRANSMISSIONS {
            return self.break_end(id, end, io::ErrorKind::TimedOut);
        }
        self.put(self.now + backoff(attempt), Event::Net(NetEvent::Acknowledge { conn: id, half: end }));
    }

    // ---- operations on many connections -------------------------------------------------------------------

    /// Returns the connections whose endpoints, given as machine and incarnation, satisfy `wanted`.
    pub(crate) fn conns_of(&self, wanted: impl Fn(&[(usize, u32); 2]) -> bool) -> Vec<u32> {
        let ends = |conn: &Conn| conn.ends.each_ref().map(|end| (end.machine, end.life));
        let conns = self.net.conns.iter().enumerate().filter_map(|(id, conn)| Some((id, conn.as_deref()?)));
        conns.filter(|(_, conn)| wanted(&ends(conn))).map(|(id, _)| id as u32).collect()
    }

    /// Closes all connections of a machine. If `silent` is set, as after a power loss, the peers are not
    /// notified.
    pub(crate) fn close_connections(&mut self, machine: usize, silent: bool) {
        for id in self.conns_of(|ends| ends.iter().any(|end| end.0 == machine)) {
            for end in [0, 1] {
                let holds = self.net.conn(id).is_some_and(|conn| {
                    let end = &conn.ends[usize::from(end)];
                    end.machine == machine && end.socket == SocketState::Open
                });
                match (holds, silent) {
                    (false, _) => {}
                    (true, true) => self.abandon(id, end),
                    (true, false) => self.close_socket(id, end),
                }
            }
        }
    }

    /// Resets all connections between two machines.
    pub(crate) fn reset_between(&mut self, one: usize, other: usize) {
        let pair = |ends: &[(usize, u32); 2]| {
            let machines = (ends[0].0, ends[1].0);
            machines == (one, other) || machines == (other, one)
        };
        for id in self.conns_of(pair) {
            self.break_conn(id, io::ErrorKind::ConnectionReset);
        }
    }
}

/// Stores a waker and returns the previous one, which the caller must drop after releasing the lock.
pub(super) fn store_waker(place: &mut Option<Waker>, waker: &Waker) -> Option<Waker> {
    if place.as_ref().is_some_and(|known| known.will_wake(waker)) {
        return None;
    }
    place.replace(waker.clone())
}
