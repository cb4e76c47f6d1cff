//! Generates certificate authorities and certificates, and writes them to temporary directories.

#![allow(unreachable_pub, reason = "a shared test module")]

use devts::security::{CertificateError, Certificates};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, Issuer, KeyPair, PKCS_ED25519,
    SanType, date_time_ymd,
};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

/// A temporary directory for the certificate files of one node, removed on drop.
pub struct Files(PathBuf);

impl Drop for Files {
    fn drop(&mut self) {
        std::fs::remove_dir_all(&self.0).unwrap();
    }
}

impl Files {
    pub fn new() -> Files {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("devts-pki-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir(&directory).unwrap();
        Files(directory)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), content).unwrap();
    }

    /// Reads `ca.pem`, `node.pem` and `node.key`.
    pub fn load(&self) -> Result<Certificates, CertificateError> {
        let [authorities, certificate, key] = ["ca.pem", "node.pem", "node.key"].map(|name| self.path(name));
        Certificates::from_files(authorities, certificate, key)
    }

    /// Writes a certificate and its key.
    pub fn write_node(&self, (certificate, key): (String, String)) {
        self.write("node.pem", certificate);
        self.write("node.key", key);
    }
}

/// A certificate authority (CA).
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// Generates an Ed25519 key. Its signatures have a fixed length, which keeps simulations deterministic.
pub fn new_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ED25519).unwrap()
}

/// Returns the parameters for a node certificate with the given DNS names and URIs.
pub fn node(names: &[&str]) -> CertificateParams {
    let mut params = CertificateParams::default();
    let name = |name: &&str| match name.contains(':') {
        true => SanType::URI((*name).try_into().unwrap()),
        false => SanType::DnsName((*name).try_into().unwrap()),
    };
    params.subject_alt_names = names.iter().map(name).collect();
    params.serial_number = Some(7_u64.into());
    params
}

/// Returns the parameters for a certificate that expired in 2025. Simulated clocks start in 2026.
pub fn expired() -> CertificateParams {
    let mut params = node(&[]);
    params.not_after = date_time_ymd(2025, 6, 1);
    params
}

fn authority(name: &str) -> CertificateParams {
    let mut params = node(&[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

impl Authority {
    pub fn new(name: &str) -> Authority {
        Authority(CertifiedIssuer::self_signed(authority(name), new_key()).unwrap())
    }

    /// Creates an intermediate CA that is signed by this CA.
    pub fn below(&self, name: &str) -> Authority {
        Authority(CertifiedIssuer::signed_by(authority(name), new_key(), &self.0).unwrap())
    }

    /// Creates an intermediate CA that expires on the given date.
    pub fn below_until(&self, name: &str, (year, month, day): (i32, u8, u8)) -> Authority {
        let mut params = authority(name);
        params.not_after = date_time_ymd(year, month, day);
        Authority(CertifiedIssuer::signed_by(params, new_key(), &self.0).unwrap())
    }

    /// Issues a certificate, and returns its chain (including this CA) and its key as PEM.
    pub fn sign_chain(&self, node: &CertificateParams) -> (String, String) {
        let (certificate, key) = self.sign(node);
        (certificate + &self.pem(), key)
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate, and returns it and its key as PEM.
    pub fn sign(&self, node: &CertificateParams) -> (String, String) {
        let key = new_key();
        (self.sign_key(node, &key), key.serialize_pem())
    }

    pub fn sign_key(&self, node: &CertificateParams, key: &KeyPair) -> String {
        let issuer: &Issuer<'_, KeyPair> = &self.0;
        node.signed_by(key, issuer).unwrap().pem()
    }

    /// Writes the files for a node that trusts only this CA.
    pub fn files(&self, node: &CertificateParams) -> Files {
        let files = Files::new();
        files.write("ca.pem", self.pem());
        files.write_node(self.sign(node));
        files
    }

    pub fn certificates(&self, node: &CertificateParams) -> Certificates {
        self.files(node).load().unwrap()
    }
}
