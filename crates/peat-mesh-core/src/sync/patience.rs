//! How long a node waits for a peer. A slow link is not a dead one, so each wait for a response grows with the round trip.

/// Round trips that are added to a wait. QUIC sends a lost packet again after about one round trip, and once more after two
/// further ones, so this covers a packet that is lost twice.
const ROUND_TRIPS_COUNT: u64 = 4;
/// A longer round trip counts as this one, in milliseconds. Such measurements come from an outage, not from the link.
const ROUND_TRIP_MS_MAX: u64 = 5_000;

/// Returns how long to wait for a peer that would get `base_ms` on a link without delay. All times are in milliseconds.
#[must_use]
pub fn patience_ms(base_ms: u64, round_trip_ms: u64) -> u64 {
    base_ms + ROUND_TRIPS_COUNT * round_trip_ms.min(ROUND_TRIP_MS_MAX)
}
