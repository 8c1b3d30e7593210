//! What a leaf tells its hub about itself, and its encoding.
//!
//! ```text
//! store, files, disk: { used: var, limit: var }, flags: u8, n: var, n × { kind: text, detail: text },
//! m: var, m × { collection: text, documents: var }, policies: setting, take: setting, host: text,
//! usage: { day: var, today, month: { sent: var, received: var }, daily bytes + 1: var }, own sync interval in ms: var,
//! forecast: { resource: text, seconds until full + 1: var, warns: u8 }
//! ```
//!
//! A limit of 0 stands for none. A setting is `is known: u8, text`. The flags, from the lowest bit: refuses writes, has a host,
//! has a usage, has an interval, has a forecast, expired writes are replaced.

use std::fmt;
use std::time::Duration;

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::decode::FrameBody;
use super::encode::{put_text, put_var};
use crate::id::check_collection;
use crate::index::blob_refs::Policies;
use crate::limits;
use crate::take::Take;
use crate::usage::{ByteCount, UsageReport};

/// Longest text about a problem or the end of a connection, in bytes.
pub(super) const DETAIL_BYTES_MAX: usize = 300;
/// Longest name of a resource or of a kind of problem, in bytes.
const KIND_BYTES_MAX: usize = 32;
/// A longer setting counts as unknown, in bytes.
const SETTING_BYTES_MAX: usize = 2_048;
/// Most problems, and most collections with stranded writes, that a leaf names.
const LISTED_COUNT_MAX: usize = 16;

/// The state of a leaf that its hub cannot see in the session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeafHealth {
    /// The store of its documents.
    pub store: SpaceUse,
    /// Its blobs.
    pub files: SpaceUse,
    /// The file system of its data folder.
    pub disk: SpaceUse,
    /// Whether its store is full or fails.
    pub refuses_writes: bool,
    /// What is wrong at present.
    pub problems: Vec<DeviceProblem>,
    /// Its writes that no hub takes any more.
    pub stranded: Vec<StrandedWrites>,
    /// Which blobs it fetches; `None` if that is not known.
    pub policies: Option<Policies>,
    /// Which collections it keeps; `None` if that is not known.
    pub take: Option<Take>,
    /// What it calls its machine; `None` if that is not known.
    pub host: Option<HostName>,
    /// What it has sent and received; `None` if that is not known.
    pub usage: Option<UsageReport>,
    /// The sync interval that is set on the device, in milliseconds. With 0 it stays connected, and with `None` its group decides.
    pub own_interval_ms: Option<u64>,
    /// The resource that it will run out of first; `None` if that is not known.
    pub forecast: Option<SpaceForecast>,
    /// Whether it reports expired writes, and each of them has been replaced by a newer write, or has only just expired.
    pub are_expired_writes_replaced: bool,
}

/// The most urgent entry in a device's own forecast of its space.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceForecast {
    /// The name of the resource, such as `disk` or `memory`. Newer devices can have further names.
    pub resource: String,
    /// Roughly how long until the resource runs out. It is `None` if the data isn't growing, or the device
    /// hasn't measured its growth yet.
    pub full_in: Option<Duration>,
    /// Whether the device warns that an operator should act now.
    pub has_warning: bool,
}

impl SpaceForecast {
    #[doc(hidden)]
    #[must_use]
    pub fn new(resource: &str, full_in: Option<Duration>, has_warning: bool) -> Self {
        let full_in = full_in.map(|time| Duration::from_secs(time.as_secs()));
        Self { resource: shortened(resource, KIND_BYTES_MAX), full_in, has_warning }
    }
}

/// What a device calls its machine. Nothing proves it, so it is only for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostName(Box<str>);

impl HostName {
    /// Longest host name, in bytes. Linux has the same limit.
    pub(crate) const BYTES_MAX: usize = 64;

    /// Cuts a longer name, and puts `?` for each character that is not printable ASCII. Returns `None` for an empty name.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let printable = |letter: char| if letter.is_ascii_graphic() || letter == ' ' { letter } else { '?' };
        let name = String::from_iter(text.trim().chars().take(Self::BYTES_MAX).map(printable));
        (!name.is_empty()).then(|| Self(name.into()))
    }

    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// How much of some space is used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceUse {
    /// The used bytes.
    pub bytes: u64,
    /// The size or limit in bytes, or `None` if there is none.
    pub bytes_max: Option<u64>,
}

/// Something that is wrong on a device.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeviceProblem {
    /// The part that it concerns, such as `store`. Newer devices can have further kinds.
    pub kind: String,
    /// A human-readable description of the cause.
    pub detail: String,
}

/// The documents of a collection that a device has written, that no hub has confirmed, and that it may no longer send.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StrandedWrites {
    /// The name of the collection.
    pub collection: String,
    /// Number of documents, including deleted ones.
    pub documents: u64,
}

impl fmt::Display for StrandedWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { collection, documents } = self;
        let plural = if *documents == 1 { "" } else { "s" };
        write!(
            f,
            "no hub has confirmed {documents} document{plural} of {collection}, which the invitation does not let the device send"
        )
    }
}

impl SpaceUse {
    #[doc(hidden)]
    #[must_use]
    pub fn new(bytes: u64, bytes_max: Option<u64>) -> Self {
        Self { bytes, bytes_max }
    }

    /// Returns the used part, from 0 to 100; `None` without a limit.
    #[doc(hidden)]
    #[must_use]
    pub fn percent(self) -> Option<u8> {
        let percent = (u128::from(self.bytes) * 100).checked_div(self.bytes_max?.into())?;
        Some(percent.min(100) as u8)
    }
}

impl DeviceProblem {
    /// The kind for writes that have expired before a hub got them.
    #[doc(hidden)]
    pub const EXPIRED_WRITES: &str = "expired_writes";
    /// The kind for a ttl below twice the sync interval.
    #[doc(hidden)]
    pub const SHORT_TTL: &str = "short_ttl";

    #[doc(hidden)]
    #[must_use]
    pub fn new(kind: &str, detail: &str) -> Self {
        Self { kind: shortened(kind, KIND_BYTES_MAX), detail: shortened(detail, DETAIL_BYTES_MAX) }
    }
}

pub(super) fn shortened(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

/// A frame has room for 63 bits.
pub(super) fn put_number(out: &mut BytesMut, number: u64) {
    put_var(out, number.min(i64::MAX as u64));
}

impl LeafHealth {
    /// Returns whether two healths differ in more than the numbers of their usage, which change all the time.
    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        let without_numbers =
            |it: &Self| Self { usage: it.usage.map(|_| UsageReport::default()), ..it.clone() };
        self != other && without_numbers(self) != without_numbers(other)
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        for space in [self.store, self.files, self.disk] {
            put_number(out, space.bytes);
            put_number(out, space.bytes_max.unwrap_or(0));
        }
        let flags = [
            self.refuses_writes,
            self.host.is_some(),
            self.usage.is_some(),
            self.own_interval_ms.is_some(),
            self.forecast.is_some(),
            self.are_expired_writes_replaced,
        ];
        out.put_u8(flags.into_iter().rfold(0, |higher, flag| higher << 1 | u8::from(flag)));
        put_var(out, self.problems.len().min(LISTED_COUNT_MAX) as u64);
        for problem in self.problems.iter().take(LISTED_COUNT_MAX) {
            put_text(out, &problem.kind);
            put_text(out, &problem.detail);
        }
        put_var(out, self.stranded.len().min(LISTED_COUNT_MAX) as u64);
        for stranded in self.stranded.iter().take(LISTED_COUNT_MAX) {
            put_text(out, &stranded.collection);
            put_number(out, stranded.documents);
        }
        for setting in
            [self.policies.as_ref().map(Policies::to_string), self.take.as_ref().map(Take::to_string)]
        {
            let setting = setting.filter(|text| text.len() <= SETTING_BYTES_MAX);
            out.put_u8(setting.is_some().into());
            put_text(out, &setting.unwrap_or_default());
        }
        if let Some(host) = &self.host {
            put_text(out, host.as_str());
        }
        if let Some(UsageReport { day, today, month, daily_bytes }) = self.usage {
            let daily = daily_bytes.map_or(0, |bytes| bytes.saturating_add(1));
            for number in [day.into(), today.sent, today.received, month.sent, month.received, daily] {
                put_number(out, number);
            }
        }
        if let Some(interval_ms) = self.own_interval_ms {
            put_number(out, interval_ms);
        }
        if let Some(SpaceForecast { resource, full_in, has_warning }) = &self.forecast {
            put_text(out, resource);
            put_number(out, full_in.map_or(0, |time| time.as_secs().saturating_add(1)));
            out.put_u8((*has_warning).into());
        }
    }
}

impl FrameBody {
    pub(super) fn leaf_health(&mut self) -> Result<LeafHealth, WireError> {
        let (store, files, disk) = (self.space_use()?, self.space_use()?, self.space_use()?);
        let flags = self.u8()?;
        if flags >> 6 != 0 {
            return Err(self.bad("flags", flags));
        }
        let [refuses_writes, has_host, has_usage, has_interval, has_forecast, are_expired_writes_replaced] =
            [1, 2, 4, 8, 16, 32].map(|bit| flags & bit != 0);
        Ok(LeafHealth {
            store,
            files,
            disk,
            refuses_writes,
            problems: self.list("problems", LISTED_COUNT_MAX, 2, |body| {
                let kind = body.text("kind", KIND_BYTES_MAX)?;
                Ok(DeviceProblem { kind, detail: body.text("detail", DETAIL_BYTES_MAX)? })
            })?,
            stranded: self.list("stranded", LISTED_COUNT_MAX, 2, |body| {
                let collection = body.text("collection", limits::COLLECTION_BYTES_MAX)?;
                check_collection(&collection).map_err(|error| body.bad("collection", error))?;
                Ok(StrandedWrites { collection, documents: body.var()? })
            })?,
            // A newer leaf can have a value that this version does not know.
            policies: self.setting()?.and_then(|text| Policies::parse(&text).ok()),
            take: self.setting()?.and_then(|text| text.parse().ok()),
            host: if has_host { HostName::new(&self.text("host", HostName::BYTES_MAX)?) } else { None },
            usage: has_usage.then(|| self.usage_report()).transpose()?,
            own_interval_ms: has_interval.then(|| self.var()).transpose()?,
            forecast: has_forecast.then(|| self.space_forecast()).transpose()?,
            are_expired_writes_replaced,
        })
    }

    fn space_forecast(&mut self) -> Result<SpaceForecast, WireError> {
        Ok(SpaceForecast {
            resource: self.text("resource", KIND_BYTES_MAX)?,
            full_in: self.var()?.checked_sub(1).map(Duration::from_secs),
            has_warning: self.choice("warns", [false, true])?,
        })
    }

    fn usage_report(&mut self) -> Result<UsageReport, WireError> {
        let day = self.var()?;
        Ok(UsageReport {
            day: u32::try_from(day).map_err(|_| self.bad("day", day))?,
            today: ByteCount { sent: self.var()?, received: self.var()? },
            month: ByteCount { sent: self.var()?, received: self.var()? },
            daily_bytes: self.var()?.checked_sub(1),
        })
    }

    fn space_use(&mut self) -> Result<SpaceUse, WireError> {
        Ok(SpaceUse { bytes: self.var()?, bytes_max: Some(self.var()?).filter(|bytes| *bytes > 0) })
    }

    fn setting(&mut self) -> Result<Option<String>, WireError> {
        let is_known = self.choice("is known", [false, true])?;
        Ok(is_known.then_some(self.text("setting", SETTING_BYTES_MAX)?))
    }
}
