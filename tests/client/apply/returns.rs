//! A node that starts with an earlier `PEAT_APPLY_FILE`, as it does after a rollback.

use peat_mesh_testing::{Process, Setup, reserve_port};
use serde_json::json;

use super::by_node::{OWN, Site, rule, set_rule, with_rule};
use super::expiry::ages;

fn restart(node: Process, site: &Site, setup: &Setup, file: &str) -> Process {
    node.stop();
    site.write(file);
    let node = setup.listen();
    node.until_ready();
    node
}

#[test]
fn each_return_applies_its_file_and_a_plain_restart_undoes_nothing() {
    let site = Site::new(&with_rule(OWN));
    let setup = site.node("n");
    let mut node = setup.serve();
    for read in ["doc.open", OWN, "doc.open", OWN] {
        node = restart(node, &site, &setup, &with_rule(read));
        assert_eq!(rule(&node), read);
    }
    set_rule(&node, "doc.later");
    assert_eq!(rule(&restart(node, &site, &setup, &with_rule(OWN))), "doc.later");
}

#[test]
fn second_node_that_goes_the_same_way_keeps_the_change_of_an_admin() {
    let sites = [(); 2].map(|()| Site::new(&with_rule(OWN)));
    let first = sites[0].node("alice").set("PEAT_IROH_BIND_PORT", &reserve_port().to_string());
    let mut alice = first.serve();
    let second = sites[1].node("bob").peers(&[alice.entry()]);
    let mut bob = second.listen();
    bob.until_ready();
    // Both nodes roll forward, and then back.
    for (read, by_admin) in [("doc.open", "doc.first"), (OWN, "doc.second")] {
        alice = restart(alice, &sites[0], &first, &with_rule(read));
        assert_eq!(rule(&alice), read);
        set_rule(&alice, by_admin);
        bob.until("it has the rule and the record of the file", |bob| {
            rule(bob) == by_admin && bob.collection("_applied") == alice.collection("_applied")
        });
        bob = restart(bob, &sites[1], &second, &with_rule(read));
        assert_eq!(rule(&bob), by_admin);
    }
}

#[test]
fn return_leaves_groups_alone_and_shortens_no_ttl_or_retention() {
    let file = |read: &str, [ttl, delete_after, purge_after]: [&str; 3], own: &[&str]| {
        let orders =
            json!({"rule": {"read": read}, "delete_after": delete_after, "purge_after": purge_after});
        let collections = json!({"orders": orders, "positions": {"history": "latest", "ttl": ttl}});
        json!({"collections": collections, "groups": {"trucks": {"own": own}}}).to_string()
    };
    let earlier = file(OWN, ["1h", "2d", "90d"], &["orders"]);
    let site = Site::new(&earlier);
    let setup = site.node("n");
    let later = file("doc.open", ["5h", "9d", "30d"], &["orders", "positions"]);
    let node = restart(setup.serve(), &site, &setup, &later);
    assert_eq!(ages(&node), json!(["5h", "9d", "30d"]));

    let node = restart(node, &site, &setup, &earlier);
    assert_eq!((rule(&node), ages(&node)), (json!(OWN), json!(["5h", "9d", "90d"])));
    assert_eq!(node.get("/api/v1/groups/trucks").1["own"], json!(["orders", "positions"]));
    node.line_with("the ttl of positions is not shortened");
    node.line_with("the retention of orders is not shortened");

    site.run(&node, "apply mesh.yaml");
    assert_eq!(ages(&node), json!(["1h", "2d", "90d"]));
}
