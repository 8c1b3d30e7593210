//! The functions behind the fuzz targets. They panic if a property is violated.
//!
//! The targets in `fuzz/` only call these functions, so ordinary tests can replay the saved inputs. Reads past the end
//! of an input return 0.

mod chunks;
mod expressions;
mod frames;
mod groups;
mod handshake;
mod input;
mod members;
mod peers;
mod reconciliation;
mod recovery;

pub use chunks::chunks;
pub use expressions::{expressions, parse_expressions, parsed_bytes_max};
pub use frames::{allocated_bytes_max, frames};
pub use handshake::handshake;
pub use members::members;
pub use peers::peers;
pub use reconciliation::reconciliation;
pub use recovery::{Open, recovery};
