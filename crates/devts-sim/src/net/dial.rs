//! Simulates connection establishment: listening, connecting and accepting.

use super::NetEvent;
use super::conn::{End, store_waker};
use crate::shared::{State, ip_of, machine_of};
use crate::time::{Event, Nanos};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::task::{Poll, Waker};

/// The initial SYN retransmission timeout, which doubles after each attempt (RFC 6298).
const SYN_TIMEOUT: Nanos = 1_000_000_000;
/// The number of SYN retransmissions, as in Linux's `tcp_syn_retries`. An unanswered connection attempt fails
/// after about two minutes.
const SYN_RETRIES: u32 = 6;
/// The length of the accept queue, as in tokio and async-io.
const BACKLOG: usize = 1024;

/// A listening port.
#[derive(Debug)]
pub(super) struct Listening {
    life: u32,
    backlog: VecDeque<u32>,
    waker: Option<Waker>,
}

/// A connection attempt.
#[derive(Debug)]
pub(super) struct Dial {
    from: (usize, u32),
    source: SocketAddr,
    to: SocketAddr,
    attempt: u32,
    stage: Stage,
    waker: Option<Waker>,
}

#[derive(Debug)]
enum Stage {
    /// The SYN is waiting to be sent or retransmitted.
    Sending,
    /// The SYN is in flight.
    InFlight,
    /// The response is in flight.
    Answered(Result<u32, io::ErrorKind>),
    /// The response has arrived.
    Done(Result<u32, io::ErrorKind>),
}

// ---- listening --------------------------------------------------------------------------------------------

impl State {
    /// Binds a port on a machine. Port 0 selects a free port. 127.0.0.1 and the unspecified address stand for
    /// the machine's own address.
    pub(super) fn listen(&mut self, machine: usize, life: u32, at: SocketAddr) -> io::Result<SocketAddr> {
        let machine_ip = ip_of(machine);
        let means_own = at.ip() == machine_ip || at.ip().is_unspecified() || at.ip() == ip_of(0);
        if !means_own {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }
        let port = if at.port() == 0 { self.free_port(machine) } else { at.port() };
        let address = SocketAddr::new(machine_ip, port);
        if self.net.listening.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let listening = Listening { life, backlog: VecDeque::new(), waker: None };
        self.net.listening.insert(address, listening);
        Ok(address)
    }

    fn free_port(&mut self, machine: usize) -> u16 {
        loop {
            let next = &mut self.machines[machine].next_port;
            let port = *next;
            *next = next.checked_add(1).unwrap_or(40_000);
            if !self.net.listening.contains_key(&SocketAddr::new(ip_of(machine), port)) {
                return port;
            }
        }
    }

    /// Accepts the next pending connection on a port.
    pub(super) fn accept(
        &mut self,
        at: SocketAddr,
        life: u32,
        waker: &Waker,
    ) -> Poll<io::Result<(u32, SocketAddr)>> {
        let Some(listening) = self.net.listening.get_mut(&at).filter(|listening| listening.life == life)
        else {
            return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
        };
        match listening.backlog.pop_front() {
            Some(conn) => {
                let from = self.net.conn(conn).map(|conn| conn.ends[0].address);
                Poll::Ready(Ok((conn, from.unwrap_or(at))))
            }
            None => {
                let old = store_waker(&mut listening.waker, waker);
                self.wakers_to_drop.extend(old);
                Poll::Pending
            }
        }
    }

    /// Frees a port, and resets connections that were not accepted yet.
    pub(super) fn unlisten(&mut self, at: SocketAddr, life: u32) {
        if self.net.listening.get(&at).is_none_or(|listening| listening.life != life) {
            return;
        }
        let listening = self.net.listening.remove(&at).expect("the listener exists");
        self.wakers_to_drop.extend(listening.waker);
        for conn in listening.backlog {
            self.close_socket(conn, 1);
        }
    }

    /// Frees all ports of a machine.
    pub(crate) fn close_listeners(&mut self, machine: usize) {
        let ip = ip_of(machine);
        let ports = self.net.listening.iter().filter(|(at, _)| at.ip() == ip);
        let ports: Vec<_> = ports.map(|(at, listening)| (*at, listening.life)).collect();
        ports.into_iter().for_each(|(at, life)| self.unlisten(at, life));
    }
}

// ---- connecting -------------------------------------------------------------------------------------------

impl State {
    /// Starts a connection attempt and returns its id.
    pub(super) fn dial(&mut self, machine: usize, life: u32, to: SocketAddr) -> u32 {
        let source = SocketAddr::new(ip_of(machine), self.free_port(machine));
        let dial = Dial { from: (machine, life), source, to, attempt: 0, stage: Stage::Sending, waker: None };
        self.net.dials.push(Some(dial));
        let id = u32::try_from(self.net.dials.len() - 1).expect("fewer than 2^32 dials in a run");
        self.advance_dial(id);
        id
    }

    fn dialled(&mut self, id: u32) -> Option<&mut Dial> {
        self.net.dials.get_mut(id as usize)?.as_mut()
    }

    /// Advances a connection attempt by sending its SYN, or by delivering the SYN that is in flight.
    pub(super) fn advance_dial(&mut self, id: u32) {
        let Some(dial) = self.dialled(id) else { return };
        let from = dial.from.0;
        let to = dial.to;
        match dial.stage {
            Stage::Sending => {
                dial.stage = Stage::InFlight;
                let target = machine_of(to.ip(), self.machines.len());
                match target {
                    Some(target) if self.is_delivered(from, target) => {
                        let at = self.now + self.transit_time(from, target);
                        self.put(at, Event::Net(NetEvent::Dial { dial: id }));
                    }
                    _ => self.retry_dial(id),
                }
            }
            Stage::InFlight => self.receive_syn(id),
            Stage::Answered(_) | Stage::Done(_) => {}
        }
    }

    /// Schedules a SYN retransmission, or a timeout error after the last attempt.
    fn retry_dial(&mut self, id: u32) {
        let Some(dial) = self.dialled(id) else { return };
        let timeout = SYN_TIMEOUT << dial.attempt;
        dial.attempt += 1;
        if dial.attempt > SYN_RETRIES {
            dial.stage = Stage::Answered(Err(io::ErrorKind::TimedOut));
            return self.put(self.now + timeout, Event::Net(NetEvent::Answer { dial: id }));
        }
        dial.stage = Stage::Sending;
        self.put(self.now + timeout, Event::Net(NetEvent::Dial { dial: id }));
    }

    /// Handles a SYN arriving at the target machine.
    fn receive_syn(&mut self, id: u32) {
        let Some(dial) = self.dialled(id) else { return };
        let ((from, from_life), source, to) = (dial.from, dial.source, dial.to);
        let target =
            machine_of(to.ip(), self.machines.len()).expect("the SYN was sent to an existing machine");
        let at = SocketAddr::new(ip_of(target), to.port());
        let dead = self.machines[target].silent;
        let full = self.net.listening.get(&at).is_some_and(|listening| listening.backlog.len() >= BACKLOG);
        if dead || full || !self.is_delivered(target, from) {
            return self.retry_dial(id);
        }
        let result = match self.net.listening.get(&at).map(|listening| listening.life) {
            None => Err(io::ErrorKind::ConnectionRefused),
            Some(life) => {
                let conn = self.new_conn([End::new(from, from_life, source), End::new(target, life, at)]);
                let listening = self.net.listening.get_mut(&at).expect("the listener exists");
                listening.backlog.push_back(conn);
                let waker = listening.waker.take();
                self.wake(waker);
                Ok(conn)
            }
        };
        self.dialled(id).expect("the dial exists").stage = Stage::Answered(result);
        let at = self.now + self.transit_time(target, from);
        self.put(at, Event::Net(NetEvent::Answer { dial: id }));
    }

    /// Handles the response to a SYN arriving at the initiator.
    pub(super) fn on_dial_response(&mut self, id: u32) {
        let Some(dial) = self.dialled(id) else { return };
        if let Stage::Answered(result) = dial.stage {
            dial.stage = Stage::Done(result);
            let waker = dial.waker.take();
            self.wake(waker);
        }
    }

    /// Polls a connection attempt. On success the caller takes ownership of the connection.
    pub(super) fn poll_dial(&mut self, id: u32, waker: &Waker) -> Poll<io::Result<u32>> {
        let Some(dial) = self.dialled(id) else {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        };
        if let Stage::Done(result) = dial.stage {
            self.net.dials[id as usize] = None;
            return Poll::Ready(result.map_err(io::Error::from));
        }
        let old = store_waker(&mut dial.waker, waker);
        self.wakers_to_drop.extend(old);
        Poll::Pending
    }

    /// Cancels a connection attempt, closing the connection if it was already established.
    pub(super) fn drop_dial(&mut self, id: u32) {
        let Some(dial) = self.net.dials.get_mut(id as usize).and_then(Option::take) else { return };
        self.wakers_to_drop.extend(dial.waker);
        if let Stage::Answered(Ok(conn)) | Stage::Done(Ok(conn)) = dial.stage {
            self.close_socket(conn, 0);
        }
    }
}
