//! A start with a secret that was removed or retired, as after a rollback of the configuration.

use peat_mesh_testing::{Process, Setup, reserve_port, secret_text};
use serde_json::json;

use super::managing::SECRET;
use super::{Fleet, command, put};

fn with_secret(setup: &Setup, lines: &str) -> Setup {
    setup.clone().set(SECRET, lines)
}

fn with_previous(setup: &Setup) -> Setup {
    with_secret(setup, &format!("{}\nprevious:{}", secret_text(2), secret_text(1)))
}

/// Returns the ids of the secrets that a node trusts, newest first.
fn secrets(node: &Process) -> Vec<String> {
    serde_json::from_value(node.get("/api/v1/members").1["secrets"].take()).unwrap()
}

/// Checks that a hub doesn't trust its first secret, whose id is `old`, until `PEAT_REINSTATE_SECRET` names it.
fn check_ended(setup: &Setup, old: &str, how: &str) {
    // Neither a start that fails nor one that ignores the secret may make the node forget its end.
    for _ in 0..2 {
        let hub = with_previous(setup).serve();
        assert!(!secrets(&hub).contains(&old.to_owned()));
        hub.line_with(&format!("Ignoring the secret {old}, because it was {how}"));
        hub.stop();
        for attempt in [setup.clone(), setup.clone().set("PEAT_REINSTATE_SECRET", "0123abcd")] {
            let ended = attempt.run();
            let said = ended.all();
            assert!(!ended.status.success() && said.contains(&format!("{old} was {how}")), "{said}");
            assert!(said.contains(&format!("PEAT_REINSTATE_SECRET={old}")), "{said}");
        }
    }
    let hub = setup.clone().set("PEAT_REINSTATE_SECRET", old).serve();
    assert_eq!((secrets(&hub), hub.document("wages/1")), (vec![old.to_owned()], Some(json!({}))));
    assert!(hub.line_with("because PEAT_REINSTATE_SECRET names it").contains("WARN"));
}

/// Lets a hub write a document, and returns the id of its newest secret.
fn first_run(setup: &Setup) -> String {
    let hub = setup.serve();
    put(&hub, "wages/1", &json!({}));
    let old = secrets(&hub).remove(0);
    hub.stop();
    old
}

#[test]
fn hub_starts_with_a_former_secret_but_not_with_a_removed_one() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let old = first_run(&setup);
    let changed = with_secret(&setup, &secret_text(2));
    changed.serve().stop();
    assert_eq!(first_run(&setup), old);

    let hub = changed.serve();
    command(&hub, &format!("secret remove {old}"));
    hub.stop();
    check_ended(&setup, &old, "removed");
}

#[test]
fn hub_does_not_start_with_the_secret_of_its_retired_line() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let old = first_run(&setup);
    let hub = with_previous(&setup).serve();
    command(&hub, "group set trucks --own orders");
    let retired = command(&hub, &format!("secret retire {old} --yes"));
    hub.stop();
    // On a new disk, only that line says that the secret has a successor.
    let setup = fleet.hub("rebuilt");
    first_run(&with_secret(&setup, &format!("{}\n{retired}", secret_text(2))));
    check_ended(&setup, &old, "retired");
}

#[test]
fn planned_change_with_groups_can_be_undone_until_the_hub_has_run_without_the_old_secret() {
    let fleet = Fleet::new();
    let setup = fleet.hub("hub");
    let hub = setup.serve();
    command(&hub, "group set trucks --own orders");
    hub.stop();
    with_previous(&setup).serve().stop();
    let old = first_run(&setup);

    with_previous(&setup).serve().stop();
    with_secret(&setup, &secret_text(2)).serve().stop();
    check_ended(&setup, &old, "retired");
}

#[test]
fn device_with_an_invitation_starts_and_ignores_a_removed_secret() {
    let fleet = Fleet::new();
    let setup = fleet.hub("van");
    let old = first_run(&setup);
    let van = with_secret(&setup, &secret_text(2)).serve();
    command(&van, &format!("secret remove {old}"));
    van.stop();

    let invite = |secret| {
        // Without a node at this port, the command signs the invitation itself.
        let setup = Setup::empty()
            .set("PEAT_BROKER_PORT", &reserve_port().to_string())
            .set(SECRET, &secret_text(secret));
        setup.arguments(&["invite", "van", "--read", "wages"]).run().out
    };
    let van = with_secret(&setup, &format!("{}\nprevious:{}", invite(2), secret_text(1))).serve();
    assert!(!secrets(&van).contains(&old));
    van.line_with(&format!("Ignoring the secret {old}"));
    van.stop();
    // A device that is out of reach must keep serving its own clients.
    assert_eq!(with_secret(&setup, &invite(1)).serve().document("wages/1"), Some(json!({})));
}
