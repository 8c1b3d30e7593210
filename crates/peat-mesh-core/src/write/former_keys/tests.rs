//! Who can add a key to the list, and what takes it out.

use super::KeyStanding::{Removed, Trusted};
use super::*;
use crate::store::MemoryStore;
use crate::write::DocumentWriter;

fn secret(number: u8) -> Keyring {
    Keyring::of_secret(&[number; 32])
}

fn key(number: u8) -> AuthorityKey {
    AuthorityKey::present(&secret(number)).next().unwrap()
}

/// Returns the list of a node after a start with this secret.
fn start(store: &MemoryStore, number: u8) -> BTreeMap<AuthorityKey, KeyStanding> {
    let keyring = secret(number);
    let keys = FormerKeys::read(store, &keyring).unwrap();
    keys.remember(store).unwrap();
    keys.iter().collect()
}

/// Gives a store the setting with which a secret seals an entry.
fn receive(store: &MemoryStore, sealer: u8, number: u8, standing: KeyStanding) {
    let (keyring, other) = (secret(sealer), MemoryStore::new());
    let mut keys = FormerKeys::read(&other, &keyring).unwrap();
    keys.add(key(number), standing);
    let mut writer = DocumentWriter::new(store, [sealer; 16]).unwrap();
    let outcomes = writer.run(store, keys.to_publish(&other).unwrap(), 1_000);
    assert!(matches!(&outcomes[..], [outcome] if outcome.result.is_ok()));
    assert!(keys.to_publish(store).unwrap().is_empty());
}

#[test]
fn node_keeps_its_own_and_its_received_keys_through_each_change_of_the_secret() {
    let store = MemoryStore::new();
    assert_eq!(start(&store, 2), BTreeMap::new());
    receive(&store, 2, 1, Trusted);
    start(&store, 3);
    assert_eq!(start(&store, 4), BTreeMap::from([1, 2, 3].map(|number| (key(number), Trusted))));
}

#[test]
fn neither_a_stranger_nor_a_former_secret_adds_or_removes_a_key() {
    let store = MemoryStore::new();
    start(&store, 1);
    start(&store, 2);
    receive(&store, 1, 8, Trusted);
    receive(&store, 9, 8, Trusted);
    receive(&store, 9, 1, Removed);
    assert_eq!(start(&store, 2), BTreeMap::from([(key(1), Trusted)]));
}

#[test]
fn removed_key_verifies_nothing_and_never_returns() {
    let (store, keyring) = (MemoryStore::new(), secret(2));
    let signature = secret(1).sign_statement(b"marker").unwrap();
    let verifies = || FormerKeys::read(&store, &keyring).unwrap().verifies(b"marker", &signature);
    start(&store, 1);
    assert!(verifies());
    receive(&store, 2, 1, Removed);
    assert!(!verifies());
    start(&store, 2);
    start(&store, 3);
    receive(&store, 3, 1, Trusted);
    assert_eq!(start(&store, 3)[&key(1)], Removed);
}
