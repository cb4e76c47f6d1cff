//! Builds a node's rustls configuration from its keys or certificates, and rebuilds it when they change.

use super::authorities::TrustedAuthorities;
use super::certificates::{Certificates, Loaded};
use super::fault::OwnCredential;
use super::identity::{Pair, TrustedKeys};
use super::keys::Keyring;
use super::tls::{Connection, Start, Tls};
use super::verify::{Credentials, Trust, Verifier};
use crate::text::date::format_utc;
use devts_proto::NodeId;
use devts_rt::Runtime;
use rustls::client::{ResolvesClientCert, Resumption, UnbufferedClientConnection};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider, kx_group};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ResolvesServerCert, UnbufferedServerConnection};
use rustls::sign::SingleCertAndKey;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ServerConfig};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

/// The ALPN protocol id.
const PROTOCOL: &[u8] = b"devts/1";

/// How long before its certificate expires a node starts to warn. For short-lived certificates, this is
/// capped at a quarter of the validity period.
const WARN_BEFORE: Duration = Duration::from_hours(7 * 24);

/// The TLS settings of a node.
#[derive(Debug)]
pub(crate) struct Secure {
    source: Source,
    generation: u64,
    provider: Arc<CryptoProvider>,
    pub(super) client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

#[derive(Debug)]
enum Source {
    Keys {
        keyring: Keyring,
        trusted: Arc<TrustedKeys>,
    },
    Certificates {
        files: Certificates,
        node: NodeId,
        clock: Clock,
        trusted: Arc<TrustedAuthorities>,
        /// The certificate and CAs that this node currently uses.
        used: Arc<Loaded>,
        /// The reload count of `files` when they were last compared with `used`.
        reads: u64,
    },
}

impl Secure {
    pub(crate) fn with_keys(keyring: Keyring) -> Secure {
        let (generation, keys) = keyring.keys();
        let pairs: Vec<Pair> = keys.iter().map(Pair::new).collect();
        let trusted = Arc::new(TrustedKeys::new(&pairs));
        let provider = Arc::new(provider());
        let (client, server) = key_configs(&provider, &trusted, &pairs[0]);
        Secure { source: Source::Keys { keyring, trusted }, generation, provider, client, server }
    }

    pub(crate) fn with_certificates(files: Certificates, node: NodeId, runtime: Arc<dyn Runtime>) -> Secure {
        let reads = files.reads();
        let used = files.loaded();
        let clock = Clock(Some(runtime));
        let provider = Arc::new(provider());
        let trusted = Arc::new(TrustedAuthorities::new(used.authorities.clone()));
        let (client, server) = certificate_configs(&provider, &clock, &trusted, &used);
        let source = Source::Certificates { files, node, clock, trusted, used, reads };
        Secure { source, generation: 0, provider, client, server }
    }

    /// Returns the credential with which this node authenticates itself.
    pub(crate) fn proof(&self) -> OwnCredential {
        match &self.source {
            Source::Keys { .. } => OwnCredential::Key,
            Source::Certificates { used, clock, .. } => {
                OwnCredential::Certificate(used.first_expiry(clock.wall()).1.end)
            }
        }
    }

    /// Returns a warning if this node's certificate is not currently valid, or expires soon.
    pub(crate) fn expiry(&self, now: Duration) -> Option<String> {
        let Source::Certificates { files, used, .. } = &self.source else { return None };
        let (name, validity) = used.first_expiry(now);
        let before = WARN_BEFORE.min(validity.end.saturating_sub(validity.start) / 4);
        let soon = validity.end <= now.saturating_add(before);
        let ends = || soon.then(|| format!("{name} expires at {}", format_utc(validity.end)));
        let why = used.refusal(now).or_else(ends)?;
        let file = files.file().display();
        Some(format!("{why}. Write a new one to {file}: new connections fail without a valid certificate"))
    }

    /// Applies changed keys or certificates, and returns whether anything changed. If so, existing links must
    /// be rechecked with [`Secure::still_trusts`].
    ///
    /// Fails if this node cannot use its new certificate.
    pub(crate) fn refresh(&mut self) -> Result<bool, String> {
        let configs = match &mut self.source {
            Source::Keys { keyring, trusted } => {
                if keyring.generation() == self.generation {
                    return Ok(false);
                }
                let (generation, keys) = keyring.keys();
                let pairs: Vec<Pair> = keys.iter().map(Pair::new).collect();
                trusted.replace(&pairs);
                self.generation = generation;
                key_configs(&self.provider, trusted, &pairs[0])
            }
            Source::Certificates { files, node, clock, trusted, used, reads } => {
                if std::mem::replace(reads, files.reads()) == *reads {
                    return Ok(false);
                }
                let loaded = files.loaded();
                if Arc::ptr_eq(&loaded, used) {
                    return Ok(false);
                }
                let usable = files.check_renewal(used, &loaded, *node, clock.wall());
                usable.map_err(|error| error.to_string())?;
                self.generation += 1;
                trusted.replace(&loaded.authorities);
                *used = loaded;
                certificate_configs(&self.provider, clock, trusted, used)
            }
        };
        (self.client, self.server) = configs;
        Ok(true)
    }

    /// Returns whether a link's peer is still trusted after the keys or CAs have changed. Returns `true` if
    /// the peer has not presented its credentials yet.
    ///
    /// Certificates are verified as of the time when the link was opened, so that expiry alone does not close
    /// an established link.
    pub(crate) fn still_trusts(&self, tls: &Tls) -> bool {
        if tls.start.generation == Some(self.generation) {
            return true;
        }
        let Some((leaf, intermediates)) = tls.peer().and_then(<[_]>::split_first) else { return true };
        let credentials = Credentials { leaf, intermediates, is_server: tls.is_client() };
        match &self.source {
            Source::Keys { trusted, .. } => trusted.check(&credentials, Clock(None).now()).is_ok(),
            Source::Certificates { trusted, .. } => trusted.check(&credentials, tls.start.at).is_ok(),
        }
    }

    /// Creates the TLS client for an outgoing connection.
    pub(crate) fn dial(&self) -> Tls {
        let nameless = ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let client = UnbufferedClientConnection::new(self.client.clone(), nameless);
        let client = client.expect("the configuration is valid and the RNG works");
        Tls::new(Connection::Client(Box::new(client)), self.start())
    }

    /// Creates the TLS server for an incoming connection.
    pub(crate) fn accept(&self) -> Tls {
        let server = UnbufferedServerConnection::new(self.server.clone());
        Tls::new(Connection::Server(Box::new(server.expect("the settings are valid"))), self.start())
    }

    fn start(&self) -> Start {
        let at = match &self.source {
            Source::Keys { .. } => Clock(None).now(),
            Source::Certificates { clock, .. } => clock.now(),
        };
        Start { generation: Some(self.generation), at }
    }
}

/// Returns the supported algorithms, fastest first. The process-wide default provider is not used.
fn provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![
            cipher_suite::TLS13_AES_128_GCM_SHA256,
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        kx_groups: vec![kx_group::X25519MLKEM768, kx_group::X25519],
        ..default_provider()
    }
}

type Configs = (Arc<ClientConfig>, Arc<ServerConfig>);

fn key_configs(provider: &Arc<CryptoProvider>, trusted: &Arc<TrustedKeys>, pair: &Pair) -> Configs {
    configs(provider, &Clock(None), trusted.clone(), (pair.for_client(), pair.for_server()))
}

fn certificate_configs(
    provider: &Arc<CryptoProvider>,
    clock: &Clock,
    trusted: &Arc<TrustedAuthorities>,
    loaded: &Loaded,
) -> Configs {
    let resolver = Arc::new(SingleCertAndKey::from(loaded.certified_key.clone()));
    configs(provider, clock, trusted.clone(), (resolver.clone(), resolver))
}

fn configs(
    provider: &Arc<CryptoProvider>,
    clock: &Clock,
    trust: Arc<dyn Trust>,
    resolvers: (Arc<dyn ResolvesClientCert>, Arc<dyn ResolvesServerCert>),
) -> Configs {
    let versions = &[&rustls::version::TLS13];
    let supported = "the provider supports TLS 1.3";
    let verifier = Arc::new(Verifier(trust));
    let client = ClientConfig::builder_with_details(provider.clone(), Arc::new(clock.clone()));
    let client = client.with_protocol_versions(versions).expect(supported).dangerous();
    let client = client.with_custom_certificate_verifier(verifier.clone());
    let mut client = client.with_client_cert_resolver(resolvers.0);
    client.alpn_protocols = vec![PROTOCOL.to_vec()];
    client.enable_sni = false;
    client.resumption = Resumption::disabled();
    let server = ServerConfig::builder_with_details(provider.clone(), Arc::new(clock.clone()));
    let server = server.with_protocol_versions(versions).expect(supported);
    let server = server.with_client_cert_verifier(verifier);
    let mut server = server.with_cert_resolver(resolvers.1);
    server.alpn_protocols = vec![PROTOCOL.to_vec()];
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    (Arc::new(client), Arc::new(server))
}

/// The runtime's wall clock, for verifying certificates. `None` with cluster keys, which do not expire.
#[derive(Clone, Debug)]
struct Clock(Option<Arc<dyn Runtime>>);

impl Clock {
    fn wall(&self) -> Duration {
        self.0.as_ref().map_or(Duration::ZERO, |runtime| runtime.wall())
    }

    fn now(&self) -> UnixTime {
        UnixTime::since_unix_epoch(self.wall())
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.now())
    }
}
