//! Checks that no change of a question, an answer or a record about a group gives more than the secret has signed.

use peat_mesh_core::membership::{GroupEdit, GroupRecord, KeptMembership, Keyring, ListRecord, MemberList};
use peat_mesh_core::sync::io::{GroupInput, Input as EngineInput};
use peat_mesh_core::{EndpointId, NodeName};

use super::input::Input;
use super::members::changed;
use crate::{FleetWorld, Site, World};

/// A hub with one group, and a new device with its enrollment line.
struct EnrollingFleet {
    world: World,
    hub: Site,
    file: Keyring,
    kept: KeptMembership,
    key: EndpointId,
}

impl EnrollingFleet {
    fn new() -> Self {
        let mut fleet = FleetWorld::new(World::new(1), 1);
        let hub = fleet.hubs[0];
        fleet.world.run_for(5_000);
        let (own, hubs) = (Some("orders".to_owned()), Some(fleet.addresses(1)));
        fleet
            .set_group(hub, "vans", &GroupEdit { own, hubs, ..GroupEdit::default() })
            .expect("a valid group");
        let line = fleet.enroll(hub, "vans", (1, false)).expect("the group exists");
        let file = Keyring::parse(&line.to_text()).expect("a valid line");
        let name = NodeName::new("van").expect("a valid name");
        let kept = KeptMembership::at_start(None, &file, &name, &[2; 32]).expect("the line makes a leaf");
        let key = kept.keyring(&file).expect("the line has a group").endpoint_of(kept.name());
        Self { world: fleet.world, hub, file, kept, key }
    }

    fn list(&self) -> &MemberList {
        self.world.members(self.hub).expect("the hub runs")
    }
}

/// Reads the input as changes of a question, an answer or a record.
pub(super) fn groups(input: &mut Input<'_>) {
    let (mut fleet, kind) = (EnrollingFleet::new(), input.byte());
    let (hub, key, before) = (fleet.hub, fleet.key, fleet.list().clone());
    if kind % 3 == 0 {
        let question = changed(&fleet.kept.question(), input);
        let question = GroupInput::Question { id: 0, key, origin: 0, address: None, question };
        fleet.world.feed(hub, fleet.world.machine(hub).epoch, EngineInput::Group(question));
    }
    let answer = fleet.world.question(hub, key, &fleet.kept).expect("the hub runs");
    let (list, hub_key) = (fleet.list(), fleet.world.machine(hub).id);
    let invitation = |kept: &KeptMembership| {
        let keyring = kept.keyring(&fleet.file).expect("the leaf has a group");
        Vec::from_iter(keyring.invitations().map(|(invitation, _)| invitation.record().clone()))
    };
    let honest = fleet.kept.answered(hub_key, &answer).expect("no question spoils a later one");
    assert_eq!(Vec::from_iter(list.places()), Vec::from_iter(honest.place()));
    assert_eq!(honest.name(), &honest.place().expect("the device has joined").name);
    assert_eq!(invitation(&honest)[0].rights(), &fleet.kept.present_rights());
    if kind % 3 == 1
        && let Ok(kept) = fleet.kept.answered(hub_key, &changed(&answer, input))
    {
        assert!([&honest, &fleet.kept].map(invitation).contains(&invitation(&kept)));
        assert!(kept.place_and_group().all(|record| list.winner_for(record) == Some(record)));
        assert!(KeptMembership::decode(&kept.encode()).is_some(), "the leaf can start again");
    } else if kind % 3 == 2 {
        let records = Vec::from_iter(list.group_records());
        let signed = records[input.below(records.len())];
        if let Some(record) = GroupRecord::decode(&changed(signed.bytes(), input)) {
            assert_eq!(before.trusts(&record.clone().into()), record == *signed);
            assert_eq!(ListRecord::parse(&record.to_string()), Some(record.into()));
        }
    }
}
