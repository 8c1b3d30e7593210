//! When the document of a write expires: `?ttl=` and `?expires_at=`.

use std::time::{Duration, SystemTime};

use peat_mesh_core::document::parse_moment;
use peat_mesh_core::duration;
use peat_mesh_runtime::Write;
use utoipa::IntoParams;

use crate::error::ApiError;

/// Longest `ttl`, in days.
const TTL_DAYS_MAX: u64 = 36_500;

/// The deadline of a write, in the query.
#[derive(Debug, Clone, Copy, Default, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeadlineParams {
    /// Makes the document expire after this duration, such as `90s`, `10m`, `1h` or `30d`. Requires
    /// `history: latest`.
    #[param(value_type = Option<String>, pattern = "^[0-9]+(ms|s|m|h|d)?$")]
    ttl: Option<Duration>,
    /// Makes the document expire at this time (RFC 3339). Requires `history: latest`.
    #[param(value_type = Option<String>)]
    expires_at: Option<SystemTime>,
}

impl DeadlineParams {
    pub(crate) fn new(ttl: Option<&str>, expires_at: Option<&str>) -> Result<Self, ApiError> {
        if ttl.is_some() && expires_at.is_some() {
            return Err(ApiError::Malformed("set either ttl or expires_at".to_owned()));
        }
        Ok(Self { ttl: ttl.map(parse_ttl).transpose()?, expires_at: expires_at.map(parse_time).transpose()? })
    }

    pub(crate) fn add_to(self, write: Write) -> Write {
        match (self.ttl, self.expires_at) {
            (Some(ttl), _) => write.ttl(ttl),
            (_, Some(time)) => write.expires_at(time),
            _ => write,
        }
    }
}

pub(crate) fn parse_time(text: &str) -> Result<SystemTime, ApiError> {
    // In a query, the `+` of a time zone arrives as a space.
    let zoned = || text.rsplit_once(' ').and_then(|(time, zone)| parse_moment(&format!("{time}+{zone}")));
    let ms = parse_moment(text).or_else(zoned).ok_or_else(|| {
        ApiError::Malformed(format!(
            "expires_at is {text:?}, and must be a time such as 2030-01-31T23:59:59Z"
        ))
    })?;
    Ok(SystemTime::UNIX_EPOCH + Duration::from_millis(ms.max(0) as u64))
}

/// Parses a duration, or a number of seconds.
pub(crate) fn parse_ttl(text: &str) -> Result<Duration, ApiError> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    let ttl = if is_number { text.parse().ok().map(Duration::from_secs) } else { duration::parse(text) };
    ttl.filter(|ttl| !ttl.is_zero() && *ttl <= Duration::from_secs(TTL_DAYS_MAX * 86_400)).ok_or_else(|| {
        ApiError::Malformed(format!(
            "ttl is {text:?}, and must be a time such as 90s, 10m or 1h, from 1ms to {TTL_DAYS_MAX}d"
        ))
    })
}

/// Returns a `ttl` as a node prints it, or why a node refuses it. For the program; it changes without notice.
#[doc(hidden)]
pub fn check_ttl(text: &str) -> Result<String, String> {
    parse_ttl(text).map(print_ttl).map_err(|error| error.to_string())
}

/// Parses an age of a retention. It needs a unit, because `365` for days would delete after six minutes.
pub(crate) fn parse_age(name: &str, text: &str) -> Result<Duration, ApiError> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(TTL_DAYS_MAX * 86_400);
    duration::parse(text).filter(|age| allowed.contains(age)).ok_or_else(|| {
        ApiError::Malformed(format!(
            "{name} is {text:?}, and must be a time with a unit, such as 12h or 30d, from 1s to {TTL_DAYS_MAX}d"
        ))
    })
}

/// Works like [`check_ttl`] for an age of a retention.
#[doc(hidden)]
pub fn check_age(name: &str, text: &str) -> Result<String, String> {
    parse_age(name, text).map(print_ttl).map_err(|error| error.to_string())
}

/// Prints a time in the largest unit that needs no fraction.
pub(crate) fn print_ttl(ttl: Duration) -> String {
    duration::print(ttl.as_millis() as u64)
}
