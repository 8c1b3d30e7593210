//! Waits for a condition that no event announces.

use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

/// Time limit of a single wait. A working node needs far less.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// The pause between two checks doubles from the first value to the second, so a long wait leaves the CPU to the nodes.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The result of one check of a condition.
pub trait Observation {
    type Value;

    /// Returns what the test waits for, or else what to print at the deadline.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Observation for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Observation for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Observation for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|seen| seen.to_string())
    }
}

/// Checks a condition until it holds, and returns its value. Panics after [`PATIENCE`].
#[track_caller]
pub fn until<O: Observation>(what: &str, condition: impl FnMut() -> O) -> O::Value {
    until_within(PATIENCE, what, condition)
}

/// Like [`until`], with another time limit.
#[track_caller]
pub fn until_within<O: Observation>(
    patience: Duration,
    what: &str,
    mut condition: impl FnMut() -> O,
) -> O::Value {
    let mut pauses = Pauses::new(patience);
    loop {
        match condition().into_result() {
            Ok(value) => return value,
            Err(seen) => thread::sleep(pauses.next(what, &seen)),
        }
    }
}

/// Like [`until`], but lets the other tasks of the test run during the pauses.
pub async fn until_async<O: Observation>(what: &str, mut condition: impl AsyncFnMut() -> O) -> O::Value {
    let mut pauses = Pauses::new(PATIENCE);
    loop {
        match condition().await.into_result() {
            Ok(value) => return value,
            Err(seen) => tokio::time::sleep(pauses.next(what, &seen)).await,
        }
    }
}

struct Pauses {
    deadline: Instant,
    next: Duration,
}

impl Pauses {
    fn new(patience: Duration) -> Self {
        Self { deadline: Instant::now() + patience, next: PAUSE_MIN }
    }

    #[track_caller]
    fn next(&mut self, what: &str, seen: &str) -> Duration {
        assert!(Instant::now() < self.deadline, "timeout: {what}\n{seen}");
        let pause = self.next;
        self.next = PAUSE_MAX.min(pause * 2);
        pause
    }
}
