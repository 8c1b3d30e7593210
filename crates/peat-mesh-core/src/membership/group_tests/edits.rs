//! Edits at hubs that are apart, removed groups, and the order to remove data.

use super::*;

fn reads(collections: &str) -> GroupEdit {
    GroupEdit { read: Some(collections.to_owned()), ..GroupEdit::default() }
}

fn dials(address: &str) -> GroupEdit {
    GroupEdit {
        hubs: Some(vec![HubAddress { name: name("hub"), address: address.to_owned() }]),
        ..GroupEdit::default()
    }
}

fn van_with_proved_address() -> (MemberList, TestLeaf) {
    let (mut hub, leaf) = one_van();
    set_group(&mut hub, "vans", &dials("a:1"));
    let mut result = hub.trial_order(leaf.key()).unwrap().known;
    result.note(0, true);
    let note = hub.note_trial(leaf.key(), result, 50);
    add(&mut hub, note);
    (hub, leaf)
}

#[test]
fn concurrent_edits_merge_by_part_in_any_order() {
    let (hub, _) = one_van();
    // With clocks that are behind, all edits get one version, and the content decides.
    for step_ms in [0, 10] {
        let edits = [reads("a"), reads("b"), dials("a:1"), dials("b:1")].into_iter().zip(1..);
        let edits =
            Vec::from_iter(edits.map(|(edit, at)| hub.set_group("vans", &edit, at * step_ms).unwrap()));
        let orders = (0..256).map(|number| [0, 2, 4, 6].map(|shift| (number >> shift) % 4));
        let mut hashes = Vec::new();
        for order in orders.filter(|order| (0..4).all(|it| order.contains(&it))) {
            let mut list = hub.clone();
            order.into_iter().for_each(|number: usize| add(&mut list, edits[number].clone()));
            let group = list.group("vans").unwrap();
            assert_eq!([&group.read.to_string(), &group.hubs[0].address], ["b", "b:1"], "{order:?}");
            assert_eq!(
                Vec::from_iter(edits.iter().map(|it| list.has_overridden(&it[0]))),
                [true, false, true, false]
            );
            hashes.push(list.hashes().to_vec());
        }
        hashes.dedup();
        assert_eq!(hashes.len(), 1);
    }
}

#[test]
fn record_of_another_secret_gives_no_part_to_a_merge() {
    let (mut hub, _) = one_van();
    let before = hub.group("vans").cloned();
    add(&mut hub, start(&[5], None).set_group("vans", &dials("thief:1"), 99).unwrap());
    assert_eq!(hub.group("vans").cloned(), before);
}

#[test]
fn leaf_revives_no_right_of_a_removed_group() {
    let (hub, mut leaf) = one_van();
    assert_eq!(hub.remove_group("vans", 9), Err(GroupError::InUse(name("vans"))));
    let mut restored = start(&[1], None);
    set_group(&mut restored, "vans", &edit("orders", ""));
    let records = restored.remove_group("vans", 9).unwrap();
    add(&mut restored, records);
    assert_eq!(start(&[2], Some(&start(&[2, 1], Some(&restored)))).listed_group("vans"), None);
    let mut again = restored.clone();
    set_group(&mut again, "vans", &GroupEdit::default());
    assert!(again.listed_group("vans").is_some());

    leaf.ask(&mut restored).unwrap();
    assert_eq!(leaf.kept.present_rights(), MemberRights::none().leaf(true));
    assert!(restored.listed_group("vans").is_some());
}

#[test]
fn order_to_remove_data_covers_no_later_edit_and_no_later_leaf() {
    let (mut hub, leaf) = one_van();
    let spared = |hub: &MemberList| hub.spared_from_removal(leaf.key()).map(|it| it.to_string());
    set_group(&mut hub, "vans", &reads("depots,wages"));
    let apart = hub.set_group("vans", &reads("maps"), 99).unwrap();
    set_group(&mut hub, "vans", &reads("depots"));
    assert_eq!(spared(&hub), None);
    set_group(&mut hub, "vans", &GroupEdit { removes_data: true, ..GroupEdit::default() });
    for edit in [reads("prices"), dials("a:1"), reads(""), edit("", "")] {
        set_group(&mut hub, "vans", &edit);
        assert_eq!(spared(&hub).unwrap(), "depots,orders/v7,prices");
    }
    let mut overridden = hub.clone();
    add(&mut overridden, apart.into_iter().take(1));
    leaf.place(&mut hub, "vans", None);
    assert_eq!([spared(&overridden), spared(&hub)], [None, None]);
}

#[test]
fn dropped_address_does_not_carry_a_leaf_over_a_change_of_the_secret() {
    let (hub, leaf) = van_with_proved_address();
    let (ending, mut hub) = (hub.keyring().newest().id(), start(&[2, 1], Some(&hub)));
    assert_eq!(hub.return_obstacle(leaf.key(), ending, false, true), None);
    let records = hub.set_group("vans", &dials("relay"), 99).unwrap();
    add(&mut hub, records);
    assert_eq!(hub.return_obstacle(leaf.key(), ending, false, true), Some(ReturnObstacle::OnlyRelay));
}

#[test]
fn whole_part_that_is_set_again_wins_against_a_forgotten_edit() {
    let (hub, leaf) = one_van();
    let same_rights = GroupEdit { read: Some(String::new()), ..edit("orders", "") };
    for (forgotten, again, wins) in [
        (reads("wages"), same_rights, true),
        (dials("a:1"), dials("relay"), true),
        (reads("wages"), edit("orders", ""), false),
    ] {
        let mut restored = hub.clone();
        add(&mut restored, hub.set_group("vans", &again, 99).unwrap());
        assert_eq!(restored.standing(leaf.key()), hub.standing(leaf.key()));
        add(&mut restored, hub.set_group("vans", &forgotten, 50).unwrap().into_iter().take(1));
        assert_eq!(restored.group("vans") == hub.group("vans"), wins, "{again:?}");
    }
}

#[test]
fn connection_over_a_relay_ends_the_proof_of_an_address() {
    let (mut hub, leaf) = van_with_proved_address();
    let note = hub.note_relayed(leaf.key(), &name("hub"), 60);
    add(&mut hub, note);
    assert!(hub.trial_order(leaf.key()).is_some() && !hub.lacks_way(leaf.key()));
    let obstacle =
        start(&[2, 1], Some(&hub)).return_obstacle(leaf.key(), hub.keyring().newest().id(), false, true);
    assert_eq!(obstacle, Some(ReturnObstacle::OnlyRelay));
}
