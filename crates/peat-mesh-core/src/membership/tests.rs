use std::sync::Arc;

use super::*;
use crate::id::NodeName;

fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

fn secret(byte: u8) -> String {
    Keyring::of_secret(&[byte; 32]).to_text().to_string()
}

fn keyring(lines: &str) -> Arc<Keyring> {
    Arc::new(Keyring::parse(lines).unwrap())
}

fn invitation(lines: &str) -> Invitation {
    keyring(lines).invite(&[7; 32], &name("v7"), MemberRights::ALL, Vec::new()).unwrap()
}

/// Returns how a node with a list judges the node `v7` with these lines.
fn admit(lines: &str, list: &MemberList) -> Result<MemberKind, ProofError> {
    let keys = NodeKeys::new(&keyring(lines), &name("v7"));
    let bytes = keys.greeting(&MemberList::new(&keyring(lines))).encode();
    let (header, body) = bytes.split_first_chunk().unwrap();
    assert_eq!(Greeting::body_bytes(header), Ok(body.len()));
    Ok(Greeting::decode(body).unwrap().admit(keys.endpoint_id(), list)?.record.kind())
}

#[test]
fn lines_are_read_as_people_paste_them() {
    for line in [secret(0xfb), invitation(&secret(1)).to_text().to_string()] {
        let (start, end) = line.split_at(20);
        for text in [
            format!("\u{feff}{line}\r\n\r\n"),
            format!("“{line}”"),
            format!("```\n{line}\n```"),
            format!("# from Anna\nexport PEAT_FORMATION_SECRET='{line}' # May"),
            format!("  PEAT_FORMATION_SECRET: \"{line}\""),
            format!("{start}\r\n  {end}"),
            format!("{start} {end}"),
            format!("{line}\nprevious:\n"),
        ] {
            assert_eq!(*keyring(&text).to_text(), line, "{text}");
        }
    }
    let both = format!("{}\nprevious:{}", secret(2), secret(1));
    assert_eq!(*keyring(&format!("previous: {}\n{}", secret(1), secret(2))).to_text(), both);
}

#[test]
fn only_wrapped_pieces_are_joined_to_a_secret() {
    let long = |bytes: usize| data_encoding::BASE64.encode(&vec![1; bytes]);
    for (bytes, width) in [(64, 64), (64, 76), (128, 64)] {
        let line = long(bytes);
        let pieces: Vec<_> = line.as_bytes().chunks(width).map(String::from_utf8_lossy).collect();
        assert_eq!(*keyring(&pieces.join("\n")).to_text(), line);
    }
    for text in [
        format!("{} prod", "0a".repeat(32)),
        format!("formation-secret {}", long(32)),
        format!("formation-secret {}", long(20)),
        format!("{}\n{}", long(48), long(48)),
        format!("{}\n{}", long(48), long(32)),
    ] {
        assert_eq!(Keyring::parse(&text).unwrap_err(), SecretError::Unmarked, "{text}");
    }
}

#[test]
fn mistakes_in_lines_have_their_cause() {
    let line = invitation(&secret(1)).to_text();
    for (text, error) in [
        (line[..line.len() - 4].to_owned(), SecretError::Invitation),
        (format!("{}\n{}", secret(2), secret(1)), SecretError::Unmarked),
        (format!("{}{}", secret(2), secret(1)), SecretError::Unmarked),
        (format!("{}\nrevoked:AAAA", secret(1)), SecretError::Revocation),
        ([1, 2, 3, 4].map(secret).join("\nprevious:"), SecretError::TooMany),
        ("some very long pass word here".to_owned(), SecretError::NotBase64),
        ("# nothing".to_owned(), SecretError::Empty),
    ] {
        assert_eq!(Keyring::parse(&text).unwrap_err(), error, "{text}");
    }
}

#[test]
fn last_line_is_the_identity_and_all_are_trusted() {
    let both = format!("{}\nprevious:{}", secret(2), secret(1));
    assert_eq!(keyring(&both).endpoint_of(&name("a")), keyring(&secret(1)).endpoint_of(&name("a")));
    let [old, new, other] = [1, 2, 3].map(|byte| MemberList::new(&keyring(&secret(byte))));
    assert_eq!([admit(&both, &old), admit(&both, &new)], [Ok(MemberKind::Secret), Ok(MemberKind::Secret)]);
    assert_eq!(admit(&both, &other), Err(ProofError::Secret));
    let line = invitation(&both).to_text();
    assert_eq!([admit(&line, &new), admit(&line, &old)], [Ok(MemberKind::Invited), Err(ProofError::Secret)]);
}

#[test]
fn revocation_wins_in_any_order() {
    let (authority, invited) = (keyring(&secret(1)), invitation(&secret(1)));
    let revoked = authority.revoke(&name("v7"), invited.record().key()).unwrap().remove(0);
    let from_file = MemberList::new(&keyring(&format!("{}\n{revoked}", secret(1))));
    for records in [[invited.record(), &revoked], [&revoked, invited.record()]] {
        let mut list = MemberList::new(&authority);
        records.into_iter().for_each(|record| _ = list.add(record));
        assert_eq!(admit(&invited.to_text(), &list), Err(ProofError::Revoked { name: name("v7") }));
        assert_eq!(list.hashes(), from_file.hashes());
    }
}

#[test]
fn node_with_the_secret_cannot_be_revoked() {
    let (authority, node) = (keyring(&secret(1)), name("v7"));
    let (key, mut list) = (authority.endpoint_of(&node), MemberList::new(&authority));
    assert_eq!(authority.revoke(&node, key), Err(SignError::HasSecret(node.clone())));
    list.add(&MemberRecord::sign(authority.newest(), MemberKind::Revoked, key, &node, MemberRights::ALL));
    assert_eq!(admit(&secret(1), &list), Ok(MemberKind::Secret));
}

#[test]
fn invitation_signs_no_record() {
    let (device, node) = (keyring(&invitation(&secret(1)).to_text()), name("v8"));
    assert!(!device.fits(&node));
    assert_eq!(device.revoke(&node, device.endpoint_of(&node)), Err(SignError::NoSecret));
    let forged = MemberRecord::sign(
        device.newest(),
        MemberKind::Invited,
        device.endpoint_of(&node),
        &node,
        MemberRights::ALL,
    );
    assert!(!MemberList::new(&device).add(&forged));
}

#[test]
fn greeting_with_one_secret_is_small() {
    let authority = keyring(&secret(1));
    let greeting = NodeKeys::new(&authority, &name("peat-mesh-0")).greeting(&MemberList::new(&authority));
    assert_eq!(greeting.encode().len(), 167);
}

#[test]
fn greeting_has_all_the_capabilities_of_version_0_7() {
    // Version 0.7 turns off each feature whose bit is missing, although our code no longer looks at single bits.
    let ring = keyring(&secret(1));
    let (keys, list) = (NodeKeys::new(&ring, &name("hub")), MemberList::new(&ring));
    for greeting in [keys.greeting(&list), keys.greeting_to_leaf(&list)] {
        assert_eq!(u64::from_be_bytes(*greeting.encode().last_chunk().unwrap()) & 0x1e5f_f71f, 0x1e5f_f71f);
    }
}

#[test]
fn member_without_a_capability_of_version_0_7_is_too_old() {
    let ring = keyring(&secret(1));
    let (keys, list) = (NodeKeys::new(&ring, &name("hub")), MemberList::new(&ring));
    let admit = |capabilities: u64, list: &MemberList| {
        let mut bytes = keys.greeting(&MemberList::new(&ring)).encode();
        *bytes.last_chunk_mut().unwrap() = capabilities.to_be_bytes();
        let greeting = Greeting::decode(&bytes[GREETING_HEADER_BYTES..]).unwrap();
        greeting.admit(keys.endpoint_id(), list).map(|admission| admission.capabilities)
    };
    assert_eq!(admit(u64::MAX, &list), Ok(Capabilities::ALL));
    for bit in (0..64).map(|bit| 1 << bit).filter(|bit| Capabilities::BASELINE.0 & bit != 0) {
        assert!(
            matches!(admit(!bit, &list), Err(ProofError::TooOld(record)) if record.key() == keys.endpoint_id())
        );
    }
    // A stranger learns nothing, and cannot get into the fleet view.
    assert_eq!(admit(0, &MemberList::new(&keyring(&secret(2)))), Err(ProofError::Secret));
}

#[test]
fn rights_survive_their_record() {
    let own = MemberRights::new("maps", "").unwrap().own("orders", &name("v7")).unwrap();
    for rights in
        [own.clone(), own.leaf(false), MemberRights::ALL.leaf(true), MemberRights::none().leaf(true)]
    {
        let invitation = keyring(&secret(1)).invite(&[7; 32], &name("v7"), rights.clone(), Vec::new());
        let record = MemberRecord::decode(invitation.unwrap().record().bytes()).unwrap();
        assert_eq!(record.rights(), &rights);
    }
}

#[test]
fn own_prefix_allows_only_the_ids_of_the_device() {
    let rights = MemberRights::new("orders/depot", "").unwrap().own("orders", &name("truck-7")).unwrap();
    let may = |doc: &str| {
        let doc = doc.parse().unwrap();
        (rights.may_read_document(&doc), rights.may_write_document(&doc))
    };
    assert_eq!(["orders/truck-7", "orders~/truck-7:1"].map(may), [(true, true); 2]);
    assert_eq!(["orders/depot:1", "_collections/orders"].map(may), [(true, false); 2]);
    assert_eq!(["orders/truck-70", "wages/truck-7"].map(may), [(false, false); 2]);
    assert!(rights.is_leaf() && !rights.are_one_way() && !rights.is_blind("orders"));
    assert_eq!(rights.held_prefixes("orders"), ["depot", "truck-7"]);
    assert!(MemberRights::none().own("orders", &name("north/truck-7")).is_err());
    assert!(MemberRights::new("orders/a:b", "").is_err());
}

#[test]
fn greeting_to_a_leaf_names_the_secrets_but_depends_on_no_record() {
    let (ring, mut list) = (keyring(&secret(1)), MemberList::new(&keyring(&secret(1))));
    let hub = NodeKeys::new(&ring, &name("hub"));
    let before = hub.greeting_to_leaf(&list);
    let invitation = ring.invite(&[7; 32], &name("v7"), MemberRights::ALL.leaf(true), Vec::new()).unwrap();
    assert!(list.add(invitation.record()));
    assert_eq!(hub.greeting_to_leaf(&list), before);
    let of_leaf = MemberList::new(&keyring(&invitation.to_text()));
    assert_eq!(before.admit(hub.endpoint_id(), &of_leaf).unwrap().lists.len(), 1);
}

#[test]
fn list_tells_which_records_an_earlier_clone_lacks() {
    let (ring, mut list) = (keyring(&secret(1)), MemberList::new(&keyring(&secret(1))));
    let invite =
        |number: u8| ring.invite(&[number; 32], &name(&format!("v{number}")), MemberRights::ALL, Vec::new());
    let records = Vec::from_iter((0..=100).map(|number| invite(number).unwrap().record().clone()));
    records[1..].iter().for_each(|record| assert!(list.add(record)));
    let earlier = list.clone();
    assert!(list.shares_records(&earlier));
    assert!(list.add(&records[0]) && !list.shares_records(&earlier));
    assert_eq!(Vec::from_iter(list.records_since(&earlier)), [&records[0]]);
    assert!(list.records().is_sorted_by_key(MemberRecord::key));
}
