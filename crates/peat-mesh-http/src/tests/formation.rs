//! The signs by which a client recognizes a formation.

use serde_json::{Value, json};

use super::rig::{Rig, signed, sites};
use crate::HttpAccess;
use crate::state::AppState;

#[tokio::test]
async fn only_a_client_with_a_token_gets_fingerprints() {
    let mut rig = Rig::new();
    rig.app = AppState::new(rig.node(), &sites(), HttpAccess::with_tokens("read=*".parse().unwrap()));
    assert_eq!(rig.get("/api/v1/formation").await.json()["fingerprints"], json!([]));

    let signs = rig.call(&signed("anna", "read=c"), "GET formation", &Value::Null).await.json();
    let [fingerprint] = &signs["fingerprints"].as_array().unwrap()[..] else { panic!("{signs}") };
    let fingerprint = fingerprint.as_str().unwrap();
    assert_eq!(fingerprint.len(), 16);
    assert!(!rig.node().present_keys()[0].to_string().contains(fingerprint));
    assert_eq!(signs["invited"], false);
}
