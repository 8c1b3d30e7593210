//! Limits that several routes share. A limit of one route is in the file of that route.

use rustix::process::{Resource, getrlimit};

/// Maximum number of event streams at the same time, SSE and WebSocket together.
pub(crate) const STREAMS_COUNT_MAX: usize = 1536;
/// Maximum number of WebSockets that wait for the token of their client.
pub(crate) const LOGINS_COUNT_MAX: usize = 256;
/// Maximum number of RxDB sockets that wait for a token. Their messages can be large.
pub(crate) const RXDB_LOGINS_COUNT_MAX: usize = 8;
/// Maximum number of clients that wait for sync at the same time.
pub(crate) const WAITS_COUNT_MAX: usize = 256;
/// Maximum number of imports and exports at the same time. Each uses up to 16 MiB of memory, and tables share more.
pub(crate) const BULK_COUNT_MAX: usize = 4;
/// Maximum number of blob uploads at the same time, resumable or not. Each holds a few pieces of up to 64 KiB.
pub(crate) const UPLOADS_COUNT_MAX: usize = 320;
/// Maximum number of further uploads in forms. The parser of each can hold 1 MiB.
pub(crate) const FORMS_COUNT_MAX: usize = 32;
/// Maximum number of blob downloads at the same time. Each uses up to 1 MiB of memory.
pub(crate) const DOWNLOADS_COUNT_MAX: usize = 64;
/// Longest time between the head of a request and the end of its body, in seconds.
pub(crate) const BODY_READ_SECS_MAX: u64 = 30;
/// Longest time without data during an upload, in seconds.
pub(crate) const BODY_STALL_SECS_MAX: u64 = 30;

/// Lowers a limit of uploads to an eighth of the open files that the process may have. Each upload has a file beside its socket, and
/// the store must still be able to open its own.
pub(crate) fn within_open_files(count_max: usize) -> usize {
    let allowed = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files / 8).ok());
    allowed.map_or(count_max, |allowed| allowed.min(count_max))
}
