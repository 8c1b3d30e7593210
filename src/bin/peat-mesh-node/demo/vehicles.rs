//! Vehicles that drive around. Each node writes the positions of its own ones, as the box in a vehicle would.

use std::f64::consts::TAU;
use std::time::Duration;

use peat_mesh::{Node, WriteError};
use serde_json::{Value, json};
use tokio::time::interval;

/// Time between two positions, in seconds.
pub(super) const STEP_SECS: u64 = 1;
/// Time for one round, in steps.
const ROUND_STEPS: u32 = 120;
/// Where the vehicles of each node drive: latitude and longitude.
const PLACES: [[(f64, f64); 3]; 3] = [
    [(50.11, 8.68), (50.00, 8.27), (49.87, 8.65)],
    [(48.14, 11.58), (48.37, 10.90), (49.45, 11.08)],
    [(52.52, 13.40), (51.05, 13.74), (51.34, 12.37)],
];

/// Returns the document of a vehicle that drives around a place, `speed` times in [`ROUND_STEPS`].
pub(super) fn position((lat, lon): (f64, f64), step: u32, speed: u32) -> Value {
    let angle = TAU * f64::from(step) / f64::from(ROUND_STEPS) * f64::from(speed);
    let rounded = |degrees: f64| (degrees * 10_000.0).round() / 10_000.0;
    let position =
        json!({ "lat": rounded(lat + 0.25 * angle.sin()), "lon": rounded(lon + 0.4 * angle.cos()) });
    json!({ "position": position, "heading": (360.0 - angle.to_degrees()).rem_euclid(360.0).round() })
}

/// Drives until the program ends, or a node cannot write.
pub(super) async fn drive(nodes: &[Node]) -> Result<(), WriteError> {
    let mut steps = interval(Duration::from_secs(STEP_SECS));
    for step in (0..ROUND_STEPS).cycle() {
        steps.tick().await;
        for (node, places) in nodes.iter().zip(PLACES) {
            let vehicles = node.collection::<Value>("vehicles")?;
            for (number, center) in (1..).zip(places) {
                let mut vehicle = position(center, step, number);
                vehicle["written_on"] = node.name().as_str().into();
                vehicles.put(&format!("{}-{number}", node.name()), &vehicle).await?;
            }
        }
    }
    Ok(())
}
