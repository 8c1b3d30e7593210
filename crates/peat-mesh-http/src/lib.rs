//! The HTTP, SSE and WebSocket API of a node, and its web console. `/api/docs` of a node lists all routes.
//!
//! Programs depend on the crate `peat-mesh`, which re-exports this one with its feature `http`.
//!
//! Like any other program, this crate uses a node through its public API, so rights and rules are checked in one place. It also
//! uses a few hidden parts, to save copies, to count memory, and to stop with the node.

// Each module imports only from those in the groups after its own.
mod server;

mod routes;

mod console;
mod request;

mod state;

mod auth;

mod clients;
mod json;
mod response;

mod error;

mod headers;
mod limits;
mod spreadsheet;

#[cfg(test)]
mod tests;
mod values;
mod violations;

#[doc(hidden)]
pub use self::auth::rejections::REJECTIONS_TARGET;
pub use self::auth::{HttpAccess, Issuers, RoleRights};
#[doc(hidden)]
pub use self::request::deadlines::{check_age, check_ttl};
pub use self::server::{HttpListener, HttpServer, KeptPort};
pub use self::state::about::{LogTail, ShownSetting};
