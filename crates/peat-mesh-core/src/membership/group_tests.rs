//! What the simulator does not reach: damaged bytes, limits, false hubs, and the warnings of a hub.

mod edits;

use std::sync::Arc;

use super::question::RenewalAnswer;
use super::*;
use crate::id::{EndpointId, NodeName};
use crate::wire::LeafWarning::{NeedsInvitation, NotRenewed, Outdated};

const HUB: EndpointId = EndpointId([9; 32]);

fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

fn edit(own: &str, write: &str) -> GroupEdit {
    GroupEdit { own: Some(own.to_owned()), write: Some(write.to_owned()), ..GroupEdit::default() }
}

/// Returns the list of a hub that starts with these secrets, newest first, on the data folder of an earlier start.
fn start(secrets: &[u8], earlier: Option<&MemberList>) -> MemberList {
    let lines = secrets.iter().map(|byte| Keyring::of_secret(&[*byte; 32]).to_text().to_string());
    let keyring = Keyring::parse(&Vec::from_iter(lines).join("\nprevious:")).unwrap();
    let mut list = MemberList::new(&Arc::new(keyring));
    let members = earlier.iter().flat_map(|it| it.records()).map(MemberRecord::bytes);
    let groups = earlier.iter().flat_map(|it| it.group_records()).map(GroupRecord::bytes);
    let stored = Vec::from_iter(members.chain(groups).map(|bytes| ListRecord::decode(bytes).unwrap()));
    stored.iter().for_each(|record| _ = list.add_any(record));
    list.complete_start(&stored);
    list
}

fn add<T: Into<ListRecord>>(list: &mut MemberList, records: impl IntoIterator<Item = T>) {
    for record in records.into_iter().map(Into::into) {
        list.merge_for(&record).iter().chain([&record]).for_each(|record| _ = list.add_any(record));
    }
    list.endorse_all();
}

fn set_group(list: &mut MemberList, group: &str, edit: &GroupEdit) {
    let record = list.set_group(group, edit, 1).unwrap();
    add(list, record);
}

fn enroll(list: &mut MemberList, random: u8, group: &str, needs_approval: bool) -> EnrollmentLine {
    let line = list.enroll(&[random; 32], group, (10, needs_approval), 1).unwrap();
    let records = list.records_of_line(&line).unwrap();
    add(list, records);
    line
}

#[derive(Debug)]
struct TestLeaf {
    file: Keyring,
    kept: KeptMembership,
}

impl TestLeaf {
    fn start(line: &str, stored: Option<KeptMembership>) -> Self {
        let file = Keyring::parse(line).unwrap();
        Self { kept: KeptMembership::at_start(stored, &file, &name("v7"), &[7; 32]).unwrap(), file }
    }

    /// Returns a leaf without a group that writes `orders`. It has the same key as one that enrolls.
    fn invited(hub: &mut MemberList) -> Self {
        let rights = MemberRights::new("", "orders").unwrap().leaf(true);
        let invitation = hub.keyring().invite(&[7; 32], &name("v7"), rights, Vec::new()).unwrap();
        add(hub, [invitation.record().clone()]);
        Self::start(&invitation.to_text(), None)
    }

    fn invitation(&self) -> MemberRecord {
        let keyring = self.kept.keyring(&self.file);
        keyring.as_ref().unwrap_or(&self.file).invitations().next().unwrap().0.record().clone()
    }

    fn key(&self) -> EndpointId {
        self.invitation().key()
    }

    fn place(&self, hub: &mut MemberList, group: &str, line: Option<&EnrollmentLine>) {
        let by = line.map(|line| line.enrollment().key);
        let record = hub.set_place((self.kept.name(), self.key()), group, by, 1).unwrap();
        add(hub, [record]);
    }

    fn answer_of(&self, hub: &mut MemberList) -> Result<Vec<u8>, LeafRefusal> {
        let asker = Asker::new(self.key(), &self.kept.question()).unwrap();
        let repairs = hub.repairs(&asker);
        add(hub, repairs);
        let (answer, holding) = hub.answer(&asker, (&name("hub"), HUB), false, 1)?;
        add(hub, holding);
        Ok(answer)
    }

    fn ask(&mut self, hub: &mut MemberList) -> Result<(), LeafRefusal> {
        self.kept = self.kept.answered(HUB, &self.answer_of(hub)?)?;
        Ok(())
    }

    fn renew_and_connect(&mut self, hub: &mut MemberList) {
        self.ask(hub).unwrap();
        let holding = hub.confirm_holding(&self.invitation(), true, 1);
        add(hub, holding);
    }
}

/// Returns a hub with the secret 1, and a leaf that runs in its group `vans`.
fn one_van() -> (MemberList, TestLeaf) {
    let mut hub = start(&[1], None);
    let mut leaf = TestLeaf::invited(&mut hub);
    let hubs = Some(vec![HubAddress { name: name("hub"), address: "relay".to_owned() }]);
    set_group(&mut hub, "vans", &GroupEdit { hubs, ..edit("orders", "") });
    leaf.place(&mut hub, "vans", None);
    leaf.renew_and_connect(&mut hub);
    (hub, leaf)
}

/// Returns each shorter start of some bytes, and the bytes with one changed bit at each place.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..bytes.len()).flat_map(|at| {
        let mut changed = bytes.to_vec();
        changed[at] ^= 1 << (at % 8);
        [bytes[..at].to_vec(), changed]
    })
}

#[test]
fn records_of_each_kind_survive_printing_and_count_only_undamaged() {
    let (mut hub, _) = one_van();
    enroll(&mut hub, 3, "vans", false);
    let (hub, mut empty) = (start(&[2, 1], Some(&hub)), start(&[1], None));
    let secret = empty.keyring().newest().id();
    let records = Vec::from_iter(hub.group_records().filter(|record| record.signer() == secret));
    assert_eq!(Vec::from_iter(records.iter().map(|record| record.bytes()[0])), [4, 5, 6, 7, 8, 9, 10, 11]);
    for record in records {
        for changed in damaged(record.bytes()).filter_map(|bytes| ListRecord::decode(&bytes)) {
            assert!(!empty.add_any(&changed), "{changed:?}");
        }
        let parsed = ListRecord::parse(&record.to_string()).unwrap();
        assert!(parsed == record.clone().into() && empty.add_any(&parsed));
    }
}

#[test]
fn damaged_file_of_a_leaf_is_not_read() {
    let bytes = one_van().1.kept.encode();
    assert_eq!(KeptMembership::decode(&bytes).unwrap().encode(), bytes);
    assert!(damaged(&bytes).all(|bytes| KeptMembership::decode(&bytes).is_none()));
}

#[test]
fn leaf_takes_no_answer_that_is_cut_or_comes_from_another_key_or_secret() {
    let (mut hub, leaf) = one_van();
    let answer = leaf.answer_of(&mut hub).unwrap();
    assert!((0..answer.len()).all(|end| leaf.kept.answered(HUB, &answer[..end]).is_err()));
    assert_eq!(leaf.kept.answered(EndpointId([8; 32]), &answer).err(), Some(LeafRefusal::Unproved));

    let mut other = start(&[5], None);
    set_group(&mut other, "vans", &edit("", "*"));
    leaf.place(&mut other, "vans", None);
    let mut forged = RenewalAnswer::decode(&leaf.answer_of(&mut other).unwrap()).unwrap();
    // Anyone can say that the secret of the leaf succeeds their own.
    forged.successions = vec![Succession::sign(other.keyring().newest(), hub.keyring().newest())];
    assert_eq!(leaf.kept.answered(HUB, &forged.encode()).err(), Some(LeafRefusal::Unproved));
}

#[test]
fn leaf_follows_a_chain_of_secrets_and_never_goes_back() {
    let (mut first, mut leaf) = one_van();
    let old_line = enroll(&mut first, 3, "vans", false);
    let mut hub = first.clone();
    for secrets in [&[2, 1][..], &[2], &[3, 2], &[4, 3, 2], &[4]] {
        hub = start(secrets, Some(&hub));
    }
    leaf.ask(&mut hub).unwrap();
    let invitation = leaf.invitation();
    assert_eq!((invitation.signer(), &*invitation.rights().write()), (hub.keyring().newest().id(), "orders"));
    assert_eq!(leaf.ask(&mut first), Err(LeafRefusal::Unproved));

    // Nor does an old disk image take it back, also while it waits for a place.
    let mut next = start(&[5], None);
    set_group(&mut next, "vans", &edit("orders", ""));
    let waiting = TestLeaf::start(&enroll(&mut next, 4, "vans", true).to_text(), Some(leaf.kept));
    let mut leaf = TestLeaf::start(&old_line.to_text(), Some(waiting.kept));
    leaf.place(&mut next, "vans", None);
    assert_eq!(leaf.ask(&mut next), Ok(()));
}

#[test]
fn retired_secret_renews_no_leaf_without_a_place_at_the_hub() {
    let (_, mut leaf) = one_van();
    let mut hub = start(&[1], None);
    set_group(&mut hub, "vans", &edit("orders", ""));
    let mut hub = start(&[2], Some(&start(&[2, 1], Some(&hub))));
    assert_eq!((leaf.ask(&mut hub), hub.places().count()), (Err(LeafRefusal::Stranger), 0));
}

#[test]
fn device_carries_the_writes_of_its_own_line_only() {
    // Whether the line is that of the place, needs approval, and is revoked.
    for (case, expected) in [
        ((true, true, true), "sensors"),
        ((false, false, false), "sensors"),
        ((false, true, false), ""),
        ((false, false, true), ""),
    ] {
        let (mut hub, (is_own, needs_approval, is_revoked)) = (start(&[1], None), case);
        // The device has never had these two rights.
        set_group(&mut hub, "vans", &edit("", "wages"));
        set_group(&mut hub, "meters", &edit("", "depots"));
        set_group(&mut hub, "vans", &edit("", ""));
        set_group(&mut hub, "meters", &edit("", "sensors"));
        let line = enroll(&mut hub, 3, "meters", needs_approval);
        let mut leaf = TestLeaf::start(&line.to_text(), None);
        let revoked = hub.keyring().revoke(&name("line"), line.enrollment().key).unwrap();
        add(&mut hub, revoked.into_iter().filter(|_| is_revoked));
        leaf.place(&mut hub, "vans", is_own.then_some(&line));
        leaf.ask(&mut hub).unwrap();
        assert_eq!(leaf.invitation().rights().write(), expected, "{case:?}");
    }
}

#[test]
fn hub_warns_until_a_leaf_has_connected_with_its_group_and_the_newest_secret() {
    let mut hub = start(&[1], None);
    let mut leaf = TestLeaf::invited(&mut hub);
    let key = leaf.key();
    assert_eq!(hub.renewal_warnings(key), []);
    set_group(&mut hub, "vans", &edit("orders", ""));
    assert_eq!(start(&[2, 1], Some(&hub)).renewal_warnings(key), [NeedsInvitation]);

    leaf.place(&mut hub, "vans", None);
    leaf.ask(&mut hub).unwrap();
    assert_eq!(hub.renewal_warnings(key), [Outdated]);
    leaf.renew_and_connect(&mut hub);
    assert_eq!(hub.renewal_warnings(key), []);

    let mut hub = start(&[2, 1], Some(&hub));
    assert_eq!(start(&[2], Some(&hub)).renewal_warnings(key), [NotRenewed]);
    set_group(&mut hub, "vans", &edit("orders,notes", ""));
    assert_eq!(hub.renewal_warnings(key), [Outdated, NotRenewed]);
    leaf.renew_and_connect(&mut hub);
    assert_eq!([&[2, 1][..], &[2], &[1]].map(|it| start(it, Some(&hub)).renewal_warnings(key)), [[]; 3]);
}

#[test]
fn hub_with_a_stale_session_does_not_undo_the_renewal_at_another_hub() {
    let (hub, mut leaf) = one_van();
    let (shown, mut ahead) = (leaf.invitation(), start(&[2, 1], Some(&hub)));
    leaf.renew_and_connect(&mut ahead);
    let behind = start(&[1], Some(&ahead));
    assert_eq!(behind.confirm_holding(&shown, false, 1), None);
    // The leaf has returned, and has dropped the new secret.
    add(&mut ahead, behind.confirm_holding(&shown, true, 1));
    assert_eq!(ahead.renewal_warnings(leaf.key()), [NotRenewed]);
    assert!(ahead.confirm_holding(&leaf.invitation(), false, 1).is_some());
}

#[test]
fn leaf_stays_outdated_while_its_former_rights_do_not_fit() {
    let (mut hub, mut leaf) = one_van();
    let names = |start: &str| Vec::from_iter((0..12).map(|n| format!("{start}{n:050}"))).join(",");
    for start in ["a", "b"] {
        set_group(&mut hub, "vans", &edit("", &names(start)));
        leaf.renew_and_connect(&mut hub);
    }
    assert_eq!(hub.renewal_warnings(leaf.key()), [Outdated]);
    assert!(leaf.invitation().rights().write().contains(&names("a")));
    assert_eq!(leaf.kept.present_rights().write(), "");

    set_group(&mut hub, "vans", &GroupEdit { refuse: Some(names("a")), ..GroupEdit::default() });
    leaf.renew_and_connect(&mut hub);
    assert_eq!((hub.renewal_warnings(leaf.key()), leaf.kept.present_rights().write()), (vec![], names("b")));
}

#[test]
fn scope_of_an_outdated_leaf_never_has_a_part_of_what_it_shows_in_a_collection() {
    // The rights of the invitation and of the group, what the group refuses, and what may cross.
    for (shown, present, refuse, expected) in [
        (("d,p/a", "d,p/a,p/b"), ("d,p/a", "d,p/a"), "p", ("d", "d")),
        (("d,p/a", "d,p/a,p/b"), ("d,p/a", "d,p/a"), "", ("d,p/a", "d,p/a,p/b")),
        (("d,p/a", "d,p/a"), ("d,p/a", "d"), "p", ("d,p/a", "d")),
        (("d", "*"), ("d", "d,p/a"), "*", ("d", "d")),
        (("d,p/a", "*"), ("p/a", "*"), "", ("p/a", "p")),
        (("*", "d,p/a,p/b"), ("*", "d,p/a"), "p/b", ("*", "d")),
    ] {
        let (read, refuse) = (Some(present.0.to_owned()), Some(refuse.to_owned()));
        let group = Group::new("vans").unwrap().edited(&GroupEdit { read, refuse, ..edit("", present.1) });
        let allowed = group.unwrap().narrow(&name("v7"), &MemberRights::new(shown.0, shown.1).unwrap());
        assert_eq!((&*allowed.read(), &*allowed.write()), expected, "{shown:?}");
    }
}

#[test]
fn edit_beyond_a_limit_is_refused() {
    let (hub, _) = one_van();
    let peers = |count, bytes| {
        let hub = HubAddress { name: name("hub"), address: "a".repeat(bytes) };
        GroupEdit { hubs: Some(vec![hub; count]), ..GroupEdit::default() }
    };
    let refusal = |group, edit| hub.set_group(group, &edit, 1).err();
    let many = Vec::from_iter((0..20).map(|n| format!("c{n:050}"))).join(",");
    assert_eq!(refusal("vans", peers(GROUP_HUBS_COUNT_MAX, 60)), None);
    assert!(matches!(refusal("vans", peers(GROUP_HUBS_COUNT_MAX + 1, 1)), Some(GroupError::Peers(_))));
    assert!(matches!(refusal("vans", peers(GROUP_HUBS_COUNT_MAX, 200)), Some(GroupError::TooLarge(_))));
    assert!(matches!(refusal("a/b", edit("", "")), Some(GroupError::Name(_))));
    for edit in [edit(&many, ""), edit("*", ""), edit("orders/v7", ""), edit("", "_rules")] {
        assert!(matches!(refusal("vans", edit), Some(GroupError::Rights(_))));
    }
}

#[test]
fn flood_from_one_origin_displaces_no_pending_device_of_another() {
    let device = |number: usize| PendingDevice {
        key: EndpointId(*blake3::hash(&number.to_le_bytes()).as_bytes()),
        name: name("v7"),
        host: None,
        group: name("vans"),
        enrollment: Some(HUB),
        reason: PendingReason::Approval,
    };
    let mut table = PendingDevices::default();
    table.note(0, (0, None), device(0));
    (1..PENDING_PER_ORIGIN_COUNT_MAX + 10)
        .for_each(|number| table.note(number as u64, (1, None), device(number)));
    assert_eq!(table.iter().count(), 1 + PENDING_PER_ORIGIN_COUNT_MAX);
    assert_eq!([0, 1].map(|number| table.iter().any(|it| *it == device(number))), [true, false]);
    table.note(5_000, (2, Some([192, 0, 2, 7].into())), device(0));
    let (_, visits) = table.with_visits().find(|(it, _)| **it == device(0)).unwrap();
    assert_eq!((visits.first_ms, visits.last_ms, visits.address), (0, 5_000, Some([192, 0, 2, 7].into())));
    table.note(86_400_000, (2, None), device(1));
    assert_eq!(table.iter().count(), 1);
}
