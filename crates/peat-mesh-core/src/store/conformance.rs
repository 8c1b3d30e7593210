//! Checks the contract of [`Store`]. Every store runs these checks, so that the simulator and a real disk behave alike.
//!
//! In: a function that opens an empty store. Out: a panic with the cause if the store breaks the contract.

mod changes;
mod documents;
mod indexes;
mod pages;
mod ranges;
mod removals;
pub(super) mod writes;

use super::Store;

/// A part of the contract, checked with an empty store.
type ContractCheck = fn(&dyn Store);

/// Checks a store against the contract. `open` is called many times and must return an empty store each time.
///
/// # Panics
/// When the store breaks the contract.
pub fn check(open: &mut dyn FnMut() -> Box<dyn Store>) {
    let checks = [
        documents::CHECKS,
        pages::CHECKS,
        changes::CHECKS,
        indexes::CHECKS,
        ranges::CHECKS,
        removals::CHECKS,
    ];
    for check in checks.into_iter().flatten() {
        let store = open();
        assert_eq!(store.last_seq().ok(), Some(0), "{store:?} is not empty");
        check(store.as_ref());
    }
}
