use super::*;

fn config(name: &str, prepare: impl FnOnce(NodeBuilder) -> NodeBuilder) -> Config {
    prepare(Node::builder(name, FormationSecret::generate())).checked().unwrap().1
}

#[test]
fn only_gateways_use_peers_and_each_has_its_external_addresses() {
    let at = |name| {
        config(name, |node| {
            node.peers("bravo/peat-mesh-0@192.0.2.7:31204")
                .gateways(["peat-mesh-0", "alpha/peat-mesh-1"])
                .external_address("peat-mesh-0@192.0.2.1:31204")
                .external_address("peat-mesh-1@a.example:31205")
                .external_address("[2001:db8::1]:1")
        })
    };
    let (first, second, third) = (at("alpha/peat-mesh-0"), at("alpha/peat-mesh-1"), at("alpha/peat-mesh-2"));
    assert!(first.is_gateway && second.is_gateway && !third.is_gateway);
    assert_eq!(first.external_addresses, ["192.0.2.1:31204", "[2001:db8::1]:1"]);
    assert_eq!(second.external_addresses, ["a.example:31205", "[2001:db8::1]:1"]);
    assert_eq!(third.external_addresses, ["[2001:db8::1]:1"]);
    assert!(config("a", |node| node).is_gateway);
}

#[test]
fn all_mistakes_are_reported_at_once() {
    let node = Node::builder("no spaces", FormationSecret::generate())
        .peers("unknown")
        .relay("relay.example")
        .sync_scopes("x: give=all")
        .max_peers(1);
    let found: Vec<_> = node.errors().iter().map(|error| error.setting).collect();
    let expected = [Setting::Name, Setting::Peers, Setting::Relays, Setting::SyncScopes, Setting::MaxPeers];
    assert_eq!(found, expected);
}
