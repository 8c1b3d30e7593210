//! The part of a blob that a client requests with `Range`.

use std::ops::Range;

use axum::http::{HeaderMap, header};

use crate::error::ApiError;

/// Returns the bytes that the client requests, or `None` for the whole blob. Ignores several ranges and other units, as HTTP
/// allows.
pub(super) fn requested_range(
    headers: &HeaderMap,
    etag: &str,
    size: u64,
) -> Result<Option<Range<u64>>, ApiError> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    // The client has a part of other content, so it needs the whole blob.
    if text(header::IF_RANGE).is_some_and(|known| known != etag) {
        return Ok(None);
    }
    let Some(range) = text(header::RANGE).and_then(parse_range) else {
        return Ok(None);
    };
    let range = match range {
        (Some(first), Some(last)) => first..size.min(last.saturating_add(1)),
        (Some(first), None) => first..size,
        (None, Some(count)) => size.saturating_sub(count)..size,
        (None, None) => return Ok(None),
    };
    if range.is_empty() {
        return Err(ApiError::NoSuchRange { size });
    }
    Ok(Some(range))
}

/// Parses `bytes=first-last`, where one of the numbers can be missing.
fn parse_range(text: &str) -> Option<(Option<u64>, Option<u64>)> {
    let (unit, range) = text.split_once('=')?;
    let (first, last) = range.trim().split_once('-')?;
    let number = |text: &str| {
        let text = text.trim();
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        if text.is_empty() { Some(None) } else { is_number.then(|| Some(text.parse().unwrap_or(u64::MAX))) }
    };
    let (first, last) = (number(first)?, number(last)?);
    let is_valid = unit.trim().eq_ignore_ascii_case("bytes")
        && first.is_none_or(|first| last.is_none_or(|last| first <= last));
    is_valid.then_some((first, last))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(range: &str, size: u64) -> Result<Option<Range<u64>>, ()> {
        let mut headers = HeaderMap::new();
        headers.insert(header::RANGE, range.parse().unwrap());
        requested_range(&headers, "\"x\"", size).map_err(|_| ())
    }

    #[test]
    fn ranges_are_cut_to_the_blob() {
        for (range, size, bytes) in [
            ("bytes=0-0", 10, 0..1),
            ("bytes=2-5", 10, 2..6),
            ("Bytes = 2-5 ", 10, 2..6),
            ("bytes=2-", 10, 2..10),
            ("bytes=-3", 10, 7..10),
            ("bytes=-300", 10, 0..10),
            ("bytes=9-99999999999999999999999", 10, 9..10),
        ] {
            assert_eq!(parsed(range, size), Ok(Some(bytes)), "{range}");
        }
    }

    #[test]
    fn range_outside_the_blob_is_an_error() {
        for (range, size) in [("bytes=10-", 10), ("bytes=10-12", 10), ("bytes=-0", 10), ("bytes=0-", 0)] {
            assert_eq!(parsed(range, size), Err(()), "{range} of {size}");
        }
    }

    #[test]
    fn everything_but_a_single_byte_range_is_ignored() {
        for range in
            ["bytes=0-1,3-4", "lines=1-2", "bytes=5-2", "bytes=-", "bytes=a-b", "bytes", "bytes=+1-2"]
        {
            assert_eq!(parsed(range, 10), Ok(None), "{range}");
        }
    }

    #[test]
    fn range_of_other_content_is_ignored() {
        let mut headers = HeaderMap::new();
        headers.insert(header::RANGE, "bytes=1-2".parse().unwrap());
        headers.insert(header::IF_RANGE, "\"y\"".parse().unwrap());
        assert!(matches!(requested_range(&headers, "\"x\"", 10), Ok(None)));
        assert!(matches!(requested_range(&headers, "\"y\"", 10), Ok(Some(range)) if range == (1..3)));
    }
}
