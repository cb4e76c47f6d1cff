//! Tests TLS with certificates: the errors at both ends, the accepted file formats, and renewal at run time.

use crate::common::pki::{Authority, Files, expired, new_key, node};
use crate::common::{ArcRuntime, Ledger, Note, ledger, life, stop, tokio, until};
use devts::NodeId;
use devts::errors::{JoinError, Refusal};
use devts::security::{Keyring, NoSecurity};
use devts::sim::{SimCluster, World};
use devts_fixtures::{Operate, with_world};
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256,
    date_time_ymd,
};
use std::sync::Arc;
use std::time::Duration;

on_every_runtime!(
    nodes_with_certificates_share_a_cluster,
    certificate_from_an_unknown_ca_is_reported,
    expired_certificate_is_reported_at_both_ends,
    mismatched_security_modes_are_reported,
);

async fn nodes_with_certificates_share_a_cluster(runtime: ArcRuntime) {
    let authority = Authority::new("test");
    let first = ledger(&runtime, ()).security(authority.certificates(&node(&[]))).await.unwrap();
    let second = ledger(&runtime, first.address()).security(authority.certificates(&node(&["b.example"])));
    let second = second.must_join().await.unwrap();
    for number in 0..1000 {
        first.emit(Note(number)).await.unwrap();
    }
    let origin = life(&first);
    until(&runtime, async || second.with(move |ledger, _| ledger.of(origin).len()).await.unwrap() == 1000)
        .await;
    second.send(first.id(), Note(7)).delivered().await.unwrap();
    stop([second, first]).await;
}

async fn certificate_from_an_unknown_ca_is_reported(runtime: ArcRuntime) {
    let authority = Authority::new("test");
    let first = ledger(&runtime, ()).security(authority.certificates(&node(&[]))).await.unwrap();
    for other in [Authority::new("other"), Authority::new("test")] {
        let files = other.files(&node(&[]));
        let join = || ledger(&runtime, first.address()).security(files.load().unwrap());
        let error = join().await.unwrap_err();
        assert!(matches!(&error, JoinError::Untrusted { address, .. } if *address == first.address()));
        assert!(error.to_string().contains("from an authority (CA) that this node does not know"), "{error}");
        // Now the joiner trusts the first node's CA, but the first node still does not trust the joiner's.
        files.write("ca.pem", other.pem() + &authority.pem());
        let error = join().must_join().await.unwrap_err().to_string();
        assert!(error.contains("does not know the authority (CA) of this node's certificate"), "{error}");
    }
    assert_eq!(first.view().len(), 1);
    first.stop().await.unwrap();
}

async fn expired_certificate_is_reported_at_both_ends(runtime: ArcRuntime) {
    let authority = Authority::new("test");
    let valid = ledger(&runtime, ()).security(authority.certificates(&node(&[]))).await.unwrap();
    let outdated = ledger(&runtime, ()).security(authority.certificates(&expired())).await.unwrap();
    let join =
        |seed, node: &rcgen::CertificateParams| ledger(&runtime, seed).security(authority.certificates(node));
    let error = join(outdated.address(), &node(&[])).await.unwrap_err().to_string();
    assert!(error.contains("its certificate expired at 2025-06-01 00:00:00 UTC"), "{error}");
    let error = join(valid.address(), &expired()).await.unwrap_err().to_string();
    assert!(error.contains("refuses this node's certificate as expired"), "{error}");
    assert!(error.contains("expires at 2025-06-01 00:00:00 UTC, and this node's clock shows 20"), "{error}");
    stop([valid, outdated]).await;
}

async fn mismatched_security_modes_are_reported(runtime: ArcRuntime) {
    let authority = Authority::new("test");
    let certificates = || authority.certificates(&node(&[]));
    let keys: Keyring = Keyring::generate().unwrap().parse().unwrap();
    let certified = ledger(&runtime, ()).security(certificates()).await.unwrap();
    let keyed = ledger(&runtime, ()).security(keys.clone()).await.unwrap();
    let open = ledger(&runtime, ()).security(NoSecurity::plaintext_i_accept_the_risk()).await.unwrap();

    let error = ledger(&runtime, certified.address()).await.unwrap_err();
    assert!(matches!(error, JoinError::Refused { refusal: Refusal::NotThatNode, .. }), "{error}");
    assert!(error.to_string().contains("a cluster that needs certificates"), "{error}");
    let untrusted = [
        (ledger(&runtime, certified.address()).security(keys), "it needs certificates"),
        (ledger(&runtime, keyed.address()).security(certificates()), "it needs a cluster key"),
        (ledger(&runtime, open.address()).security(certificates()), "it runs without a certificate"),
    ];
    for (joining, expected) in untrusted {
        let error = joining.await.unwrap_err();
        assert!(matches!(error, JoinError::Untrusted { .. }), "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
    stop([certified, keyed, open]).await;
}

/// A certificate with a node URN determines the node id, and configuring a different id is an error.
#[test]
fn certificate_can_pin_the_node_id() {
    tokio(|runtime| {
        Box::pin(async move {
            let id = |number| NodeId::new(number).unwrap();
            let urn = |number| format!("urn:devts:node:{}", id(number));
            let authority = Authority::new("test");
            let certificate = authority.certificates(&node(&[&urn(5)]));
            let error = ledger(&runtime, ()).node_id(id(6)).security(certificate.clone()).await.unwrap_err();
            assert!(matches!(error, JoinError::Config(_)), "{error}");
            assert!(error.to_string().contains("`node_id` must be"), "{error}");
            let first = ledger(&runtime, ()).security(certificate.clone()).await.unwrap();
            assert_eq!(first.id(), id(5));
            let guest = ledger(&runtime, first.address()).security(certificate).guest().await.unwrap();
            assert_ne!(guest.id(), first.id(), "a guest gets an id derived from the certificate's");
            guest.stop().await.unwrap();
            until(&runtime, async || first.view().len() == 1).await;
            let several = authority.certificates(&node(&[&urn(6), &urn(7)]));
            ledger(&runtime, ()).security(several.clone()).await.unwrap_err();
            let second = ledger(&runtime, first.address()).node_id(id(7)).security(several).must_join();
            let second = second.await.unwrap();
            assert_eq!(first.view().len(), 2);
            stop([second, first]).await;
        })
    });
}

// ---- files ----

/// Splits off the first DER element. Returns its tag, its content and the remaining bytes.
fn der(bytes: &[u8]) -> (u8, &[u8], &[u8]) {
    let (long, start) = match bytes[1] {
        len @ 0x81.. => (usize::from(len & 0x7F), 2 + usize::from(len & 0x7F)),
        _ => (0, 2),
    };
    let len = match long {
        0 => usize::from(bytes[1]),
        _ => bytes[2..start].iter().fold(0, |len, byte| len << 8 | usize::from(*byte)),
    };
    (bytes[0], &bytes[start..start + len], &bytes[start + len..])
}

/// Extracts the traditional key format (PKCS #1 or SEC 1) from a PKCS #8 key, as PEM.
fn inner_key(key: &KeyPair, label: &str) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (_, version, _) = der(key.serialized_der());
    let (_, _, algorithm) = der(version);
    let (_, _, inner) = der(algorithm);
    let (tag, inner, _) = der(inner);
    assert_eq!(tag, 4, "expected an octet string");
    let mut text = String::new();
    for (index, bytes) in inner.chunks(3).enumerate() {
        let bits = (0..3).fold(0, |bits, at| bits << 8 | u32::from(*bytes.get(at).unwrap_or(&0)));
        let digit = |at: usize| {
            if at > bytes.len() { '=' } else { DIGITS[(bits >> (18 - 6 * at)) as usize & 63].into() }
        };
        text.extend((0..4).map(digit).chain((index % 16 == 15).then_some('\n')));
    }
    format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
}

#[test]
fn common_pem_formats_and_encodings_are_accepted() {
    let root = Authority::new("root");
    let intermediate = root.below("between");
    let files = Files::new();
    let ecdsa = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let rsa = KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap();
    let keys = [
        (&ecdsa, ecdsa.serialize_pem()),
        (&ecdsa, inner_key(&ecdsa, "EC PRIVATE KEY")),
        (&rsa, rsa.serialize_pem()),
        (&rsa, inner_key(&rsa, "RSA PRIVATE KEY")),
    ];
    let forms: [fn(&str) -> Vec<u8>; 5] = [
        |text| text.into(),
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        |text| [0xFEFF].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect(),
        |text| [b"Subject: CN=M\xFCller\n", text.as_bytes(), b"\nmade by hand"].concat(),
        |text| text.lines().flat_map(|line| format!("  {line} \n").into_bytes()).collect(),
    ];
    for (key, text) in keys {
        let certificate = intermediate.sign_key(&node(&[]), key);
        for form in forms {
            files.write("ca.pem", form(&(Authority::new("another").pem() + &root.pem())));
            files.write("node.key", form(&text));
            for chain in [
                certificate.clone() + &intermediate.pem(),
                intermediate.pem() + &certificate,
                certificate.clone() + &intermediate.pem() + &text,
            ] {
                files.write("node.pem", form(&chain));
                files.load().unwrap();
            }
        }
    }
}

/// An X.509 version 1 certificate, which `openssl x509 -req` creates by default.
const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIHbMIGOAhR7jyBiQtT7QAJg3XLLKNWYOznbcTAFBgMrZXAwEzERMA8GA1UEAwwI
c3RvcmUgQ0EwIBcNMjYxMjIyMDcwNDI3WhgPMjEyNjExMjgwNzA0MjdaMAwxCjAI
BgNVBAMMAWIwKjAFBgMrZXADIQCORpX+TlJYpgO/NLx5rTaB16THR5RvKHnldO6F
ngjOWzAFBgMrZXADQQDZu1aj/Ir3NSwnkTRZ8v6beHOu51gzaQA6+O82QsoFh0OH
WWi4xEcWnElgrGVUyBcDz5E4P2cIbYBJPEuX4p8A
-----END CERTIFICATE-----
";

/// Keys for unsupported algorithms.
const SECP256K1: &str = "MIGEAgEAMBAGByqGSM49AgEGBSuBBAAKBG0wawIBAQQg+eX/ad87Fe4MNg8ci2eB1PG5hMI9d9YJyBxPZFbakTehRANCAAQzst/UQgCuBbF0++yS7\
    OO0VVGKywDtpZOgsybLGK1BWuGj12MUuz049rDeO0edQEuVYOq0rB9inkifSCLiN0YA";
const ED448: &str =
    "MEcCAQAwBQYDK2VxBDsEObWutRdHEDnkk38XXkFumd2tZabw5B+2HwjdvMs0b9WHGX5aYmftw6LtOlPo0k6Nn6Q47F9oBlKArQ==";

fn pem_key(base64: &str) -> String {
    format!("-----BEGIN PRIVATE KEY-----\n{base64}\n-----END PRIVATE KEY-----\n")
}

#[test]
fn unusable_files_are_refused_with_their_cause() {
    let authority = Authority::new("test");
    let files = authority.files(&node(&[]));
    files.load().unwrap();
    let (certificate, key) = authority.sign(&node(&[]));
    let mut for_servers = node(&[]);
    for_servers.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let sign = |node| authority.sign_key(node, &KeyPair::from_pem(&key).unwrap());
    let cases = [
        ("node.pem", String::new(), "there is no certificate in it"),
        ("node.pem", key.clone(), "there is no certificate in it"),
        ("node.pem", VERSION_1.into(), "older than X.509 v3"),
        ("node.pem", certificate.replace("-----END", "END"), "it is cut off"),
        (
            "node.pem",
            certificate.replacen("CERTIFICATE-----", "CERTIFICATE", 1),
            "`-----BEGIN ..` is incomplete",
        ),
        ("node.pem", certificate.replacen('M', "!", 1), "it is damaged"),
        ("node.pem", authority.sign(&node(&[])).0, "belongs to the key in"),
        (
            "node.pem",
            Authority::new("test").sign_key(&node(&[]), &KeyPair::from_pem(&key).unwrap()),
            "has signed it",
        ),
        ("node.pem", sign(&for_servers), "`clientAuth`"),
        ("node.pem", sign(&node(&["urn:devts:node:7"])), "16 hexadecimal digits"),
        ("ca.pem", key.clone(), "there is no certificate in it"),
        ("ca.pem", Authority::new("other").pem(), "has signed it"),
        ("node.key", certificate.clone(), "there is no private key in it"),
        ("node.key", encrypted, "openssl pkey"),
        ("node.key", new_key().serialize_pem(), "belongs to the key in"),
        ("node.key", pem_key("MBwCAQAwDQYJKoZIhvcNAQEBBQAECDAGAgEAAgED"), "does not have 2048 to 8192 bits"),
        ("node.key", pem_key(SECP256K1), "a curve other than P-256"),
        ("node.key", pem_key(ED448), "of an unknown kind"),
    ];
    for (name, content, expected) in cases {
        files.write("ca.pem", authority.pem());
        files.write_node((certificate.clone(), key.clone()));
        files.load().unwrap();
        files.write(name, content);
        let error = files.load().unwrap_err().to_string();
        assert!(error.contains(expected) && error.contains(".pem: ") | error.contains(".key: "), "{error}");
        let secret = key.lines().nth(1).unwrap();
        assert!(!error.contains(secret), "the key is in {error}");
    }
    let missing =
        devts::security::Certificates::from_files("/no/ca.pem", "node.pem", "node.key").unwrap_err();
    assert!(missing.to_string().contains("/no/ca.pem: it cannot be read"), "{missing}");
}

// ---- renewal ----

/// Creates four simulated nodes, each with its own certificate files.
fn four_nodes(authority: &Authority) -> (World, SimCluster<Ledger>, Arc<Vec<Files>>) {
    let files: Arc<Vec<Files>> = Arc::new((0..4).map(|_| authority.files(&node(&[]))).collect());
    let world = World::new(1);
    let node_files = files.clone();
    let cluster = SimCluster::new(&world, 4, move |place| {
        devts::join(place.seeds(), Ledger::default()).security(node_files[place.node()].load().unwrap())
    });
    (world, cluster, files)
}

#[test]
fn certificate_authority_can_be_rotated_at_run_time() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    let (world, cluster, files) = four_nodes(&old);
    let seen = world.block_on(async {
        cluster.start_in_turn(0..3, Duration::from_secs(5)).await;
        for step in 0..3 {
            for files in &files[..3] {
                match step {
                    0 => files.write("ca.pem", old.pem() + &new.pem()),
                    1 => files.write_node(new.sign(&node(&[]))),
                    _ => files.write("ca.pem", new.pem()),
                }
            }
            world.sleep(Duration::from_secs(65)).await;
        }
        cluster.start(3).unwrap(); // still has a certificate from the old CA
        world.sleep(Duration::from_secs(5)).await;
        let refused = cluster.running().iter().filter(|node| node.view().len() == 1).count();
        files[3].write("ca.pem", new.pem());
        files[3].write_node(new.sign(&node(&[])));
        cluster.start_and_wait(3, Duration::from_secs(5)).await;
        let seen = |node: &devts::NodeHandle<Ledger>| (node.view().len(), node.counted().engine.failed);
        (refused, cluster.running().iter().map(seen).collect::<Vec<_>>())
    });
    assert_eq!(seen.unwrap(), (0, vec![(4, 0); 4]));
}

#[test]
fn invalid_renewal_keeps_the_previous_certificate() {
    let authority = Authority::new("test");
    let (world, cluster, files) = four_nodes(&authority);
    let seen = world.block_on(async {
        cluster.start_in_turn(0..3, Duration::from_secs(5)).await;
        files[0].write("node.pem", "");
        files[1].write("ca.pem", Authority::new("other").pem()); // not the certificate's issuer
        files[2].write_node(authority.sign(&node(&["urn:devts:node:000000000000beef"]))); // wrong id
        world.sleep(Duration::from_secs(65)).await;
        cluster.start_and_wait(3, Duration::from_secs(5)).await;
        let seen = |node: &devts::NodeHandle<Ledger>| {
            let counted = node.counted();
            (node.view().len(), counted.untrusted, counted.engine.refused)
        };
        cluster.running().iter().map(seen).collect::<Vec<_>>()
    });
    assert_eq!(seen.unwrap(), [(4, 0, 0); 4]);
}

#[test]
fn adding_a_ca_keeps_links_whose_certificates_have_expired() {
    let authority = Authority::new("test");
    let (world, cluster, files) = four_nodes(&authority);
    let mut short = node(&[]);
    short.not_after = rcgen::date_time_ymd(2026, 1, 1) + Duration::from_secs(60);
    let seen = world.block_on(async {
        for (node, files) in files[..3].iter().enumerate() {
            files.write_node(authority.sign(&short));
            cluster.start_and_wait(node, Duration::from_secs(5)).await;
        }
        world.sleep(Duration::from_secs(50)).await;
        for files in &files[..3] {
            files.write("ca.pem", Authority::new("other").pem() + &authority.pem());
        }
        world.sleep(Duration::from_secs(100)).await;
        let seen = |node: &devts::NodeHandle<Ledger>| {
            let counted = node.counted();
            (node.view().len(), counted.untrusted, counted.engine.failed)
        };
        cluster.running().iter().map(seen).collect::<Vec<_>>()
    });
    assert_eq!(seen.unwrap(), [(3, 0, 0); 3]);
}

/// Returns a certificate that is valid from `start` to `end`, in seconds since the simulation started.
fn valid_between(start: u64, end: u64) -> CertificateParams {
    let at = |second| date_time_ymd(2026, 1, 1) + Duration::from_secs(second);
    let mut params = node(&[]);
    (params.not_before, params.not_after) = (at(start), at(end));
    params
}

#[test]
fn expired_or_premature_renewal_does_not_replace_a_valid_certificate() {
    let authority = Authority::new("test");
    let ended = authority.below_until("ended", (2025, 6, 1));
    for renewed in
        [authority.sign(&expired()), authority.sign(&valid_between(3600, 7200)), ended.sign_chain(&node(&[]))]
    {
        let (world, cluster, files) = four_nodes(&authority);
        let seen = world.block_on(async {
            cluster.start_and_wait(0, Duration::from_secs(5)).await;
            files[0].write_node(renewed);
            world.sleep(Duration::from_secs(65)).await;
            cluster.start_and_wait(1, Duration::from_secs(5)).await;
            let seen = |node: &devts::NodeHandle<Ledger>| (node.view().len(), node.counted().untrusted);
            cluster.running().iter().map(seen).collect::<Vec<_>>()
        });
        assert_eq!(seen.unwrap(), [(2, 0); 2]);
    }
}

/// The new certificate becomes valid 100 s after it is written, and the old one expires about 100 s after
/// that.
#[test]
fn future_dated_certificate_is_used_once_it_becomes_valid() {
    let authority = Authority::new("test");
    let (world, cluster, files) = four_nodes(&authority);
    let seen = world.block_on(async {
        files[0].write_node(authority.sign(&valid_between(0, 200)));
        cluster.start_and_wait(0, Duration::from_secs(5)).await;
        files[0].write_node(authority.sign(&valid_between(105, 7200)));
        world.sleep(Duration::from_secs(295)).await;
        cluster.start_and_wait(1, Duration::from_secs(5)).await;
        cluster.running().iter().map(|node| (node.view().len(), node.counted().untrusted)).collect::<Vec<_>>()
    });
    assert_eq!(seen.unwrap(), [(2, 0); 2]);
}

/// Two nodes share certificate files, and the renewed certificate is only valid for one of them. Simulated
/// nodes have the ids 1, 2 and so on.
#[test]
fn renewed_certificate_is_checked_against_each_node_id() {
    let authority = Authority::new("test");
    let id = |node: usize| NodeId::new(1 + node as u64).unwrap();
    let urns = [0, 1].map(|node| format!("urn:devts:node:{}", id(node)));
    let files = authority.files(&node(&[&urns[0], &urns[1]]));
    let shared = files.load().unwrap();
    let other = authority.certificates(&node(&[]));
    let seen = with_world(1, async |world| {
        let cluster = SimCluster::new(world, 3, move |place| {
            let certificates = if place.node() < 2 { &shared } else { &other };
            devts::join(place.seeds(), Ledger::default()).security(certificates.clone())
        });
        cluster.start_in_turn(0..2, Duration::from_secs(5)).await;
        files.write_node(authority.sign(&node(&[&urns[0]])));
        world.sleep(Duration::from_secs(65)).await;
        cluster.start_and_wait(2, Duration::from_secs(5)).await;
        let seen = |node: &devts::NodeHandle<Ledger>| (node.view().len(), node.counted().engine.refused);
        cluster.running().iter().map(seen).collect::<Vec<_>>()
    });
    assert_eq!(seen, [(3, 0); 3]);
}
