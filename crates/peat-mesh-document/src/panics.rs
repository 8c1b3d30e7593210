//! Turns panics of libraries on corrupt or crafted bytes into errors.
//!
//! Automerge and redb panic on some invalid input. A panic hook can call [`is_expected`] to skip these panics,
//! because they are no bugs of this program.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

thread_local! {
    static DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// Returns whether this thread runs inside [`caught`], which handles panics.
#[must_use]
pub fn is_expected() -> bool {
    DEPTH.get() > 0
}

/// Runs `work` and catches its panic. After a panic, the caller must discard everything that `work` was changing.
///
/// # Errors
/// Returns the message of the panic.
pub fn caught<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    DEPTH.set(DEPTH.get() + 1);
    let done = catch_unwind(AssertUnwindSafe(work));
    DEPTH.set(DEPTH.get() - 1);
    done.map_err(|panic| {
        let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        text.or_else(|| panic.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "panic without a message".to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_its_message_and_is_expected_only_inside() {
        assert!(!is_expected());
        let inside = caught(|| caught(|| assert!(!is_expected(), "as {}", "foreseen")));
        assert_eq!(inside, Ok(Err("as foreseen".to_owned())));
        assert!(!is_expected());
        assert_eq!(caught(|| 7), Ok(7));
    }
}
