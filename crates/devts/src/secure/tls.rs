//! Sans-IO TLS for one link, which converts between the ciphertext on the stream and the link's plaintext.
//!
//! Wrapping the transport's stream instead would hide from the driver when a handshake, a half-closed stream
//! or an unsent alert requires another read. This module uses rustls' unbuffered API, so that idle links hold
//! no buffers.

use super::Fault;
use super::authorities::names;
use crate::text::date::format_utc;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{AppDataRecord, ConnectionState, EncodeError, EncryptError, UnbufferedStatus};
use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};
use std::fmt;
use std::time::Duration;

/// The maximum size of an incomplete handshake message. The largest valid message is a node's certificate
/// chain.
const MAX_HANDSHAKE: usize = 16 * 1024;
/// The lengths of a plaintext and an encrypted alert record. No other record in a handshake has either
/// length, so the length identifies an alert.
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

/// Records the circumstances in which a link was opened, so that its peer can be verified again after the
/// credentials change.
pub(super) struct Start {
    /// The version of this node's keys or certificates when the link was opened. `None` if another node of
    /// the process accepted the link, since each node numbers its versions separately.
    pub(super) generation: Option<u64>,
    pub(super) at: UnixTime,
}

/// One end of an encrypted link.
pub(crate) struct Tls {
    connection: Connection,
    pub(super) start: Start,
    /// The bytes of an incomplete record, which must be passed to rustls again on every call.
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
            tls.process(&mut [], &mut [], &[]).expect("writing the ClientHello needs no input");
        }
        tls
    }

    /// Makes the next `Secure::still_trusts` verify the peer again.
    pub(crate) fn forget_verification(&mut self) {
        self.start.generation = None;
    }

    /// Returns whether this node initiated the connection.
    pub(super) fn is_client(&self) -> bool {
        matches!(self.connection, Connection::Client(_))
    }

    /// Returns the peer's raw public key or certificate chain, once it has been received.
    pub(super) fn peer(&self) -> Option<&[CertificateDer<'static>]> {
        self.connection.peer()
    }

    /// Returns the names in the peer's certificate.
    pub(crate) fn names(&self) -> Vec<String> {
        self.peer().and_then(<[_]>::first).map(names).unwrap_or_default()
    }

    /// Returns whether this end has completed the handshake.
    pub(crate) fn is_open(&self) -> bool {
        !self.connection.is_handshaking()
    }

    /// Returns the ciphertext that has not been written to the stream yet.
    pub(crate) fn unwritten(&self) -> &[u8] {
        &self.output.memory[self.output.written..self.output.len]
    }

    /// Marks `len` bytes of ciphertext as written.
    pub(crate) fn advance(&mut self, len: usize) {
        self.output.advance(len);
    }

    /// Returns the bytes of an incomplete record. The caller must prepend them to the next received bytes.
    pub(crate) fn partial(&self) -> &[u8] {
        &self.partial
    }

    /// Decrypts `received` into `plain`, and returns the length of the plaintext.
    ///
    /// `received` must start with [`Tls::partial`], and `plain` must be at least as long as `received`. After
    /// an error, [`Tls::unwritten`] contains an alert for the peer, and this method must not be called again.
    pub(crate) fn receive(&mut self, received: &mut [u8], plain: &mut [u8]) -> Result<usize, Fault> {
        let (used, len) = self.process(received, plain, &[])?;
        let rest = &received[used..];
        if rest.len() > MAX_HANDSHAKE && !self.is_open() {
            return Err(Fault::Broken("the handshake is too long".into()));
        }
        self.partial = rest.to_vec();
        Ok(len)
    }

    /// Encrypts `parts` and appends them to the unwritten bytes. The handshake must be complete.
    pub(crate) fn encrypt(&mut self, parts: &[&[u8]]) -> Result<(), Fault> {
        debug_assert!(self.is_open(), "data must not be sent before the peer is authenticated");
        let mut partial = std::mem::take(&mut self.partial);
        let (used, _) = self.process(&mut partial, &mut [], parts)?;
        partial.drain(..used);
        self.partial = partial;
        Ok(())
    }

    /// Drives rustls until it needs more input. Returns the number of received bytes consumed, and the number
    /// of plaintext bytes produced.
    fn process(
        &mut self,
        received: &mut [u8],
        plain: &mut [u8],
        parts: &[&[u8]],
    ) -> Result<(usize, usize), Fault> {
        let mut work = Work { plain, len: 0, parts, output: &mut self.output };
        let mut used = 0;
        let mut failure = None;
        loop {
            let rest = &mut received[used..];
            let before = work.output.len;
            let (discard, more) = match &mut self.connection {
                Connection::Client(client) => work.step(client.process_tls_records(rest)),
                Connection::Server(server) => work.step(server.process_tls_records(rest)),
            };
            used += discard;
            match (more, &failure) {
                (Ok(true), None) => {}
                (Ok(false), None) => return Ok((used, work.len)),
                // After an error, keep calling rustls to collect the records that are still queued. The alert
                // for the peer comes last, and rustls must not be called after it, so stop once a record with
                // the length of an alert appears.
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
        Error::InvalidCertificate(error) => Fault::Invalid(describe_certificate_error(error)),
        Error::PeerIncompatible(PeerIncompatible::IncorrectCertificateTypeExtension) => {
            Fault::CredentialMismatch
        }
        Error::AlertReceived(alert) => match alert {
            AlertDescription::UnknownCA => Fault::UntrustedByPeer,
            AlertDescription::CertificateExpired => Fault::PeerReportsExpired,
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate => Fault::PeerReportsInvalid(format!("{alert:?}")),
            AlertDescription::HandshakeFailure => Fault::CredentialMismatch,
            AlertDescription::InsufficientSecurity => Fault::NotSecured,
            _ => Fault::Broken(error.to_string()),
        },
        other => Fault::Broken(other.to_string()),
    }
}

/// Describes a certificate error, as a phrase that follows "its certificate".
fn describe_certificate_error(error: &CertificateError) -> String {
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

/// The buffers for one call to [`Tls::process`].
struct Work<'a> {
    /// The destination for decrypted bytes.
    plain: &'a mut [u8],
    /// The number of bytes decrypted so far.
    len: usize,
    /// The plaintext to encrypt.
    parts: &'a [&'a [u8]],
    output: &'a mut Output,
}

impl Work<'_> {
    /// Performs the step that rustls requests. Returns the number of bytes consumed, and whether another step
    /// may follow.
    fn step<D>(&mut self, status: UnbufferedStatus<'_, '_, D>) -> (usize, Result<bool, Error>) {
        let UnbufferedStatus { discard, state } = status;
        let mut used = discard;
        let more = state.and_then(|state| self.answer(state, &mut used));
        (used, more)
    }

    fn answer<D>(&mut self, state: ConnectionState<'_, '_, D>, used: &mut usize) -> Result<bool, Error> {
        match state {
            ConnectionState::EncodeTlsData(mut data) => {
                self.output.put(|buffer| match data.encode(buffer) {
                    Err(EncodeError::InsufficientSize(size)) => Ok(Err(size.required_size)),
                    done => done.map(Ok).map_err(|error| Error::General(error.to_string())),
                })?
            }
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
                    self.output.put(|buffer| match traffic.encrypt(part, buffer) {
                        Err(EncryptError::InsufficientSize(size)) => Ok(Err(size.required_size)),
                        done => done.map(Ok).map_err(|error| Error::General(error.to_string())),
                    })?;
                }
                return Ok(false);
            }
            ConnectionState::PeerClosed => {} // the stream will report EOF next
            _ => return Ok(false),            // more bytes are needed
        }
        Ok(true)
    }
}

/// Ciphertext waiting to be written to the stream. The allocation is reused while the link is busy.
#[derive(Default)]
struct Output {
    memory: Vec<u8>,
    len: usize,
    written: usize,
}

impl Output {
    /// Appends the bytes that `write` produces. If `write` returns the size it needs instead, grows the
    /// buffer and retries.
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
            // Free the buffer when traffic is low, so that idle links use no memory.
            if self.len < self.memory.len() / 4 || self.len < 4096 {
                self.memory = Vec::new();
            }
            (self.len, self.written) = (0, 0);
        }
    }
}

#[cfg(test)]
mod tests;
