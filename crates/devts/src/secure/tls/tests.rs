//! Tests of two TLS endpoints connected in memory, with fragmented or corrupted input.

use super::Tls;
use crate::secure::{Certificates, Fault, OwnCredential, Secure};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Generates a CA, a certificate and its key, and writes them to the files `ca`, `own` and `key` in a new
/// directory.
fn certificates(name: &str) -> (PathBuf, Certificates) {
    let directory = std::env::temp_dir().join(format!("devts-tls-{}-{name}", std::process::id()));
    let [authority, certificate, key] = ["ca", "own", "key"].map(|name| directory.join(name));
    let [root, own] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let root = rcgen::CertifiedIssuer::self_signed(params, root).unwrap();
    fs::create_dir_all(&directory).unwrap();
    fs::write(&authority, root.pem()).unwrap();
    fs::write(&certificate, rcgen::CertificateParams::default().signed_by(&own, &root).unwrap().pem())
        .unwrap();
    fs::write(&key, own.serialize_pem()).unwrap();
    (directory, Certificates::from_files(authority, certificate, key).unwrap())
}

fn secured(files: &Certificates) -> Secure {
    let machine = devts_sim::World::new(1).machine("n1");
    Secure::with_certificates(files.clone(), devts_proto::NodeId::new(1).unwrap(), Arc::new(machine))
}

/// Returns TLS settings with a certificate from a newly generated CA.
fn certified() -> Secure {
    let (directory, files) = certificates("damaged");
    fs::remove_dir_all(directory).unwrap();
    secured(&files)
}

fn ends() -> [Tls; 2] {
    let secure = Secure::with_keys(crate::secure::Keyring::generate().unwrap().parse().unwrap());
    [secure.dial(), secure.accept()]
}

/// Takes the ciphertext that an endpoint wants to write.
fn written(end: &mut Tls) -> Vec<u8> {
    let bytes = end.unwritten().to_vec();
    end.advance(bytes.len());
    bytes
}

/// Feeds `bytes` to an endpoint in chunks of at most `chunk_len`, as the driver does. Returns the plaintext.
fn receive(end: &mut Tls, bytes: &[u8], chunk_len: usize) -> Result<Vec<u8>, Fault> {
    let mut all = Vec::new();
    for piece in bytes.chunks(chunk_len) {
        let mut received = [end.partial(), piece].concat();
        let mut plain = vec![0; received.len()];
        let len = end.receive(&mut received, &mut plain)?;
        all.extend_from_slice(&plain[..len]);
    }
    Ok(all)
}

/// Returns the offset after the first `number` records. It has to be parsed, because signatures vary in
/// length.
fn record_end(bytes: &[u8], number: usize) -> Option<usize> {
    (0..number).try_fold(0, |start, _| {
        let length = bytes.get(start + 3..start + 5)?;
        Some(start + 5 + usize::from(u16::from_be_bytes([length[0], length[1]])))
    })
}

/// Exchanges bytes between the two endpoints until neither has anything left to write.
fn exchange([sender, receiver]: &mut [Tls; 2], chunk_len: usize) {
    while !sender.unwritten().is_empty() || !receiver.unwritten().is_empty() {
        let bytes = written(sender);
        assert!(receive(receiver, &bytes, chunk_len).unwrap().is_empty());
        let bytes = written(receiver);
        assert!(receive(sender, &bytes, chunk_len).unwrap().is_empty());
    }
}

#[test]
fn handshake_and_data_survive_arbitrary_fragmentation() {
    let long: Vec<u8> = (0..100_000u32).map(|number| (number >> 3) as u8).collect();
    for chunk_len in [1, 7, 1000, 1 << 20] {
        let mut ends = ends();
        exchange(&mut ends, chunk_len);
        assert!(ends.iter().all(Tls::is_open));
        let [sender, receiver] = &mut ends;
        sender.encrypt(&[b"ab", &long, b"", b"c"]).unwrap();
        let bytes = written(sender);
        assert_eq!(receive(receiver, &bytes, chunk_len).unwrap(), [b"ab", &long[..], b"c"].concat());
        assert!(receiver.partial().is_empty() && sender.output.memory.capacity() > long.len());
        // A partially received record must not block sending in the other direction.
        sender.encrypt(&[b"more"]).unwrap();
        let bytes = written(sender);
        assert!(sender.output.memory.is_empty(), "an idle link keeps no memory");
        assert!(receive(receiver, &bytes[..9], chunk_len).unwrap().is_empty());
        receiver.encrypt(&[b"answer"]).unwrap();
        let answer = written(receiver);
        assert_eq!(receive(sender, &answer, chunk_len).unwrap(), b"answer");
        assert_eq!(receive(receiver, &bytes[9..], chunk_len).unwrap(), b"more");
    }
}

#[test]
fn corrupted_handshake_fails_without_panic() {
    let mut rng_state = 1u64;
    let mut random_below = |below: usize| {
        rng_state = rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (rng_state >> 33) as usize % below
    };
    let secure =
        [Secure::with_keys(crate::secure::Keyring::generate().unwrap().parse().unwrap()), certified()];
    for round in 0..600 {
        let mut sender = secure[random_below(2)].dial();
        let mut receiver = secure[random_below(2)].accept();
        let chunk_len = [1, 50, 1 << 20][random_below(3)];
        let mut has_failed = false;
        if round % 2 == 1 {
            let hello = written(&mut sender);
            has_failed = receive(&mut receiver, &hello, chunk_len).is_err(); // fails if only one end uses certificates
            std::mem::swap(&mut sender, &mut receiver);
        }
        let mut bytes = written(&mut sender);
        let at = random_below(bytes.len());
        match random_below(3) {
            0 => bytes[at] ^= 1 << random_below(8),
            1 => drop(bytes.splice(at..at, [random_below(256) as u8; 3])),
            _ => drop(bytes.drain(at..(at + 1 + random_below(40)).min(bytes.len()))),
        }
        let result = receive(&mut receiver, &bytes, chunk_len);
        assert!(result.is_ok() || !receiver.is_open(), "round {round}: {result:?}");
        let answer = written(&mut receiver);
        if !has_failed {
            let _either = receive(&mut sender, &answer, chunk_len);
        }
    }
}

#[test]
fn oversized_handshake_is_rejected() {
    let [_, mut accepting] = ends();
    // Announce a 60 KiB handshake message, and send it in 16 KiB records.
    let mut record = vec![0x16, 3, 1, 0x40, 0];
    record.extend([1, 0, 0xF0, 0]);
    record.resize(5 + 0x4000, 0);
    let error = receive(&mut accepting, &record.repeat(3), 1 << 20).unwrap_err();
    assert_eq!(error, Fault::Broken("the handshake is too long".into()));
}

#[test]
fn adding_ca_does_not_break_pending_handshake() {
    let (directory, files) = certificates("added");
    let (other_directory, _) = certificates("another");
    let mut secure = secured(&files);
    let mut ends = [secure.dial(), secure.accept()];
    let hello = written(&mut ends[0]);
    receive(&mut ends[1], &hello, 1 << 20).unwrap();
    let both = [other_directory.join("ca"), directory.join("ca")]
        .map(|file| fs::read_to_string(file).unwrap())
        .concat();
    fs::write(directory.join("ca"), both).unwrap();
    files.reload().unwrap();
    assert_eq!(secure.refresh(), Ok(true));
    exchange(&mut ends, 1 << 20);
    assert!(ends.iter().all(|end| end.is_open() && secure.still_trusts(end)));
    fs::remove_dir_all(directory).unwrap();
    fs::remove_dir_all(other_directory).unwrap();
}

/// Makes the server distrust the client's CA in the middle of the handshake. The test is repeated for each
/// record of the client's final flight.
#[test]
fn removed_ca_is_distrusted_at_any_point_of_handshake() {
    let (dialling, dialling_files) = certificates("dialling");
    let (accepting, accepting_files) = certificates("accepting");
    let own = fs::read_to_string(accepting.join("ca")).unwrap();
    let both = fs::read_to_string(dialling.join("ca")).unwrap() + &own;
    fs::write(dialling.join("ca"), &both).unwrap();
    dialling_files.reload().unwrap();
    let mut client = secured(&dialling_files);
    Arc::make_mut(&mut client.client).max_fragment_size = Some(64);
    let mut opened = 0;
    for records in 1.. {
        fs::write(accepting.join("ca"), &both).unwrap();
        accepting_files.reload().unwrap();
        let mut server = secured(&accepting_files);
        let mut sender = client.dial();
        let mut receiver = server.accept();
        receive(&mut receiver, &written(&mut sender), 1 << 20).unwrap();
        receive(&mut sender, &written(&mut receiver), 1 << 20).unwrap();
        let last = written(&mut sender);
        let Some(at) = record_end(&last, records) else { break };
        receive(&mut receiver, &last[..at], 1 << 20).unwrap();
        fs::write(accepting.join("ca"), &own).unwrap();
        accepting_files.reload().unwrap();
        assert_eq!(server.refresh(), Ok(true));
        match receive(&mut receiver, &last[at..], 1 << 20) {
            Ok(_) => assert!(receiver.is_open() && !server.still_trusts(&receiver)),
            Err(fault) => assert_eq!(fault, Fault::Stranger),
        }
        opened += usize::from(receiver.is_open());
    }
    assert!(opened > 1, "the signature arrives after the certificate");
    fs::remove_dir_all(dialling).unwrap();
    fs::remove_dir_all(accepting).unwrap();
}

#[test]
fn a_node_warns_before_its_certificate_expires() {
    let (directory, files) = certificates("expiring");
    let OwnCredential::Certificate(end) = secured(&files).proof() else { panic!("expected a certificate") };
    let day = Duration::from_secs(86_400);
    let warning = |now| secured(&files).expiry(now).unwrap_or_default();
    assert_eq!(warning(end - 8 * day), "");
    assert!(warning(end - 6 * day).contains("expires at 4096-01-01"), "{}", warning(end - 6 * day));
    assert!(warning(end + day).contains("expired at 4096-01-01"));
    fs::remove_dir_all(directory).unwrap();
}
