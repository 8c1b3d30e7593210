//! Limits for data from discovery sources. The core limits the number of peers and of their addresses.

/// Most metadata entries of a peer.
pub const METADATA_COUNT_MAX: usize = 32;
/// Longest key of a metadata entry, in bytes.
pub const METADATA_KEY_BYTES_MAX: usize = 64;
/// Longest value of a metadata entry, in bytes.
pub const METADATA_VALUE_BYTES_MAX: usize = 512;
/// Longest URL of a relay, in bytes.
pub const RELAY_URL_BYTES_MAX: usize = 512;

/// Most EndpointSlices that are used. Others are ignored, and the status reports that. By default, Kubernetes puts up to
/// 100 endpoints in a slice.
pub const SLICES_COUNT_MAX: usize = 128;
/// EndpointSlices that one request lists.
pub const SLICES_PER_PAGE_COUNT: u32 = 64;
/// Most endpoints of a slice that are used. Kubernetes allows no more.
pub const ENDPOINTS_PER_SLICE_COUNT_MAX: usize = 1_000;
/// Largest page of a list, or event of a watch, in bytes. A page of the largest slices has about a third of this.
pub const API_OBJECT_BYTES_MAX: usize = 64 << 20;
/// Longest label selector, in bytes.
pub const SELECTOR_BYTES_MAX: usize = 1_024;
/// Longest text of an API server that is shown in a message, in bytes.
pub const SERVER_MESSAGE_BYTES_MAX: usize = 300;
