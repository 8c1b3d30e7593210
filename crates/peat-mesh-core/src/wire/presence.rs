//! Encodes and decodes presence records.
//!
//! The kind of a link takes the lowest 4 bits of its round-trip time.

use std::net::{IpAddr, SocketAddr};

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::decode::FrameBody;
use super::encode::{put_text, put_var};
use crate::id::{Distance, EndpointId, NodeName, NodeTag};
use crate::limits;
use crate::presence::{
    Label, LinkKind, LinkPurpose, LinkReport, NodeRecord, PathKind, PathStats, RecordVersion,
};

/// Minimum size of a record, in bytes.
const RECORD_BYTES_MIN: usize = 52;
/// Minimum size of a link, in bytes.
const LINK_BYTES_MIN: usize = 13;
/// Minimum size of an offered version, in bytes.
const VERSION_BYTES_MIN: usize = 18;
/// The bits of a round-trip time that hold the kind of the link.
const KIND_MASK: u64 = 0b1111;

pub(super) fn put_records(out: &mut BytesMut, records: &[NodeRecord]) {
    put_var(out, records.len() as u64);
    for record in records {
        out.put_slice(&record.origin.0);
        put_text(out, record.name.as_str());
        put_text(out, record.role.as_str());
        put_text(out, record.version.as_str());
        put_version(out, record.stamp);
        out.put_u8(record.is_here.into());
        put_var(out, record.age_ms);
        put_var(out, record.uptime_ms);
        put_var(out, record.links_total);
        put_var(out, record.links.len() as u64);
        record.links.iter().for_each(|link| put_link(out, link, kind_mask(record.stamp)));
    }
}

pub(super) fn put_offer(out: &mut BytesMut, versions: &[(NodeTag, RecordVersion)]) {
    put_var(out, versions.len() as u64);
    for (tag, version) in versions {
        out.put_slice(&tag.0);
        put_version(out, *version);
    }
}

pub(super) fn put_want(out: &mut BytesMut, tags: &[NodeTag]) {
    put_var(out, tags.len() as u64);
    tags.iter().for_each(|tag| out.put_slice(&tag.0));
}

fn put_version(out: &mut BytesMut, version: RecordVersion) {
    put_var(out, version.epoch);
    out.put_u64(version.incarnation);
    put_var(out, version.sequence);
}

/// A node of 0.7 can pass on records whose incarnation has bits in its upper half. Their links have no kind, so all bits are the time.
fn kind_mask(stamp: RecordVersion) -> u64 {
    if stamp.incarnation >> 32 == 0 { KIND_MASK } else { 0 }
}

fn kind_of(bits: u64) -> LinkKind {
    let distances = [Distance::Unknown, Distance::Near, Distance::Far, Distance::Unknown];
    let purposes = [LinkPurpose::Open, LinkPurpose::Bridge, LinkPurpose::Gateway, LinkPurpose::Scoped];
    LinkKind { distance: distances[bits as usize % 4], purpose: purposes[bits as usize / 4 % 4] }
}

fn put_link(out: &mut BytesMut, LinkReport { peer, is_silent, measure, kind }: &LinkReport, mask: u64) {
    out.put_slice(&peer.0);
    out.put_u8((*is_silent).into());
    out.put_u8(measure.path as u8);
    match measure.address.map(|address| (address.ip(), address.port())) {
        None => out.put_u8(0),
        Some((IpAddr::V4(ip), port)) => {
            out.put_u8(4);
            out.put_slice(&ip.octets());
            out.put_u16(port);
        }
        Some((IpAddr::V6(ip), port)) => {
            out.put_u8(6);
            out.put_slice(&ip.octets());
            out.put_u16(port);
        }
    }
    let kind = kind.distance as u64 + 4 * kind.purpose as u64;
    put_var(out, (measure.rtt_us & !mask) | (kind & mask));
    put_var(out, measure.loss_per_mille.into());
}

impl FrameBody {
    pub(super) fn records(&mut self) -> Result<Vec<NodeRecord>, WireError> {
        self.list("records", limits::PRESENCE_RECORDS_PER_FRAME_MAX, RECORD_BYTES_MIN, Self::record)
    }

    pub(super) fn presence_offer(&mut self) -> Result<Vec<(NodeTag, RecordVersion)>, WireError> {
        let version = |body: &mut Self| Ok((NodeTag(body.array()?), body.record_version()?));
        self.list("versions", limits::PRESENCE_VERSIONS_PER_FRAME_MAX, VERSION_BYTES_MIN, version)
    }

    pub(super) fn presence_want(&mut self) -> Result<Vec<NodeTag>, WireError> {
        self.list("nodes", limits::PRESENCE_VERSIONS_PER_FRAME_MAX, 8, |body| Ok(NodeTag(body.array()?)))
    }

    fn record_version(&mut self) -> Result<RecordVersion, WireError> {
        let epoch = self.at_most("epoch", limits::PRESENCE_MS_MAX)?;
        let incarnation = u64::from_be_bytes(self.array()?);
        Ok(RecordVersion { epoch, incarnation, sequence: self.var()? })
    }

    fn record(&mut self) -> Result<NodeRecord, WireError> {
        let origin = EndpointId(self.array()?);
        let name = self.text("name", limits::NODE_NAME_BYTES_MAX)?;
        let name = NodeName::new(&name).map_err(|error| self.bad("name", error))?;
        let role = self.label("role")?;
        let version = self.label("version")?;
        let stamp = self.record_version()?;
        let is_here = self.flag("here")?;
        let age_ms = self.at_most("age", limits::PRESENCE_MS_MAX)?;
        let uptime_ms = self.at_most("uptime", limits::PRESENCE_MS_MAX)?;
        let links_total = self.var()?;
        let links = self.list("links", limits::LINKS_PER_RECORD_MAX, LINK_BYTES_MIN, |body| {
            body.link(kind_mask(stamp))
        })?;
        if links.windows(2).any(|pair| pair[0].peer >= pair[1].peer) {
            return Err(self.bad("link", "out of order or duplicate"));
        }
        if links_total < links.len() as u64 {
            return Err(self.bad("number of links", format!("{links_total}, but more links are listed")));
        }
        Ok(NodeRecord { origin, name, role, version, stamp, is_here, age_ms, uptime_ms, links_total, links })
    }

    fn link(&mut self, mask: u64) -> Result<LinkReport, WireError> {
        let peer = NodeTag(self.array()?);
        let is_silent = self.flag("silence")?;
        let path = match self.u8()? {
            0 => PathKind::Unknown,
            1 => PathKind::Direct,
            2 => PathKind::Relay,
            other => return Err(self.bad("path", other)),
        };
        let address = match self.u8()? {
            0 => None,
            4 => Some(SocketAddr::from((self.array::<4>()?, self.u16()?))),
            6 => Some(SocketAddr::from((self.array::<16>()?, self.u16()?))),
            other => return Err(self.bad("address", format!("unknown family {other}"))),
        };
        let rtt_us = self.at_most("round-trip time", u32::MAX.into())?;
        let loss_per_mille = self.at_most("loss", 1_000)? as u16;
        let measure = PathStats { path, address, rtt_us: rtt_us & !mask, loss_per_mille };
        Ok(LinkReport { peer, is_silent, measure, kind: kind_of(rtt_us & mask) })
    }

    fn u16(&mut self) -> Result<u16, WireError> {
        Ok(u16::from_be_bytes(self.array()?))
    }

    pub(super) fn flag(&mut self, field: &'static str) -> Result<bool, WireError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(self.bad(field, other)),
        }
    }

    fn label(&mut self, field: &'static str) -> Result<Label, WireError> {
        let text = self.text(field, limits::LABEL_BYTES_MAX)?;
        Label::new(&text).map_err(|error| self.bad(field, error))
    }

    fn at_most(&mut self, field: &'static str, max: u64) -> Result<u64, WireError> {
        let value = self.var()?;
        if value > max {
            Err(self.bad(field, format!("{value}, but at most {max} is allowed")))
        } else {
            Ok(value)
        }
    }
}
