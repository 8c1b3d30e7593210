//! Random streams that do not influence each other.

use rand::SeedableRng;
use rand::rngs::StdRng;

/// Returns the random numbers of a seed for one purpose, such as a feature or a step.
///
/// Streams with different purposes are independent. Features therefore meet in all combinations, and removing a step or adding a
/// feature doesn't change what the others draw.
pub(crate) fn stream(seed: u64, purpose: impl std::fmt::Display) -> StdRng {
    StdRng::from_seed(*blake3::hash(format!("{seed} {purpose}").as_bytes()).as_bytes())
}
