//! Measures a hub with thousands of leaves.
//!
//! A real leaf takes 14 MB and 14 threads, so 10,000 of them fit no ordinary machine. A leaf of the *swarm* is a task of the bench
//! instead. It has the real core, transport and keys, but a store in memory, and neither HTTP nor blobs. The hub is the real program.
//! The scenario `swarm-compare` checks that the hub gets the same packets from both kinds of leaves.

mod cgroup;
mod compare;
mod connected;
mod crowd;
mod device;
mod hub;
mod leaf;
mod link;
mod namespace;
mod sleeping;

pub(crate) use compare::run as compare;
pub(crate) use connected::run as connected;
pub(crate) use namespace::enter as enter_namespace;
pub(crate) use sleeping::run as sleeping;

/// The collection without history into which each leaf writes its position. The id is the name of the leaf.
const POSITIONS: &str = "positions";
/// The collection with history into which the hub writes the orders of each leaf.
const ORDERS: &str = "orders";
/// The site of all leaves. The hub has another one, so the sessions are far, like those of real devices.
const LEAF_SITE: &str = "road";
const MIB: f64 = 1024.0 * 1024.0;

fn leaf_name(index: usize) -> String {
    format!("van-{index}")
}

/// Returns the id of an order. The orders of a leaf have numbers from 1.
fn order_id(leaf: &str, number: u64) -> String {
    format!("{leaf}:{number}")
}

/// Returns a position of about 100 bytes. The positions of a leaf have numbers from 1.
fn position(number: u64) -> serde_json::Value {
    let step = number as f64 / 1_000.0;
    serde_json::json!({
        "number": number, "lat": 50.110_924 + step, "lon": 8.682_127 + step, "speed": 47.5, "heading": 270, "state": "driving",
    })
}
