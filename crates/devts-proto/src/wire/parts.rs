//! Encodings shared by several frames: positions, addresses, membership claims, reports and type entries.

use crate::claim::{Claim, Report, Sight, TypeEntry};
use crate::codec::{CodecError, Reader, put_bytes, put_life, put_varint};
use crate::config::{MAX_INFO, MAX_NAME};
use crate::id::{Life, NodeId};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Encoded size of a position: a `Life` and a sequence number.
pub(super) const POSITION: usize = 24;
/// Maximum length of an event type name.
const MAX_TYPE_NAME: usize = 64;
/// Minimum size of a claim: `Life`, incarnation, revision, flags, IPv4 address and two empty strings.
const MIN_CLAIM_LEN: usize = 16 + 4 + 4 + 1 + 7 + 1 + 1;
/// Minimum size of a type entry: a one-letter name, version, schema fingerprint and codec.
const MIN_ENTRY_LEN: usize = 2 + 2 + 8 + 1;

const LEFT: u8 = 1;
const READY: u8 = 2;

pub(super) fn put_u64s(out: &mut Vec<u8>, numbers: &[u64]) {
    numbers.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
}

pub(super) fn u64s<const N: usize>(r: &mut Reader) -> Result<[u64; N], CodecError> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = r.u64()?;
    }
    Ok(numbers)
}

/// Reads a flags byte, and rejects any bit that is not in `known`.
pub(super) fn flags(r: &mut Reader, known: u8, field: &'static str) -> Result<u8, CodecError> {
    let flags = r.u8()?;
    if flags & !known == 0 { Ok(flags) } else { Err(CodecError::Invalid(field)) }
}

pub(super) fn put_option(out: &mut Vec<u8>, number: Option<u32>) {
    out.push(u8::from(number.is_some()));
    if let Some(number) = number {
        out.extend_from_slice(&number.to_le_bytes());
    }
}

pub(super) fn option(r: &mut Reader, field: &'static str) -> Result<Option<u32>, CodecError> {
    Ok(if flags(r, 1, field)? == 1 { Some(r.u32()?) } else { None })
}

/// Appends a node id, or zero for `None`.
pub(super) fn put_node(out: &mut Vec<u8>, node: Option<NodeId>) {
    put_u64s(out, &[node.map_or(0, NodeId::get)]);
}

/// Reads a node id, where zero means `None`.
pub(super) fn node(r: &mut Reader) -> Result<Option<NodeId>, CodecError> {
    Ok(NodeId::new(r.u64()?))
}

pub(super) fn put_position(out: &mut Vec<u8>, origin: Life, number: u64) {
    put_life(out, origin);
    put_u64s(out, &[number]);
}

pub(super) fn position(r: &mut Reader) -> Result<(Life, u64), CodecError> {
    Ok((r.life()?, r.u64()?))
}

/// Appends a count, followed by up to `max` items taken from `positions`.
pub(super) fn put_positions(
    out: &mut Vec<u8>,
    positions: &mut impl ExactSizeIterator<Item = (Life, u64)>,
    max: usize,
) {
    let count = positions.len().min(max);
    put_varint(out, count as u64);
    positions.take(count).for_each(|(origin, number)| put_position(out, origin, number));
}

pub(super) fn positions(r: &mut Reader, field: &'static str) -> Result<Vec<(Life, u64)>, CodecError> {
    let count = r.count(usize::MAX, POSITION, field)?;
    repeated(r, count, position)
}

/// Reads `count` items. The caller has checked the count against the length of the input.
fn repeated<T>(
    r: &mut Reader,
    count: usize,
    item: impl Fn(&mut Reader) -> Result<T, CodecError>,
) -> Result<Vec<T>, CodecError> {
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        items.push(item(r)?);
    }
    Ok(items)
}

pub(super) fn nodes(r: &mut Reader, field: &'static str) -> Result<Vec<NodeId>, CodecError> {
    let count = r.count(usize::MAX, 8, field)?;
    repeated(r, count, Reader::node)
}

/// Appends an address, or a zero byte for `None`.
pub(super) fn put_optional_address(out: &mut Vec<u8>, address: Option<SocketAddr>) {
    match address {
        Some(address) => put_address(out, address),
        None => out.push(0),
    }
}

pub(super) fn optional_address(r: &mut Reader) -> Result<Option<SocketAddr>, CodecError> {
    match r.u8()? {
        0 => Ok(None),
        family => address_of(family, r).map(Some),
    }
}

/// Appends the IP version (4 or 6), the address in network byte order, and the port. An IPv6 scope is
/// omitted, since it is only meaningful locally.
pub(super) fn put_address(out: &mut Vec<u8>, address: SocketAddr) {
    match address.ip() {
        IpAddr::V4(ip) => {
            out.push(4);
            out.extend_from_slice(&ip.octets());
        }
        IpAddr::V6(ip) => {
            out.push(6);
            out.extend_from_slice(&ip.octets());
        }
    }
    out.extend_from_slice(&address.port().to_le_bytes());
}

pub(super) fn address(r: &mut Reader) -> Result<SocketAddr, CodecError> {
    let family = r.u8()?;
    address_of(family, r)
}

fn address_of(family: u8, r: &mut Reader) -> Result<SocketAddr, CodecError> {
    let ip = match family {
        4 => IpAddr::V4(Ipv4Addr::from(octets::<4>(r)?)),
        6 => IpAddr::V6(Ipv6Addr::from(octets::<16>(r)?)),
        _ => return Err(CodecError::Invalid("address family")),
    };
    Ok(SocketAddr::new(ip, r.u16()?))
}

fn octets<const N: usize>(r: &mut Reader) -> Result<[u8; N], CodecError> {
    let mut octets = [0; N];
    octets.copy_from_slice(&r.take(N)?);
    Ok(octets)
}

pub(super) fn put_claim(out: &mut Vec<u8>, claim: &Claim) {
    debug_assert!(
        claim.kind.len() <= MAX_NAME && claim.info.len() <= MAX_INFO,
        "kind or info of the claim is too long"
    );
    put_life(out, claim.life);
    out.extend_from_slice(&claim.incarnation.to_le_bytes());
    out.extend_from_slice(&claim.revision.to_le_bytes());
    out.push(if claim.left { LEFT } else { 0 } | if claim.ready { READY } else { 0 });
    put_address(out, claim.address);
    put_bytes(out, claim.kind.as_bytes());
    put_bytes(out, &claim.info);
}

fn claim(r: &mut Reader) -> Result<Claim, CodecError> {
    let life = r.life()?;
    let incarnation = r.u32()?;
    let revision = r.u32()?;
    let flags = flags(r, LEFT | READY, "claim flags")?;
    Ok(Claim {
        life,
        incarnation,
        revision,
        left: flags & LEFT != 0,
        ready: flags & READY != 0,
        address: address(r)?,
        kind: r.string(MAX_NAME, "kind")?,
        // Copy the info. A membership claim is long-lived, and a slice would keep the whole receive buffer
        // alive.
        info: Bytes::copy_from_slice(&r.bytes(MAX_INFO, "info")?),
    })
}

pub(super) fn claims(r: &mut Reader, max: usize) -> Result<Vec<Claim>, CodecError> {
    let count = r.count(max, MIN_CLAIM_LEN, "claim count")?;
    repeated(r, count, claim)
}

/// Minimum size of a report: flags, one `Life` and a number, with the other `Life` taken from the previous
/// report.
const MIN_REPORT_LEN: usize = 1 + 16 + 1;

const SIGHT: u8 = 3;
/// Flag: the observer is the same as in the previous report.
const SAME_OBSERVER: u8 = 4;
/// Flag: the subject and its incarnation number are the same as in the previous report.
const SAME_SUBJECT: u8 = 8;

/// Appends a report, omitting the subject or observer if it repeats the previous report's. After a partition
/// there are hundreds of reports about the same members.
pub(super) fn put_report(out: &mut Vec<u8>, before: Option<&Report>, report: &Report) {
    let subject = |report: &Report| (report.subject, report.incarnation);
    let same = match before {
        Some(before) if subject(before) == subject(report) => SAME_SUBJECT,
        Some(before) if before.observer == report.observer => SAME_OBSERVER,
        _ => 0,
    };
    out.push(report.sight as u8 | same);
    if same != SAME_OBSERVER {
        put_life(out, report.observer);
    }
    put_varint(out, report.number);
    if same != SAME_SUBJECT {
        put_life(out, report.subject);
        out.extend_from_slice(&report.incarnation.to_le_bytes());
    }
}

fn report(r: &mut Reader, before: Option<&Report>) -> Result<Report, CodecError> {
    let flags = flags(r, SIGHT | SAME_OBSERVER | SAME_SUBJECT, "report flags")?;
    let sight = Sight::from_number(flags & SIGHT).ok_or(CodecError::Invalid("sight"))?;
    let same = match (flags & !SIGHT, before) {
        (0, _) => None,
        (SAME_OBSERVER | SAME_SUBJECT, Some(before)) => Some(before),
        _ => return Err(CodecError::Invalid("report flags")),
    };
    let observer = match same {
        Some(before) if flags & SAME_OBSERVER != 0 => before.observer,
        _ => r.life()?,
    };
    let number = r.varint()?;
    let (subject, incarnation) = match same {
        Some(before) if flags & SAME_SUBJECT != 0 => (before.subject, before.incarnation),
        _ => (r.life()?, r.u32()?),
    };
    if observer.node == subject.node {
        return Err(CodecError::Invalid("observer"));
    }
    Ok(Report { observer, number, subject, incarnation, sight })
}

pub(super) fn reports(r: &mut Reader, max: usize) -> Result<Vec<Report>, CodecError> {
    let count = r.count(max, MIN_REPORT_LEN, "report count")?;
    let mut reports: Vec<Report> = Vec::with_capacity(count);
    for _ in 0..count {
        reports.push(report(r, reports.last())?);
    }
    Ok(reports)
}

pub(super) fn put_entry(out: &mut Vec<u8>, entry: &TypeEntry) {
    debug_assert!(is_type_name(entry.name.as_bytes()), "invalid type name {:?}", entry.name);
    put_bytes(out, entry.name.as_bytes());
    out.extend_from_slice(&entry.version.to_le_bytes());
    put_u64s(out, &[entry.shape]);
    out.push(entry.codec);
}

fn entry(r: &mut Reader) -> Result<TypeEntry, CodecError> {
    let name = r.string(MAX_TYPE_NAME, "type name")?;
    if !is_type_name(name.as_bytes()) {
        return Err(CodecError::Invalid("type name"));
    }
    Ok(TypeEntry { name, version: r.u16()?, shape: r.u64()?, codec: r.u8()? })
}

pub(super) fn entries(r: &mut Reader, max: usize) -> Result<Vec<TypeEntry>, CodecError> {
    let count = r.count(max, MIN_ENTRY_LEN, "type count")?;
    repeated(r, count, entry)
}

fn is_type_name(name: &[u8]) -> bool {
    let is_letter = |byte: &u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'.' | b'-');
    (1..=MAX_TYPE_NAME).contains(&name.len()) && name.iter().all(is_letter)
}
