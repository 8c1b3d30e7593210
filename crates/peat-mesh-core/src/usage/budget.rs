//! The monthly data budget of a group, as operators write it.

use crate::size;

/// The smallest budget, in bytes. Anything less is a typo, and 0 could be mistaken for "none".
const BUDGET_BYTES_MIN: u64 = 1_000;
/// The largest budget, in bytes. JavaScript represents this number exactly.
const BUDGET_BYTES_MAX: u64 = 1_000_000_000_000_000;

/// Returns the bytes of a budget.
///
/// # Errors
/// The cause, if the budget is too small or too large.
pub fn check(bytes: u64) -> Result<u64, String> {
    (BUDGET_BYTES_MIN..=BUDGET_BYTES_MAX).contains(&bytes).then_some(bytes).ok_or_else(|| {
        let [min, max] = [BUDGET_BYTES_MIN, BUDGET_BYTES_MAX].map(size::print);
        format!("a data budget must be from {min} to {max}; use `off` to remove it")
    })
}

/// Parses a budget such as `100MB` or `1.5GB`, and returns its bytes. `off` gives `None`.
///
/// # Errors
/// The cause, if the text is not a size with a unit, or [`check`] rejects it.
pub fn parse(text: &str) -> Result<Option<u64>, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("off") {
        return Ok(None);
    }
    let bytes = text.find(char::is_alphabetic).and_then(|end| {
        let (number, unit) = text.split_at(end);
        Some((number.trim_end().parse::<f64>().ok()? * size::unit_bytes(unit)? as f64).round() as u64)
    });
    check(bytes.ok_or("write a number with a unit, such as 100MB or 1.5GB, or `off` for no budget")?)
        .map(Some)
}
