//! Decodes frames. Every length, count and field of a peer is checked before it is used.

use bytes::{Buf, Bytes, BytesMut};

use super::{
    ChangesFrame, Digest, Frame, HEADER_BYTES, Hello, RangeGroup, RangeItems, ShareState,
    UNVERIFIED_COUNT_MAX, WINDOW_SHIFT, WINDOWS, Want, WantStage, WireError, far, hubs, rows, withdrawn,
};
use crate::document::{MarkerId, UnverifiedMarkers};
use crate::heads::{ChangeHash, Heads};
use crate::id::{DocId, NodeName, NodeTag, check_collection};
use crate::index::fingerprints::{Fingerprint, IdHash, Prefix, Summary};
use crate::limits;
use crate::scope::{Collections, Scope};

const GOSSIP: u8 = 10;
const CONFIRM: u8 = 12;
const CONFIRMED: u8 = 13;

/// Splits a stream of bytes into frames.
#[derive(Debug)]
pub struct Decoder {
    frame_bytes_max: usize,
}

impl Default for Decoder {
    fn default() -> Self {
        Self::with_limit(limits::FRAME_BYTES_MAX)
    }
}

impl Decoder {
    /// Creates a decoder that refuses bodies longer than `frame_bytes_max`, for the handshake.
    #[must_use]
    pub fn with_limit(frame_bytes_max: usize) -> Self {
        Self { frame_bytes_max }
    }

    /// Returns the length of the body from a header.
    ///
    /// # Errors
    /// When the kind is unknown or the length exceeds the limit.
    pub fn body_bytes(&self, header: &[u8; HEADER_BYTES]) -> Result<usize, WireError> {
        if name(header[0]).is_none() || header[1] != 0 {
            return Err(WireError::UnknownKind { kind: header[0] });
        }
        let bytes = u32::from_be_bytes([header[2], header[3], header[4], header[5]]);
        let bytes_max = match header[0] {
            GOSSIP => self.frame_bytes_max.min(limits::GOSSIP_BYTES_MAX + 1),
            CONFIRM => self.frame_bytes_max.min(limits::CONFIRM_BYTES_MAX),
            CONFIRMED => 8,
            kind if far::KINDS.contains(&kind) => self.frame_bytes_max.min(far::BODY_BYTES_MAX),
            _ => self.frame_bytes_max,
        };
        if bytes as usize > bytes_max {
            return Err(WireError::TooLarge { bytes: bytes.into(), bytes_max });
        }
        Ok(bytes as usize)
    }

    /// Removes the first frame from `buffer`. Returns `None` until the whole frame has arrived.
    ///
    /// # Errors
    /// When the bytes are not a valid frame. The caller must close the connection then.
    pub fn take(&self, buffer: &mut BytesMut) -> Result<Option<Frame>, WireError> {
        let Some(header) = buffer.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let (kind, body) = (header[0], self.body_bytes(header)?);
        if buffer.len() < HEADER_BYTES + body {
            return Ok(None);
        }
        buffer.advance(HEADER_BYTES);
        Frame::decode(kind, buffer.split_to(body).freeze()).map(Some)
    }
}

impl Frame {
    /// Decodes the body of a frame.
    ///
    /// # Errors
    /// When the layout is wrong or a limit is exceeded.
    pub fn decode(kind: u8, body: Bytes) -> Result<Self, WireError> {
        let frame = name(kind).ok_or(WireError::UnknownKind { kind })?;
        let mut body = FrameBody { frame, rest: body };
        let decoded = match kind {
            1 => Self::Hello(body.hello()?),
            2 => Self::Probe { round: body.u32()?, all: body.summary()? },
            3 => Self::InStep { round: body.u32()? },
            4 => Self::Ranges(body.groups()?),
            5 => Self::Items(body.items()?),
            6 => Self::Fetch(body.list("positions", limits::ITEMS_PER_FRAME_MAX, 16, FrameBody::position)?),
            7 => Self::Want(body.list("wants", limits::ITEMS_PER_FRAME_MAX, 5, FrameBody::want)?),
            8 => Self::Changes(body.changes()?),
            9 => Self::Presence(body.records()?),
            GOSSIP => Self::Gossip { is_large: body.flag("large")?, bytes: body.rest() },
            CONFIRM => Self::Confirm { id: body.u64()?, doc: body.doc()?, heads: body.heads()? },
            CONFIRMED => Self::Confirmed { id: body.u64()? },
            kind if rows::KINDS.contains(&kind) => Self::Rows(body.rows(kind)?),
            kind if hubs::has_kind(kind) => Self::Hubs(body.hubs(kind)?),
            kind if withdrawn::KINDS.contains(&kind) => Self::Withdrawal(body.withdrawal(kind)?),
            20 => Self::Bridge,
            25 => Self::Mirror,
            72 => Self::Later { wants_newest: body.flag("wants newest")? },
            73 => Self::Enough,
            74 => Self::Full(body.flag("full")?),
            75 => Self::Fetching(NodeTag(body.array()?)),
            56 => Self::Standing(body.array()?),
            57 => Self::Renew { within_ms: body.u32()? },
            58 => Self::TryHubs(body.sized("order", limits::FRAME_BYTES_MAX)?),
            59 => Self::HubsTried(body.sized("result", limits::FRAME_BYTES_MAX)?),
            48 => Self::Share(match body.u8()? {
                0 => ShareState::Open,
                1 => ShareState::Refusing,
                2 => ShareState::Full,
                other => return Err(body.bad("state", other)),
            }),
            52 => Self::Unverified { doc: body.doc()?, markers: body.unverified()?.into() },
            26 | 27 => Self::Fleet(body.leaf_reports(kind == 27)?),
            21 => Self::PresenceOffer(body.presence_offer()?),
            22 => Self::PresenceWant(body.presence_want()?),
            23 => Self::MemberHashes(body.list("parts", limits::MEMBER_PARTS_COUNT.into(), 17, |body| {
                Ok((body.u8()?, body.array()?))
            })?),
            24 => {
                Self::Members(body.list("records", limits::MEMBERS_PER_FRAME_MAX, 64, FrameBody::member)?)
            }
            kind if far::KINDS.contains(&kind) => Self::Far(body.far(kind)?),
            _ => Self::Scope(Scope { send: body.collections()?, receive: body.collections()? }),
        };
        match decoded {
            _ if !body.rest.is_empty() => Err(WireError::Length { frame, what: "too long" }),
            Self::Ranges(groups) if groups.is_empty() => Ok(Self::Declined),
            Self::Members(records) if records.is_empty() => Ok(Self::MembersEnd),
            Self::Fleet(reports) if reports.is_empty() => Ok(Self::FleetWant),
            decoded => Ok(decoded),
        }
    }
}

/// Returns the name of a kind of frames; `None` for an unknown kind.
fn name(kind: u8) -> Option<&'static str> {
    Some(match kind {
        1 => "hello",
        2 => "probe",
        3 => "in-step",
        4 => "ranges",
        5 => "items",
        6 => "fetch",
        7 => "want",
        8 => "changes",
        9 => "presence",
        11 => "scope",
        GOSSIP => "gossip",
        CONFIRM => "confirm",
        CONFIRMED => "confirmed",
        kind if rows::KINDS.contains(&kind) => rows::name(kind),
        kind if hubs::has_kind(kind) => hubs::name(kind),
        kind if withdrawn::KINDS.contains(&kind) => withdrawn::name(kind),
        20 => "bridge",
        21 => "presence-offer",
        22 => "presence-want",
        23 => "member-hashes",
        24 => "members",
        25 => "mirror",
        26 | 27 => "fleet",
        48 => "share",
        52 => "unverified",
        56 => "standing",
        57 => "renew",
        58 => "try-hubs",
        59 => "hubs-tried",
        72 => "later",
        73 => "enough",
        74 => "full",
        75 => "fetching",
        kind if far::KINDS.contains(&kind) => far::name(kind),
        _ => return None,
    })
}

pub(super) struct FrameBody {
    frame: &'static str,
    rest: Bytes,
}

impl FrameBody {
    pub(super) fn bad(&self, field: &'static str, reason: impl ToString) -> WireError {
        WireError::Field { frame: self.frame, field, reason: reason.to_string() }
    }

    pub(super) fn take(&mut self, bytes: usize) -> Result<Bytes, WireError> {
        if self.rest.len() < bytes {
            return Err(WireError::Length { frame: self.frame, what: "too short" });
        }
        Ok(self.rest.split_to(bytes))
    }

    pub(super) fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.rest)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        // `take` would change a reference count twice for each byte of a number.
        let Some(&array) = self.rest.first_chunk() else {
            return Err(WireError::Length { frame: self.frame, what: "too short" });
        };
        self.rest.advance(N);
        Ok(array)
    }

    pub(super) fn u8(&mut self) -> Result<u8, WireError> {
        Ok(self.array::<1>()?[0])
    }

    pub(super) fn u32(&mut self) -> Result<u32, WireError> {
        Ok(u32::from_be_bytes(self.array()?))
    }

    pub(super) fn u64(&mut self) -> Result<u64, WireError> {
        Ok(u64::from_be_bytes(self.array()?))
    }

    pub(super) fn var(&mut self) -> Result<u64, WireError> {
        let mut value = 0u64;
        for shift in (0..63).step_by(7) {
            let byte = self.u8()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.bad("number", "longer than 9 bytes"))
    }

    /// Reads a count of items, each of which takes at least `bytes_min` of the remaining bytes.
    fn count(&mut self, field: &'static str, max: usize, bytes_min: usize) -> Result<usize, WireError> {
        let count = self.var()?;
        if count > max as u64 {
            return Err(self.bad(field, format!("count is {count}, at most {max} are allowed")));
        }
        let count = count as usize;
        if count * bytes_min > self.rest.len() {
            return Err(WireError::Length { frame: self.frame, what: "too short" });
        }
        Ok(count)
    }

    pub(super) fn list<T>(
        &mut self,
        field: &'static str,
        max: usize,
        bytes_min: usize,
        read: impl Fn(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let count = self.count(field, max, bytes_min)?;
        (0..count).map(|_| read(self)).collect()
    }

    pub(super) fn text(&mut self, field: &'static str, bytes_max: usize) -> Result<String, WireError> {
        String::from_utf8(self.sized(field, bytes_max)?.into()).map_err(|_| self.bad(field, "not UTF-8"))
    }

    fn member(&mut self) -> Result<Bytes, WireError> {
        self.sized("record", super::LIST_RECORD_BYTES_MAX)
    }

    pub(super) fn sized(&mut self, field: &'static str, bytes_max: usize) -> Result<Bytes, WireError> {
        let bytes = self.count(field, bytes_max, 1)?;
        self.take(bytes)
    }

    fn unverified(&mut self) -> Result<UnverifiedMarkers, WireError> {
        let ids = self.list("markers", UNVERIFIED_COUNT_MAX, 20, |body| {
            MarkerId::of_actor(&body.array::<20>()?).ok_or_else(|| body.bad("marker", "not the actor of one"))
        })?;
        Ok(UnverifiedMarkers { ids, has_named: self.flag("has named")?, named: self.rest() })
    }

    fn hello(&mut self) -> Result<Hello, WireError> {
        let name = self.text("name", limits::NODE_NAME_BYTES_MAX)?;
        let name = NodeName::new(&name).map_err(|error| self.bad("name", error))?;
        Ok(Hello { name, incarnation: self.u64()? })
    }

    pub(super) fn summary(&mut self) -> Result<Summary, WireError> {
        Ok(Summary { count: self.var()?, fingerprint: Fingerprint(self.array()?) })
    }

    fn prefix(&mut self) -> Result<Prefix, WireError> {
        let depth = self.u8()?;
        self.prefix_of(depth)
    }

    fn prefix_of(&mut self, depth: u8) -> Result<Prefix, WireError> {
        if depth > Prefix::DEPTH_MAX {
            return Err(self.bad("range", format!("depth is {depth}")));
        }
        let bytes = self.take(usize::from(depth).div_ceil(2))?;
        let mut first = [0; 16];
        first[..bytes.len()].copy_from_slice(&bytes);
        let first = IdHash(u128::from_be_bytes(first));
        let prefix = Prefix::of(first, depth);
        if prefix.first() == first { Ok(prefix) } else { Err(self.bad("range", "bits beyond its depth")) }
    }

    /// Checks that ranges are in order and do not overlap, so that a frame can request each document only once.
    fn rising(&self, prefixes: impl Iterator<Item = Prefix>) -> Result<(), WireError> {
        let mut last = None;
        for prefix in prefixes {
            if last.is_some_and(|last| prefix.first() <= last) {
                return Err(self.bad("range", "out of order or overlapping"));
            }
            last = Some(prefix.last());
        }
        Ok(())
    }

    fn groups(&mut self) -> Result<Vec<RangeGroup>, WireError> {
        let groups = self.list("ranges", limits::RANGES_PER_FRAME_MAX, 3, Self::group)?;
        self.rising(groups.iter().map(|group| group.prefix))?;
        Ok(groups)
    }

    fn group(&mut self) -> Result<RangeGroup, WireError> {
        let first = self.u8()?;
        let window = first >> WINDOW_SHIFT;
        if window >= WINDOWS {
            return Err(self.bad("window", window));
        }
        let prefix = self.prefix_of(first & ((1 << WINDOW_SHIFT) - 1))?;
        if prefix.depth() == Prefix::DEPTH_MAX {
            return Err(self.bad("range", "a single position cannot be split"));
        }
        let present = u16::from_be_bytes(self.array()?);
        let mut parts = [None; 16];
        for (number, part) in parts.iter_mut().enumerate() {
            if present & (1 << number) != 0 {
                *part = Some(self.array()?);
            }
        }
        Ok(RangeGroup { prefix, window, parts })
    }

    fn position(&mut self) -> Result<IdHash, WireError> {
        Ok(IdHash(u128::from_be_bytes(self.array()?)))
    }

    fn items(&mut self) -> Result<Vec<RangeItems>, WireError> {
        let ranges = self.list("ranges", limits::RANGES_PER_FRAME_MAX, 2, |body| {
            let prefix = body.prefix()?;
            let items = body.list("items", limits::ITEMS_PER_FRAME_MAX, 24, |body| {
                let position = body.position()?;
                if !prefix.contains(position) {
                    return Err(body.bad("position", "outside its range"));
                }
                Ok((position, Digest(body.array()?)))
            })?;
            Ok(RangeItems { prefix, items })
        })?;
        self.rising(ranges.iter().map(|range| range.prefix))?;
        Ok(ranges)
    }

    pub(super) fn doc(&mut self) -> Result<DocId, WireError> {
        let bytes_max = limits::COLLECTION_BYTES_MAX + "~/".len() + limits::DOCUMENT_ID_BYTES_MAX;
        let text = self.text("document", bytes_max)?;
        text.parse().map_err(|error| self.bad("document", error))
    }

    fn collections(&mut self) -> Result<Collections, WireError> {
        let is_all = match self.u8()? {
            0 => false,
            1 => true,
            other => return Err(self.bad("collections", other)),
        };
        let names = self.list("collections", limits::SCOPE_COLLECTIONS_COUNT_MAX, 2, |body| {
            let name = body.text("collection", limits::COLLECTION_BYTES_MAX)?;
            check_collection(&name).map_err(|error| body.bad("collection", error))?;
            Ok(name)
        })?;
        match (is_all, names.is_empty()) {
            (true, true) => Ok(Collections::All),
            (true, false) => Err(self.bad("collections", "all collections and a list of names")),
            (false, _) => Ok(Collections::Only(names.into_iter().collect())),
        }
    }

    fn hash(&mut self) -> Result<ChangeHash, WireError> {
        Ok(ChangeHash(self.array()?))
    }

    pub(super) fn heads(&mut self) -> Result<Heads, WireError> {
        self.list("heads", limits::HEADS_COUNT_MAX, 32, Self::hash).map(Heads::new)
    }

    fn want(&mut self) -> Result<Want, WireError> {
        let doc = self.doc()?;
        let stage = match self.u8()? {
            0 => WantStage::Heads,
            1 => WantStage::Have,
            2 => WantStage::Last,
            other => return Err(self.bad("stage", other)),
        };
        let heads = self.heads()?;
        let have = self.list("have", limits::HAVE_COUNT_MAX, 32, Self::hash)?;
        Ok(Want { doc, stage, heads, have })
    }

    fn changes(&mut self) -> Result<ChangesFrame, WireError> {
        let repair = self.flag("repair")?;
        let audience =
            self.list("audience", limits::AUDIENCE_COUNT_MAX, 8, |body| Ok(NodeTag(body.array()?)))?;
        let documents = self.list("documents", limits::CHANGES_PER_FRAME_MAX, 5, |body| {
            let doc = body.doc()?;
            let bytes = body.count("chunks", limits::FRAME_BYTES_MAX, 1)?;
            Ok((doc, body.take(bytes)?))
        })?;
        Ok(ChangesFrame { repair, audience, documents })
    }
}
