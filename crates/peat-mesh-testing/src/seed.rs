//! The seed of a test with random requests and faults.

/// Prints and returns the value of `SEED`. Without this variable, each run has the same seed.
pub fn seed() -> u64 {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().expect("SEED is a number"));
    println!("SEED={seed}");
    seed
}
