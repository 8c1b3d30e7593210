//! The tokens that a leaf signs and revokes.

use peat_mesh_testing::{Process, Setup, until};

use super::Fleet;
use crate::latest::send;

/// Runs a command with the secret or invitation of a node.
fn run(setup: &Setup, node: &Process, words: &str) -> String {
    let setup = setup.clone().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let ended = setup.arguments(&Vec::from_iter(words.split(' '))).run();
    assert!(ended.status.success(), "{words}: {}", ended.all());
    ended.out.trim().to_owned()
}

fn create(setup: &Setup, node: &Process, name: &str) -> String {
    run(setup, node, &format!("token create --name {name} --read orders"))
}

fn status(node: &Process, token: &str) -> u16 {
    send(node, "GET documents/orders", &format!("authorization: Bearer {token}\r\n"), "").status
}

#[test]
fn leaf_revokes_tokens_without_a_link_and_only_for_itself() {
    let fleet = Fleet::new();
    let hub_setup = fleet.hub("hub");
    let hub = hub_setup.serve();
    let [anna_of_hub, carl] = ["anna", "carl"].map(|name| create(&hub_setup, &hub, name));
    let setup = fleet.invite("truck", "--own orders", &[&hub]).set("PEAT_HTTP_ACCESS", "token");
    let truck = setup.listen();
    truck.until_ready();
    let [anna, earlier] = ["anna", "ben"].map(|name| create(&setup, &truck, name));
    hub.stop();
    run(&setup, &truck, "token revoke anna");
    run(&setup, &truck, "token revoke ben --before now");
    let tokens = [anna, earlier, create(&setup, &truck, "ben")];
    assert_eq!(tokens.each_ref().map(|token| status(&truck, token)), [401, 401, 200]);
    assert!(run(&setup, &truck, "token list").contains("ben"));
    truck.kill();

    let hub_setup = hub_setup.set("PEAT_HTTP_ACCESS", "token");
    let hub = hub_setup.serve();
    run(&hub_setup, &hub, "token revoke carl");
    let truck = setup.listen();
    truck.until_ready();
    until("the revocation of the hub applies", || status(&truck, &carl) == 401);
    assert_eq!(tokens.each_ref().map(|token| status(&truck, token)), [401, 401, 200]);
    assert_eq!([status(&hub, &anna_of_hub), status(&truck, &anna_of_hub)], [200, 401]);
}
