//! Encodes frames.

use bytes::{BufMut, Bytes, BytesMut};

use super::{
    ChangesFrame, Frame, HEADER_BYTES, Hello, RangeGroup, RangeItems, WINDOW_SHIFT, Want, fleet, presence,
};
use crate::heads::ChangeHash;
use crate::index::fingerprints::{IdHash, Prefix, Summary};
use crate::scope::Collections;

impl Frame {
    /// Returns the encoded frame, with its header.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64);
        out.put_bytes(0, HEADER_BYTES);
        let kind = match self {
            Self::Hello(Hello { name, incarnation }) => {
                put_text(&mut out, name.as_str());
                out.put_u64(*incarnation);
                1
            }
            Self::Probe { round, all } => {
                out.put_u32(*round);
                put_summary(&mut out, all);
                2
            }
            Self::InStep { round } => {
                out.put_u32(*round);
                3
            }
            Self::Ranges(groups) => {
                put_ranges(&mut out, groups);
                4
            }
            Self::Items(ranges) => {
                put_items(&mut out, ranges);
                5
            }
            Self::Fetch(positions) => {
                put_var(&mut out, positions.len() as u64);
                for IdHash(position) in positions {
                    out.put_u128(*position);
                }
                6
            }
            Self::Want(wants) => {
                put_wants(&mut out, wants);
                7
            }
            Self::Changes(changes) => {
                put_changes(&mut out, changes);
                8
            }
            Self::Presence(records) => {
                presence::put_records(&mut out, records);
                9
            }
            Self::Rows(frame) => {
                frame.put(&mut out);
                frame.kind()
            }
            Self::Hubs(frame) => {
                frame.put(&mut out);
                frame.kind()
            }
            Self::Withdrawal(frame) => {
                frame.put(&mut out);
                frame.kind()
            }
            Self::Declined => return Self::Ranges(Vec::new()).encode(),
            Self::MembersEnd => return Self::Members(Vec::new()).encode(),
            Self::FleetWant => return Self::Fleet(Vec::new()).encode(),
            Self::Bridge => 20,
            Self::Mirror => 25,
            Self::Later { wants_newest } => {
                out.put_u8(u8::from(*wants_newest));
                72
            }
            Self::Fetching(node) => {
                out.put_slice(&node.0);
                75
            }
            Self::Enough => 73,
            Self::Full(is_full) => {
                out.put_u8(u8::from(*is_full));
                74
            }
            Self::Standing(hash) => {
                out.put_slice(hash);
                56
            }
            Self::Renew { within_ms } => {
                out.put_u32(*within_ms);
                57
            }
            Self::TryHubs(order) => {
                put_var(&mut out, order.len() as u64);
                out.put_slice(order);
                58
            }
            Self::HubsTried(result) => {
                put_var(&mut out, result.len() as u64);
                out.put_slice(result);
                59
            }
            Self::Share(state) => {
                out.put_u8(*state as u8);
                48
            }
            Self::Unverified { doc, markers } => {
                put_text(&mut out, doc.as_str());
                put_var(&mut out, markers.ids.len() as u64);
                markers.ids.iter().for_each(|id| out.put_slice(&id.actor()));
                out.put_u8(u8::from(markers.has_named));
                out.put_slice(&markers.named);
                52
            }
            Self::Fleet(reports) => {
                let has_details = reports.iter().any(|report| report.details.is_some());
                fleet::put_reports(&mut out, reports, has_details);
                26 + u8::from(has_details)
            }
            Self::MemberHashes(parts) => {
                put_var(&mut out, parts.len() as u64);
                for (part, hash) in parts {
                    out.put_u8(*part);
                    out.put_slice(hash);
                }
                23
            }
            Self::Members(records) => {
                put_var(&mut out, records.len() as u64);
                for record in records {
                    put_var(&mut out, record.len() as u64);
                    out.put_slice(record);
                }
                24
            }
            Self::PresenceOffer(versions) => {
                presence::put_offer(&mut out, versions);
                21
            }
            Self::PresenceWant(tags) => {
                presence::put_want(&mut out, tags);
                22
            }
            Self::Scope(scope) => {
                put_collections(&mut out, &scope.send);
                put_collections(&mut out, &scope.receive);
                11
            }
            Self::Gossip { is_large, bytes } => {
                out.put_u8(u8::from(*is_large));
                out.put_slice(bytes);
                10
            }
            Self::Confirm { id, doc, heads } => {
                out.put_u64(*id);
                put_text(&mut out, doc.as_str());
                put_hashes(&mut out, heads.as_slice());
                12
            }
            Self::Confirmed { id } => {
                out.put_u64(*id);
                13
            }
            Self::Far(frame) => {
                frame.put(&mut out);
                frame.kind()
            }
        };
        let body = (out.len() - HEADER_BYTES) as u32;
        out[0] = kind;
        out[2..HEADER_BYTES].copy_from_slice(&body.to_be_bytes());
        out.freeze()
    }
}

fn put_ranges(out: &mut BytesMut, groups: &[RangeGroup]) {
    put_var(out, groups.len() as u64);
    for group in groups {
        out.put_u8(group.prefix.depth() | group.window << WINDOW_SHIFT);
        put_first(out, group.prefix);
        let present = (0..16).filter(|number| group.parts[*number].is_some());
        out.put_u16(present.fold(0, |present, number| present | 1 << number));
        group.parts.iter().flatten().for_each(|part| out.put_slice(part));
    }
}

fn put_items(out: &mut BytesMut, ranges: &[RangeItems]) {
    put_var(out, ranges.len() as u64);
    for range in ranges {
        put_prefix(out, range.prefix);
        put_var(out, range.items.len() as u64);
        for (IdHash(position), digest) in &range.items {
            out.put_u128(*position);
            out.put_slice(&digest.0);
        }
    }
}

fn put_wants(out: &mut BytesMut, wants: &[Want]) {
    put_var(out, wants.len() as u64);
    for want in wants {
        put_text(out, want.doc.as_str());
        out.put_u8(want.stage as u8);
        put_hashes(out, want.heads.as_slice());
        put_hashes(out, &want.have);
    }
}

fn put_changes(out: &mut BytesMut, changes: &ChangesFrame) {
    out.put_u8(u8::from(changes.repair));
    put_var(out, changes.audience.len() as u64);
    for tag in &changes.audience {
        out.put_slice(&tag.0);
    }
    put_var(out, changes.documents.len() as u64);
    for (doc, chunks) in &changes.documents {
        put_text(out, doc.as_str());
        put_var(out, chunks.len() as u64);
        out.put_slice(chunks);
    }
}

/// Writes a prefix as its whole collection. Both ends know the prefixes from the records in the greetings.
fn put_collections(out: &mut BytesMut, collections: &Collections) {
    let names = collections.names();
    out.put_u8(u8::from(names.is_none()));
    let names = names.unwrap_or_default();
    put_var(out, names.len() as u64);
    names.iter().for_each(|name| put_text(out, name));
}

pub(super) fn put_hashes(out: &mut BytesMut, hashes: &[ChangeHash]) {
    put_var(out, hashes.len() as u64);
    for hash in hashes {
        out.put_slice(&hash.0);
    }
}

fn put_prefix(out: &mut BytesMut, prefix: Prefix) {
    out.put_u8(prefix.depth());
    put_first(out, prefix);
}

fn put_first(out: &mut BytesMut, prefix: Prefix) {
    let bytes = usize::from(prefix.depth()).div_ceil(2);
    out.put_slice(&prefix.first().0.to_be_bytes()[..bytes]);
}

pub(super) fn put_summary(out: &mut BytesMut, summary: &Summary) {
    put_var(out, summary.count);
    out.put_slice(&summary.fingerprint.0);
}

pub(super) fn put_text(out: &mut BytesMut, text: &str) {
    put_var(out, text.len() as u64);
    out.put_slice(text.as_bytes());
}

pub(super) fn put_var(out: &mut BytesMut, mut value: u64) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}
