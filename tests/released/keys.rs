//! A POST that a released version has answered is repeated after the upgrade.

use peat_mesh_testing::{Process, released_program};
use serde_json::{Value, json};

use crate::api::send;
use crate::files::{FIRST, RELEASES, node};
use crate::rules::Client;

#[track_caller]
fn post(node: &Process, client: &Client, collection: &str, key: &str, n: u32, status: u16) -> Value {
    let keyed = Client(format!("{}idempotency-key: {key}\r\n", client.0));
    let (got, mut answer, _) = keyed.send(node, "POST", collection, &json!({"n": n}).to_string());
    assert_eq!(got, status, "{collection} {key}: {answer}");
    answer["id"].take()
}

#[test]
#[ignore = "extended: needs released programs"]
fn repeated_post_finds_the_document_of_a_release_and_other_callers_do_not() {
    for release in RELEASES {
        let Some(old) = released_program(release) else { return };
        let folder = tempfile::tempdir().unwrap();
        let today = node("alice", folder.path());
        let open = today.clone().program(&old).serve();
        let [shop, desk] = ["shop", "desk"].map(|name| Client::new(&open, name, "admin"));
        let anonymous = Client("content-type: application/json\r\n".to_owned());
        let collections: &[&str] = if release == FIRST { &["full"] } else { &["full", "rows"] };
        if release != FIRST {
            send(&open, "PUT", "/collections/rows", "application/json", br#"{"history":"latest"}"#);
        }
        let unnamed = post(&open, &anonymous, "full", "open", 1, 201);
        open.stop();

        let closed = today.clone().set("PEAT_HTTP_ACCESS", "token");
        let before = closed.clone().program(&old).serve();
        let write = |collection: &&str| {
            let ids = ["kept", "edited", "deleted"].map(|key| post(&before, &shop, collection, key, 1, 201));
            let path = |at: usize| format!("{collection}/{}", ids[at].as_str().unwrap());
            assert_eq!(desk.send(&before, "PUT", &path(1), r#"{"n":2}"#).0, 200);
            let deleted =
                before.http().exchange("DELETE", &format!("/api/v1/documents/{}", path(2)), &desk.0, b"");
            assert_eq!(deleted.unwrap().status, 204);
            ids
        };
        let written: Vec<_> = collections.iter().map(write).collect();
        before.stop();

        let after = closed.serve();
        for (collection, [kept, edited, _]) in collections.iter().zip(&written) {
            let listed = || shop.send(&after, "GET", collection, "").1;
            let documents = listed();
            assert_eq!(post(&after, &shop, collection, "kept", 1, 200), *kept);
            assert_eq!(post(&after, &shop, collection, "edited", 1, 200), *edited);
            post(&after, &shop, collection, "deleted", 1, 412);
            assert_eq!(listed(), documents);
            for key in ["kept", "edited", "deleted"] {
                let id = post(&after, &desk, collection, key, 2, 201);
                assert_eq!(post(&after, &desk, collection, key, 2, 200), id);
            }
        }
        after.stop();
        assert_eq!(post(&today.serve(), &anonymous, "full", "open", 1, 200), unnamed);
    }
}
