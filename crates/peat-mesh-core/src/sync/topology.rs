//! Whom this node talks to: known peers, members, neighbors, hubs and leaves.

mod durations;
pub(super) mod hub_search;
pub(super) mod identity;
pub(super) mod invitation_refresh;
pub(super) mod leaves;
pub(super) mod neighbors;
pub(super) mod peers;
pub(super) mod presence;
pub(super) mod reporter;
pub(super) mod reports;
pub(super) mod retries;
pub(super) mod roster;
pub(super) mod sleep;
pub(super) mod standby;
pub(super) mod trying;
pub(super) mod uplink;
mod urgency;
