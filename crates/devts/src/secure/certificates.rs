//! Loads a node's certificate chain, private key and trusted CAs from PEM files, and reloads them while the
//! node runs.

use super::authorities::{Authorities, common_name, names};
use super::verify::Credentials;
use crate::sync::lock;
use crate::text;
use crate::text::date::format_utc;
use crate::text::secret::{HIDDEN, looks_secret};
use devts_proto::NodeId;
use devts_proto::id::{NODE_URN, bound_ids, covers};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use webpki::EndEntityCert;

/// The maximum size of a node's certificate chain, chosen so that it fits into one handshake message.
const MAX_CHAIN: usize = 12 * 1024;

/// This node's certificate and the cluster's certificate authorities (CAs), for mutual TLS.
///
/// They encrypt all links, and admit only nodes with a valid certificate from one of the CAs.
/// [`Process::from_env`](crate::Process::from_env) reads them from `DEVTS_CA_FILE`, `DEVTS_CERT_FILE` and
/// `DEVTS_CERT_KEY_FILE`. To set them in code, pass this to [`Builder::security`](crate::Builder::security).
///
/// All files are in PEM format. A certificate with the URI name `urn:devts:node:ID` is valid only for the
/// node with that id, where `ID` is the 16 hexadecimal digits that devts prints. If the certificate names
/// exactly one node, [`Builder::node_id`](crate::Builder::node_id) can be omitted.
///
/// Running nodes reload the files every minute, so certificates can be renewed without a restart. If a new
/// file is corrupt, or peers would currently reject the new certificate, the node logs a warning and keeps
/// using the old one. It also warns before its certificate or an intermediate certificate expires.
///
/// Use Ed25519 keys in simulations. Other signatures vary in length, which makes runs non-deterministic.
///
/// ```no_run
/// # use devts::{Node, Result, security::Certificates};
/// # struct Quiet;
/// # #[devts::node("quiet")] impl Node for Quiet {}
/// # async fn run(process: devts::Process) -> Result {
/// let node = process
///     .join(Quiet)
///     .bind("0.0.0.0:2233")
///     .advertise("a:2233")
///     .security(Certificates::from_files("ca.pem", "node.pem", "node.key")?)
///     .await?;
/// # Ok(node.stop().await?) }
/// ```
///
/// # Derived ids
///
/// A bound certificate is also valid for 65 536 ids that are computed from its node id. The other nodes of
/// the instance use these, and so does the `devts` command. Peers refuse the certificate under any other id
/// with `IdMismatch`. Assign the ids yourself instead of signing whichever id a request contains, because a
/// requester could choose an id whose block covers another machine's nodes.
///
/// To admit or refuse a particular bound certificate under all its ids, test its name, as in
/// `peer.has_name("urn:devts:node:0000000000000001")`. A rule that refuses the certificate's id in `peer.id`
/// also refuses all its derived ids: a node with a derived id is admitted only if the rule accepts both the
/// certificate's id and the node's own.
///
/// # Using an existing CA
///
/// `ca.pem` can contain several CAs. Put intermediate certificates in `node.pem`. If a certificate has an
/// extended key usage, it must include both `serverAuth` and `clientAuth`. Prefer Ed25519 or ECDSA keys,
/// because RSA makes handshakes much slower.
#[derive(Clone)]
pub struct Certificates(Arc<Inner>);

struct Inner {
    files: Files,
    live: Mutex<Live>,
}

#[derive(Debug)]
struct Files {
    authorities: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

struct Live {
    /// The number of successful reloads.
    reads: u64,
    loaded: Arc<Loaded>,
}

/// The parsed contents of the three files.
pub(super) struct Loaded {
    /// The unparsed contents, to detect changes.
    contents: [Vec<u8>; 3],
    pub(super) authorities: Arc<Authorities>,
    /// This node's certificate chain and private key.
    pub(super) certified_key: Arc<CertifiedKey>,
    /// The node ids that the certificate is bound to. Empty if it is valid for any node.
    nodes: Vec<NodeId>,
}

/// Omits the private key.
impl fmt::Debug for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loaded").field("nodes", &self.nodes).finish_non_exhaustive()
    }
}

/// Omits the private key.
impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificates {:?}", self.0.files)
    }
}

impl Certificates {
    /// Loads the CA certificates, this node's certificate, and its private key.
    ///
    /// `authorities` may contain several root certificates, and nodes with a certificate from any of them can
    /// join. Intermediate certificates belong in the `certificate` file.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read or parsed, if the key does not match the certificate, or if the
    /// certificate does not chain to one of the CAs.
    pub fn from_files(
        authorities: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Certificates, CertificateError> {
        let [authorities, certificate, key] =
            [authorities.as_ref(), certificate.as_ref(), key.as_ref()].map(Path::to_path_buf);
        let files = Files { authorities, certificate, key };
        let live = Live { reads: 0, loaded: Arc::new(files.load()?) };
        Ok(Certificates(Arc::new(Inner { files, live: Mutex::new(live) })))
    }

    /// Reloads the files. On error, the previous contents stay in use.
    pub(crate) fn reload(&self) -> Result<(), CertificateError> {
        let loaded = self.0.files.load()?;
        let mut live = lock(&self.0.live);
        live.reads += 1;
        if live.loaded.contents != loaded.contents {
            live.loaded = Arc::new(loaded);
        }
        Ok(())
    }

    /// Checks whether `node` may switch from the `old` certificate to the `new` one.
    ///
    /// This is separate from `reload`, because several nodes in one process can share the same files.
    pub(super) fn check_renewal(
        &self,
        old: &Loaded,
        new: &Loaded,
        node: NodeId,
        now: Duration,
    ) -> Result<(), CertificateError> {
        let why = match new.refusal(now).filter(|_| old.refusal(now).is_none()) {
            _ if !new.nodes.is_empty() && !new.nodes.iter().any(|bound| covers(*bound, node)) => {
                format!("it is not for node {node}")
            }
            Some(why) => why,
            None => return Ok(()),
        };
        Err(CertificateError::new(&self.0.files.certificate, why))
    }

    /// Returns the path of the node's certificate.
    pub(super) fn file(&self) -> &Path {
        &self.0.files.certificate
    }

    /// Returns the most recently loaded contents.
    pub(super) fn loaded(&self) -> Arc<Loaded> {
        lock(&self.0.live).loaded.clone()
    }

    /// Returns the number of successful reloads.
    pub(super) fn reads(&self) -> u64 {
        lock(&self.0.live).reads
    }

    /// Returns the files of the authorities, the certificate and its key.
    pub(crate) fn paths(&self) -> [&Path; 3] {
        let Files { authorities, certificate, key } = &self.0.files;
        [authorities, certificate, key]
    }

    /// Returns the node ids that the certificate is bound to. Empty if it is valid for any node.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        lock(&self.0.live).loaded.nodes.clone()
    }
}

impl Loaded {
    /// Returns a description of the certificate in the chain that expires first, and its validity period.
    pub(super) fn first_expiry(&self, now: Duration) -> (String, Range<Duration>) {
        let (certificate, validity) = self.authorities.first_expiry(&self.certified_key.cert, now);
        let name = match common_name(certificate) {
            _ if *certificate == self.certified_key.cert[0] => "this node's certificate".into(),
            Some(name) => format!("the certificate of the authority `{name}`"),
            None => "the certificate of an authority".into(),
        };
        (name, validity)
    }

    /// Returns the reason why peers would reject the certificate at time `now`, or `None` if they would
    /// accept it.
    pub(super) fn refusal(&self, now: Duration) -> Option<String> {
        let (name, validity) = self.first_expiry(now);
        if validity.end < now {
            return Some(format!("{name} expired at {}", format_utc(validity.end)));
        }
        (now < validity.start).then(|| {
            format!(
                "{name} is not valid before {}, and this node's clock is earlier",
                format_utc(validity.start)
            )
        })
    }
}

impl Files {
    fn load(&self) -> Result<Loaded, CertificateError> {
        let contents = [read(&self.authorities)?, read(&self.certificate)?, read(&self.key)?];
        let authorities = certificates(&self.authorities, &contents[0])?;
        let authorities = Authorities::new(&authorities).map_err(|error| {
            CertificateError::new(&self.authorities, format!("a certificate is damaged ({error:?})"))
        })?;
        let key = key(&self.key, &contents[2])?;
        let chain = self.leaf_first(certificates(&self.certificate, &contents[1])?, &*key)?;
        let refuse = |why: String| CertificateError::new(&self.certificate, why);
        self.check_chain(&authorities, &chain).map_err(refuse)?;
        let nodes: Option<Vec<NodeId>> = bound_ids(&names(&chain[0])).into_iter().collect();
        let nodes = nodes.ok_or_else(|| {
            refuse(format!(
                "its name `{NODE_URN}..` needs a node id of 16 hexadecimal digits, as devts shows it"
            ))
        })?;
        Ok(Loaded {
            contents,
            authorities: Arc::new(authorities),
            certified_key: Arc::new(CertifiedKey::new(chain, key)),
            nodes,
        })
    }

    /// Moves the certificate that matches `key` to the front of the chain, wherever it was in the file.
    fn leaf_first(
        &self,
        mut chain: Vec<CertificateDer<'static>>,
        key: &dyn SigningKey,
    ) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
        let public = key.public_key();
        let matches_key = |leaf: &CertificateDer<'_>| {
            EndEntityCert::try_from(leaf).is_ok_and(|leaf| Some(leaf.subject_public_key_info()) == public)
        };
        let leaf = chain.iter().position(matches_key).ok_or_else(|| {
            let why = match chain.iter().find_map(|leaf| EndEntityCert::try_from(leaf).err()) {
                Some(webpki::Error::UnsupportedCertVersion) => {
                    "it contains a certificate older than X.509 v3: issue one with a `subjectAltName`".into()
                }
                Some(error) => format!("it has a damaged certificate ({error:?})"),
                None => format!("no certificate in it belongs to the key in {}", self.key.display()),
            };
            CertificateError::new(&self.certificate, why)
        })?;
        chain[..=leaf].rotate_right(1);
        Ok(chain)
    }

    /// Checks that peers would accept this chain. Validity periods are ignored, because the local clock may
    /// be wrong.
    fn check_chain(
        &self,
        authorities: &Authorities,
        chain: &[CertificateDer<'static>],
    ) -> Result<(), String> {
        if chain.iter().map(|certificate| certificate.len()).sum::<usize>() > MAX_CHAIN {
            return Err(
                "its certificates have more than 12 KiB: remove those that are not on a path to the root"
                    .into(),
            );
        }
        let credentials = |is_server| Credentials { leaf: &chain[0], intermediates: &chain[1..], is_server };
        let checked = [true, false].map(|is_server| authorities.verify_at_any_time(&credentials(is_server)));
        match checked.into_iter().collect::<Result<(), _>>() {
            Ok(()) => Ok(()),
            Err(webpki::Error::UnknownIssuer | webpki::Error::InvalidSignatureForPublicKey) => {
                Err(format!("no authority in {} has signed it", self.authorities.display()))
            }
            Err(webpki::Error::CaUsedAsEndEntity) => {
                Err("it is the certificate of an authority (CA:TRUE): issue a separate one for the node"
                    .into())
            }
            Err(webpki::Error::RequiredEkuNotFoundContext(_)) => {
                Err("its extended key usage must have both `serverAuth` and `clientAuth`".into())
            }
            Err(error) => Err(format!("other nodes would refuse it ({error:?})")),
        }
    }
}

/// Reads a file, converts it from UTF-16 if necessary, and trims the whitespace around each line.
fn read(path: &Path) -> Result<Vec<u8>, CertificateError> {
    let bytes = std::fs::read(path).map_err(|source| {
        if looks_secret(&path.to_string_lossy()) {
            let why =
                "the path looks like a key or certificate: save it in a file, and give that file's path";
            return CertificateError::new(Path::new(HIDDEN), why);
        }
        CertificateError { source: Some(source), ..CertificateError::new(path, "it cannot be read") }
    })?;
    let bytes = text::file::decode(&bytes).map_or(bytes, String::into_bytes);
    Ok(bytes.split(|byte| b"\r\n".contains(byte)).map(<[u8]>::trim_ascii).collect::<Vec<_>>().join(&b'\n'))
}

/// Parses the certificates in a PEM file. Fails if there are none.
fn certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let all = CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>();
    let all = all.map_err(|error| CertificateError::new(path, describe_pem_error(&error)))?;
    match all.is_empty() {
        false => Ok(all),
        true => Err(CertificateError::new(
            path,
            "there is no certificate in it. It must be in PEM, with a line `-----BEGIN CERTIFICATE-----`",
        )),
    }
}

fn key(path: &Path, text: &[u8]) -> Result<Arc<dyn SigningKey>, CertificateError> {
    let is_encrypted = text.windows(9).any(|word| word == b"ENCRYPTED");
    let key = PrivateKeyDer::from_pem_slice(text).map_err(|error| match error {
        _ if is_encrypted => {
            "its key is encrypted with a passphrase. Decrypt it: `openssl pkey -in FILE -out NEW`".into()
        }
        pem::Error::NoItemsFound => {
            "there is no private key in it. It must be in PEM, with a line `-----BEGIN PRIVATE KEY-----`"
                .into()
        }
        error => describe_pem_error(&error),
    });
    let key = key.map_err(|why| CertificateError::new(path, why))?;
    let why = key_rejection_reason(&key);
    let key = default_provider().key_provider.load_private_key(key);
    key.map_err(|_| CertificateError::new(path, why))
}

/// Returns the most likely reason for rustls to reject this key, since its own error has no details.
fn key_rejection_reason(key: &PrivateKeyDer<'_>) -> &'static str {
    const RSA: [u8; 9] = [0x2A, 0x86, 0x48, 0x86, 0xF7, 0x0D, 1, 1, 1];
    const ELLIPTIC: [u8; 7] = [0x2A, 0x86, 0x48, 0xCE, 0x3D, 2, 1];
    const ED25519: [u8; 3] = [0x2B, 0x65, 0x70];
    let names = |kind: &[u8]| key.secret_der().windows(kind.len()).take(32).any(|bytes| bytes == kind);
    match key {
        PrivateKeyDer::Pkcs1(_) => RSA_KEY,
        PrivateKeyDer::Sec1(_) => ELLIPTIC_KEY,
        _ if names(&RSA) => RSA_KEY,
        _ if names(&ELLIPTIC) => ELLIPTIC_KEY,
        _ if names(&ED25519) => "its Ed25519 key is damaged: copy it again",
        _ => "its key is of an unknown kind: generate an Ed25519, ECDSA or RSA key",
    }
}

const RSA_KEY: &str = "its RSA key is damaged, or does not have 2048 to 8192 bits";
const ELLIPTIC_KEY: &str = "its ECDSA key is damaged, or uses a curve other than P-256, P-384 or P-521";

/// Describes a PEM parsing error.
fn describe_pem_error(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } => "it is cut off: a line `-----END ..` is missing".into(),
        pem::Error::IllegalSectionStart { .. } => {
            "it is damaged: a line `-----BEGIN ..` is incomplete".into()
        }
        pem::Error::Base64Decode(_) => "it is damaged: copy it again".into(),
        other => other.to_string(),
    }
}

/// An error from loading [`Certificates`]. The message never contains key material.
#[derive(Debug)]
#[non_exhaustive]
pub struct CertificateError {
    /// The file that caused the error.
    pub file: PathBuf,
    /// A description of the problem, and how to fix it.
    pub why: String,
    source: Option<io::Error>,
}

impl CertificateError {
    fn new(file: &Path, why: impl Into<String>) -> CertificateError {
        CertificateError { file: file.into(), why: why.into(), source: None }
    }
}

impl fmt::Display for CertificateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot use {}: {}", self.file.display(), self.why)
    }
}

impl std::error::Error for CertificateError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_ref().map(|source| source as _)
    }
}
