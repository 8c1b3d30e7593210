//! The tokens that a leaf signs and revokes.

use peat_mesh_testing::Process;

use super::{Fleet, command, in_sync};
use crate::latest::{check, send};

fn create(node: &Process, name: &str) -> String {
    let body = format!(r#"{{"name":"{name}","rights":"read=orders"}}"#);
    check(node, "POST tokens", &body, 201)["token"].as_str().unwrap().to_owned()
}

fn status(node: &Process, token: &str) -> u16 {
    send(node, "GET documents/orders", &format!("authorization: Bearer {token}\r\n"), "").status
}

#[test]
fn leaf_revokes_tokens_without_a_link_and_only_for_itself() {
    let fleet = Fleet::new();
    let hub_setup = fleet.hub("hub");
    let hub = hub_setup.serve();
    let at_hub = create(&hub, "anna");
    let setup = fleet.invite("truck", "--own orders", &[&hub]);
    let truck = setup.serve();
    truck.until_ready();
    let [anna, earlier] = ["anna", "ben"].map(|name| create(&truck, name));
    hub.stop();
    command(&truck, "token revoke anna");
    command(&truck, "token revoke ben --before now");
    let tokens = [anna, earlier, create(&truck, "ben")];
    assert_eq!(tokens.each_ref().map(|token| status(&truck, token)), [401, 401, 200]);
    let listed = check(&truck, "GET tokens", "", 200);
    assert_eq!([0, 1, 2].map(|at| listed["tokens"][at]["revoked"] == true), [true, true, false]);
    truck.kill();

    let hub = hub_setup.serve();
    command(&hub, "token revoke carl");
    let truck = setup.serve();
    truck.until_ready();
    in_sync(&truck);
    assert_eq!(tokens.each_ref().map(|token| status(&truck, token)), [401, 401, 200]);
    assert_eq!([status(&hub, &at_hub), status(&truck, &at_hub)], [200, 401]);
    hub.until_answer("/api/v1/fleet", |fleet| fleet["devices"][0]["ahead"] == 0);
}
