//! A POST that a release has answered is repeated after the upgrade, with a token of that release.

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use crate::api::Client;
use crate::files::{Case, RELEASES};

#[track_caller]
fn post(node: &Process, client: &Client, collection: &str, key: &str, n: u32, status: u16) -> Value {
    let keyed = Client(format!("{}idempotency-key: {key}\r\n", client.0));
    let (got, mut answer, _) = keyed.send(node, "POST", collection, &json!({"n": n}).to_string());
    assert_eq!(got, status, "{collection} {key}: {answer}");
    answer["id"].take()
}

#[test]
fn repeated_post_finds_the_document_of_a_release_and_other_callers_do_not() {
    for release in RELEASES {
        let case = Case::unpack("idempotency-keys", release);
        let recorded = case.recorded();
        let [shop, desk] =
            ["shop", "desk"].map(|name| Client::with_token(recorded["tokens"][name].as_str().unwrap()));
        let hub = case.node("hub").set("PEAT_HTTP_ACCESS", "token").serve();
        for (collection, ids) in recorded["ids"].as_object().unwrap() {
            let listed = || shop.send(&hub, "GET", collection, "").1;
            let documents = listed();
            assert_eq!(post(&hub, &shop, collection, "kept", 1, 200), ids[0]);
            assert_eq!(post(&hub, &shop, collection, "edited", 1, 200), ids[1]);
            post(&hub, &shop, collection, "deleted", 1, 412);
            assert_eq!(listed(), documents);
            for key in ["kept", "edited", "deleted"] {
                let id = post(&hub, &desk, collection, key, 2, 201);
                assert_eq!(post(&hub, &desk, collection, key, 2, 200), id);
            }
        }
        hub.stop();
        let anonymous = Client("content-type: application/json\r\n".to_owned());
        assert_eq!(
            post(&case.node("hub").serve(), &anonymous, "full", "open", 1, 200),
            recorded["anonymous"]
        );
    }
}
