//! Nodes whose wall clocks are wrong. The simulator has the rules; these tests show that a process follows them.

use std::time::{Duration, SystemTime};

use peat_mesh::{FormationSecret, Rights, Token, print_moment};
use peat_mesh_testing::{FakeClock, Pair, Process, Setup, secret_text, unset_offset};
use serde_json::json;

use crate::latest::{ACKS, check, events, next, send, start};

/// Checks that a document expires about an hour from now, by the right clock.
#[track_caller]
fn check_lives_for_an_hour(node: &Process, doc: &str) {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let deadline =
        check(node, &format!("GET documents/{doc}"), "", 200)["expires_at"].as_str().unwrap().to_owned();
    let right = print_moment(now_ms + 3_500_000)..print_moment(now_ms + 3_603_000);
    assert!(right.contains(&deadline), "{deadline} is not in {right:?}");
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn box_that_is_behind_corrects_its_unsent_write_and_both_nodes_name_the_clock() {
    for offset in ["-2h".to_owned(), unset_offset()] {
        let (Some(clock), pair) = (FakeClock::new(&offset), Pair::new()) else { return };
        let edge = start(&clock.given(pair.bob.clone()));
        check(&edge, "PUT documents/p/unsent?ttl=1h", "{}", 201);
        let depot = pair.alice.serve();
        depot.until_document("p/unsent", &json!({}));
        check(&edge, &format!("PUT documents/p/sent?ttl=1h&{ACKS}"), "{}", 201);
        for (node, sign) in [(&depot, -1), (&edge, 1)] {
            ["p/unsent", "p/sent"].into_iter().for_each(|doc| check_lives_for_an_hour(node, doc));
            node.line_with("Wrong clock");
            let sync = check(node, "GET sync?wait_ms=30000", "", 200);
            assert_eq!(sync["clock"]["source"], if sign > 0 { "peers" } else { "system" });
            let secs = check(node, "GET peers", "", 200)["peers"][0]["clock_ahead_secs"].as_i64().unwrap();
            assert!(secs * sign >= 7_190, "{secs}");
            let metrics = node.http().exchange("GET", "/metrics", "", b"").unwrap().body;
            let metrics = String::from_utf8(metrics).unwrap();
            let value = metrics.lines().find_map(|line| line.strip_prefix("peat_clock_difference_seconds "));
            assert!(value.unwrap().parse::<i64>().unwrap().abs_diff(secs.abs()) <= 2, "{metrics}");
        }
        clock.set("+0");
        [&depot, &edge].into_iter().for_each(|node| _ = node.line_with("The clocks agree again"));
        assert_eq!(check(&depot, "GET sync", "", 200).get("clock"), None);
    }
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn jump_hides_a_document_until_the_clock_is_right_again_also_across_a_restart() {
    let (Some(clock), folder) = (FakeClock::new("+0"), tempfile::tempdir().unwrap()) else { return };
    let setup = clock.given(Setup::node("box", folder.path()));
    let node = start(&setup);
    check(&node, "PUT documents/p/reading?ttl=1h", "{}", 201);
    let mut stream = events(&node, "collection=p", "");
    for (offset, event) in
        [("+7168d", "delete reading expired"), ("+0", "put reading"), ("+2h", "delete reading expired")]
    {
        clock.set(offset);
        assert_eq!(next(&mut stream), event);
    }
    node.line_with("The clock has jumped forward");
    node.kill();
    let node = setup.serve();
    check(&node, "PUT documents/p/other", "{}", 201);
    node.kill();
    clock.set("+0");
    let node = setup.serve();
    node.until_document("p/reading", &json!({}));
    check_lives_for_an_hour(&node, "p/reading");
}

#[test]
#[ignore = "extended: needs libfaketime"]
fn box_in_1970_checks_and_signs_tokens_by_the_time_of_its_peer_and_its_commands_work() {
    let (Some(clock), pair) = (FakeClock::new(&unset_offset()), Pair::new()) else { return };
    let with_tokens = |setup: Setup| setup.set("PEAT_HTTP_ACCESS", "token");
    let (depot, edge) =
        (with_tokens(pair.alice.clone()).serve(), with_tokens(clock.given(pair.bob.clone())).serve());
    edge.line_with("this node uses the time of its peers");
    let status = |node: &Process, token: &str| {
        send(node, "GET peers", &format!("authorization: Bearer {}\r\n", token.trim()), "").status
    };
    let token = Token::new("visitor", Rights::admin()).unwrap().expires_in(Duration::from_secs(600));
    let key = secret_text(1).parse::<FormationSecret>().unwrap().token_key();
    assert_eq!(
        [token.clone(), token.shifted(-700)].map(|token| status(&edge, &key.sign(&token))),
        [200, 401]
    );

    let command = clock.given(Setup::empty()).set("PEAT_BROKER_PORT", &edge.broker().port().to_string());
    let command = command.set("PEAT_FORMATION_SECRET", &secret_text(1));
    let created =
        command.clone().arguments(&["token", "create", "--name", "new", "--admin", "--expires", "1h"]).run();
    assert_eq!(status(&depot, &created.out), 200, "{}", created.all());
    let file = pair.folders[1].path().join("photo");
    std::fs::write(&file, "photo").unwrap();
    let uploaded = command.arguments(&["blob", "put", file.to_str().unwrap()]).run();
    assert!(uploaded.status.success(), "{}", uploaded.all());
}
