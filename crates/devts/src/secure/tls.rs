//! TLS for one link, as a state machine without I/O. It converts between the encrypted bytes of the stream and the
//! plaintext of the link.
//!
//! A wrapper around the transport's streams would hide when a handshake, a half-closed stream or an unsent alert needs the next read. The
//! library's unbuffered interface keeps no buffers for idle links.

use super::Fault;
use super::authorities::names;
use crate::date::format_utc;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{AppDataRecord, ConnectionState, EncodeError, EncryptError, UnbufferedStatus};
use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};
use std::fmt;
use std::time::Duration;

/// The limit for an incomplete handshake message. The longest valid one has the certificates of a node.
const MAX_HANDSHAKE: usize = 16 * 1024;
/// The lengths of an alert's record, in plaintext and encrypted. No other record of a handshake has them.
const ALERTS: [usize; 2] = [7, 24];

pub(super) enum Connection {
    Client(Box<UnbufferedClientConnection>),
    Server(Box<UnbufferedServerConnection>),
}

impl Connection {
    fn peer(&self) -> Option<&[CertificateDer<'static>]> {
        match self {
            Connection::Client(client) => client.peer_certificates(),
            Connection::Server(server) => server.peer_certificates(),
        }
    }

    fn is_handshaking(&self) -> bool {
        match self {
            Connection::Client(client) => client.is_handshaking(),
            Connection::Server(server) => server.is_handshaking(),
        }
    }
}

/// When a link started, to check its peer again after changes.
pub(super) struct Start {
    /// The number of changes of the keys or certificates until then.
    pub(super) generation: u64,
    pub(super) at: UnixTime,
}

/// One end of an encrypted link.
pub(crate) struct Tls {
    connection: Connection,
    pub(super) start: Start,
    /// The start of an incomplete record. The library needs it again with each call.
    partial: Vec<u8>,
    output: Output,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tls {{ open: {}, unwritten: {} }}", self.is_open(), self.unwritten().len())
    }
}

impl Tls {
    pub(super) fn new(connection: Connection, start: Start) -> Tls {
        let mut tls = Tls { connection, start, partial: Vec::new(), output: Output::default() };
        if tls.is_client() {
            tls.process(&mut [], &mut [], &[]).expect("the first message needs no answer");
        }
        tls
    }

    /// Whether this node dialled.
    pub(super) fn is_client(&self) -> bool {
        matches!(self.connection, Connection::Client(_))
    }

    /// The public key that the peer has proved, or its certificates.
    pub(super) fn peer(&self) -> Option<&[CertificateDer<'static>]> {
        self.connection.peer()
    }

    /// The names in the peer's certificate.
    pub(crate) fn names(&self) -> Vec<String> {
        self.peer().and_then(<[_]>::first).map(names).unwrap_or_default()
    }

    /// Whether the handshake is complete at this end.
    pub(crate) fn is_open(&self) -> bool {
        !self.connection.is_handshaking()
    }

    /// The encrypted bytes that the stream has not accepted yet.
    pub(crate) fn unwritten(&self) -> &[u8] {
        &self.output.memory[self.output.written..self.output.len]
    }

    /// Removes bytes that the stream has accepted.
    pub(crate) fn advance(&mut self, len: usize) {
        self.output.advance(len);
    }

    /// The received start of an incomplete record. It must precede the next received bytes.
    pub(crate) fn partial(&self) -> &[u8] {
        &self.partial
    }

    /// Decrypts received bytes, which begin with [`Tls::partial`], into `plain`. Returns the decrypted length. `plain`
    /// must be as long as `received`. After an error the unwritten bytes contain an alert for the peer, and nothing more
    /// can be received.
    pub(crate) fn receive(&mut self, received: &mut [u8], plain: &mut [u8]) -> Result<usize, Fault> {
        let (used, len) = self.process(received, plain, &[])?;
        let rest = &received[used..];
        if rest.len() > MAX_HANDSHAKE && !self.is_open() {
            return Err(Fault::Broken("the handshake is too long".into()));
        }
        self.partial = rest.to_vec();
        Ok(len)
    }

    /// Encrypts the parts. The link must be open.
    pub(crate) fn encrypt(&mut self, parts: &[&[u8]]) -> Result<(), Fault> {
        debug_assert!(self.is_open(), "nothing is sent before the peer has proved its key");
        let mut partial = std::mem::take(&mut self.partial);
        let (used, _) = self.process(&mut partial, &mut [], parts)?;
        partial.drain(..used);
        self.partial = partial;
        Ok(())
    }

    /// Runs the library until it needs more input. Returns the number of received bytes that it used, and of decrypted
    /// bytes.
    fn process(
        &mut self,
        received: &mut [u8],
        plain: &mut [u8],
        parts: &[&[u8]],
    ) -> Result<(usize, usize), Fault> {
        let mut work = Work { plain, len: 0, parts, output: &mut self.output };
        let (mut used, mut failure) = (0, None);
        loop {
            let (rest, before) = (&mut received[used..], work.output.len);
            let (discard, more) = match &mut self.connection {
                Connection::Client(client) => work.step(client.process_tls_records(rest)),
                Connection::Server(server) => work.step(server.process_tls_records(rest)),
            };
            used += discard;
            match (more, &failure) {
                (Ok(true), None) => {}
                (Ok(false), None) => return Ok((used, work.len)),
                // The next calls return what is left to send. The alert for the peer is the last, and no call may follow it.
                (Err(error), None) => failure = Some(fault(&error)),
                (Ok(true), Some(_)) if !ALERTS.contains(&(work.output.len - before)) => {}
                (_, Some(failure)) => return Err(failure.clone()),
            }
        }
    }
}

fn fault(error: &Error) -> Fault {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => Fault::Stranger,
        Error::InvalidCertificate(error) => Fault::Invalid(invalidity(error)),
        Error::PeerIncompatible(PeerIncompatible::IncorrectCertificateTypeExtension) => Fault::OtherProof,
        Error::AlertReceived(alert) => match alert {
            AlertDescription::UnknownCA => Fault::StrangerThere,
            AlertDescription::CertificateExpired => Fault::ExpiredThere,
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate => Fault::InvalidThere(format!("{alert:?}")),
            AlertDescription::HandshakeFailure => Fault::OtherProof,
            AlertDescription::InsufficientSecurity => Fault::NotSecured,
            _ => Fault::Broken(error.to_string()),
        },
        other => Fault::Broken(other.to_string()),
    }
}

/// What is wrong with a certificate, after "its certificate".
fn invalidity(error: &CertificateError) -> String {
    let date = |time: &UnixTime| format_utc(Duration::from_secs(time.as_secs()));
    match error {
        CertificateError::ExpiredContext { time, not_after } => {
            format!("expired at {}, and this node's clock shows {}", date(not_after), date(time))
        }
        CertificateError::NotValidYetContext { time, not_before } => {
            format!("is valid from {}, and this node's clock shows {}", date(not_before), date(time))
        }
        CertificateError::InvalidPurpose => {
            "needs the extended key usages `serverAuth` and `clientAuth`".into()
        }
        other => format!("is not valid: {other}"),
    }
}

/// The input and output of one call of the library.
struct Work<'a> {
    /// The space for decrypted bytes.
    plain: &'a mut [u8],
    /// The number of decrypted bytes.
    len: usize,
    /// The plaintext to encrypt.
    parts: &'a [&'a [u8]],
    output: &'a mut Output,
}

impl Work<'_> {
    /// Performs one step that the library requests. Returns the number of used bytes, and whether there may be another
    /// step.
    fn step<D>(&mut self, status: UnbufferedStatus<'_, '_, D>) -> (usize, Result<bool, Error>) {
        let UnbufferedStatus { discard, state } = status;
        let mut used = discard;
        let more = state.and_then(|state| self.answer(state, &mut used));
        (used, more)
    }

    fn answer<D>(&mut self, state: ConnectionState<'_, '_, D>, used: &mut usize) -> Result<bool, Error> {
        match state {
            ConnectionState::EncodeTlsData(mut data) => self.output.put(|room| match data.encode(room) {
                Err(EncodeError::InsufficientSize(size)) => Ok(Err(size.required_size)),
                done => done.map(Ok).map_err(|error| Error::General(error.to_string())),
            })?,
            ConnectionState::TransmitTlsData(data) => data.done(), // the bytes are in `output`
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let AppDataRecord { discard, payload } = record?;
                    *used += discard;
                    self.plain[self.len..][..payload.len()].copy_from_slice(payload);
                    self.len += payload.len();
                }
            }
            ConnectionState::WriteTraffic(mut traffic) => {
                for part in std::mem::take(&mut self.parts) {
                    self.output.put(|room| match traffic.encrypt(part, room) {
                        Err(EncryptError::InsufficientSize(size)) => Ok(Err(size.required_size)),
                        done => done.map(Ok).map_err(|error| Error::General(error.to_string())),
                    })?;
                }
                return Ok(false);
            }
            ConnectionState::PeerClosed => {} // the stream ends too
            _ => return Ok(false),            // more bytes are needed
        }
        Ok(true)
    }
}

/// Encrypted bytes for the stream. The buffer is reused while there is much to write.
#[derive(Default)]
struct Output {
    memory: Vec<u8>,
    len: usize,
    written: usize,
}

impl Output {
    /// Appends the bytes that `write` puts into the free space. `write` can request more space.
    fn put(
        &mut self,
        mut write: impl FnMut(&mut [u8]) -> Result<Result<usize, usize>, Error>,
    ) -> Result<(), Error> {
        loop {
            match write(&mut self.memory[self.len..])? {
                Ok(len) => {
                    self.len += len;
                    return Ok(());
                }
                Err(required) => self.memory.resize(self.len + required, 0),
            }
        }
    }

    fn advance(&mut self, len: usize) {
        self.written += len;
        if self.written == self.len {
            // An idle link keeps no buffer.
            if self.len < self.memory.len() / 4 || self.len < 4096 {
                self.memory = Vec::new();
            }
            (self.len, self.written) = (0, 0);
        }
    }
}

#[cfg(test)]
mod tests;
