//! Checks that no change of an invitation, a record or a greeting gives more than the secret has signed.

use std::sync::{Arc, LazyLock};

use data_encoding::BASE64URL_NOPAD;
use peat_mesh_core::membership::{
    FirstPeer, Greeting, Invitation, Keyring, MemberList, MemberRecord, MemberRights, NodeKeys,
};
use peat_mesh_core::{EndpointId, NodeName};

use super::groups::groups;
use super::input::Input;

/// An empty member list, an invitation of its secret, and the greeting of the invited node.
static ORIGINALS: LazyLock<(MemberList, Invitation, Vec<u8>)> = LazyLock::new(|| {
    let (secret, name) =
        (Arc::new(Keyring::of_secret(&[1; 32])), NodeName::new("vehicle-7").expect("a valid name"));
    let peers = vec![FirstPeer { name: name.clone(), address: "relay".to_owned(), keys: Vec::new() }];
    let rights = MemberRights::new("maps", "tracks").expect("valid rights");
    let invitation = secret.invite(&[2; 32], &name, rights, peers).expect("a secret can invite");
    let (device, list) =
        (Keyring::parse(&invitation.to_text()).expect("a valid line"), MemberList::new(&secret));
    let greeting = NodeKeys::new(&device, &name).greeting(&list).encode();
    (list, invitation, greeting)
});

/// Reads the input as a secret file, and as changes of an invitation, a record or a greeting. A first byte from 240 on selects
/// the messages of groups, which take longer.
///
/// # Panics
/// Panics if another record than the signed one is accepted, or if accepted lines do not survive printing.
pub fn members(data: &[u8]) {
    let (list, invitation, greeting) = &*ORIGINALS;
    let (mut input, signed) = (Input::new(data), invitation.record());
    let check_lines = |text: &str| {
        let Ok(keyring) = Keyring::parse(text) else { return };
        let again = Keyring::parse(&keyring.to_text()).expect("printed lines can be read");
        assert_eq!(again.to_text(), keyring.to_text());
        let keys = NodeKeys::new(&keyring, signed.name());
        if let Ok(admission) = keys.greeting(list).admit(keys.endpoint_id(), list) {
            assert!(admission.record == *signed || keyring.secrets().next().is_some());
        }
    };
    let kind = input.byte();
    match kind % 4 {
        _ if kind >= 240 => groups(&mut input),
        0 => check_lines(&String::from_utf8_lossy(data.get(1..).unwrap_or_default())),
        1 => {
            let bytes =
                BASE64URL_NOPAD.decode(&invitation.to_text().as_bytes()["peat1:".len()..]).expect("base64");
            // With a right checksum, the changes reach the fields.
            let mut bytes = changed(&bytes[..bytes.len() - 4], &mut input);
            bytes.extend(&blake3::hash(&bytes).as_bytes()[..4]);
            check_lines(&format!("peat1:{}", BASE64URL_NOPAD.encode(&bytes)));
        }
        2 => {
            if let Some(record) = MemberRecord::decode(&changed(signed.bytes(), &mut input)) {
                assert_eq!(list.clone().add(&record), record == *signed);
                assert_eq!(MemberRecord::parse(&record.to_string()), Some(record));
            }
        }
        _ => {
            let bytes = changed(greeting, &mut input);
            let Some((header, body)) = bytes.split_first_chunk() else { return };
            if let (Ok(_), Some(greeting)) = (Greeting::body_bytes(header), Greeting::decode(body)) {
                assert!(
                    greeting.clone().admit(EndpointId([3; 32]), list).is_err(),
                    "a copied greeting is refused"
                );
                assert!(
                    greeting
                        .admit(signed.key(), list)
                        .ok()
                        .is_none_or(|admission| admission.record == *signed)
                );
            }
        }
    }
}

/// Changes, inserts and removes bytes until the input ends.
pub(super) fn changed(original: &[u8], input: &mut Input<'_>) -> Vec<u8> {
    let mut bytes = original.to_vec();
    while !input.is_empty() && !bytes.is_empty() {
        let at = input.below(bytes.len());
        match input.byte() % 4 {
            0 => bytes.insert(at, input.byte()),
            1 => _ = bytes.remove(at),
            _ => bytes[at] ^= input.byte(),
        }
    }
    bytes
}
