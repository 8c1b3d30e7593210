//! Tokens and keys as Keycloak and Dex make them, with a provider on loopback.

mod exchange;
mod providers;
mod sign_on;

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::FutureExt;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{Issuers, Logins, RoleRights};
use crate::auth::keys::WAITS_COUNT_MAX;
use crate::state::timeline::now_ms;
use crate::tests::rig::Rig;

/// A key of a provider.
struct Signer {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Signer {
    fn new(id: &'static str) -> Self {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Self { id, pair: EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap() }
    }

    fn public(&self) -> Value {
        let point = self.pair.public_key().as_ref();
        let [x, y] = [&point[1..33], &point[33..]].map(|part| URL_SAFE_NO_PAD.encode(part));
        json!({ "kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": self.id, "x": x, "y": y })
    }

    fn sign(&self, claims: &Value) -> String {
        self.sign_with(&json!({"alg": "ES256", "typ": "JWT", "kid": self.id}), claims)
    }

    fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", part(header), part(claims));
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// Serves the configuration and the keys of a provider. Returns its URL.
async fn provider(keys: Arc<Mutex<Value>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/realms/main", listener.local_addr().unwrap());
    let configuration = json!({ "issuer": url, "jwks_uri": format!("{url}/certs") }).to_string();
    let routes = Router::new()
        .route("/realms/main/.well-known/openid-configuration", get(async move || configuration))
        .route("/realms/main/certs", get(async move || keys.lock().unwrap().to_string()));
    tokio::spawn(async { axum::serve(listener, routes).await });
    url
}

fn logins(rig: &Rig, issuers: &str) -> Logins {
    let roles: RoleRights = "dispatch: read=* write=orders; /ops: admin".parse().unwrap();
    Logins::start(issuers.parse().unwrap(), roles, &rig.node())
}

/// Claims of an access token of Keycloak.
fn keycloak(url: &str) -> Value {
    json!({
        "exp": now_ms() / 1_000 + 300, "iat": now_ms() / 1_000, "jti": "onrtac:7a", "iss": url,
        "aud": ["peat-mesh", "account"], "sub": "f6b1", "typ": "Bearer", "azp": "dashboard",
        "realm_access": {"roles": ["offline_access", "dispatch"]},
        "resource_access": {"account": {"roles": ["view-profile"]}, "peat-mesh": {"roles": ["driver"]}},
        "scope": "openid profile", "preferred_username": "anna", "depot": 7,
    })
}

#[tokio::test]
async fn tokens_of_a_provider_are_accepted_also_after_it_has_changed_its_keys() {
    let (rig, first, second) = (Rig::new(), Signer::new("first"), Signer::new("second"));
    let keys = Arc::new(Mutex::new(json!({ "keys": [{"kty": "oct", "k": "AA"}, first.public()] })));
    let url = provider(Arc::clone(&keys)).await;
    let logins = logins(&rig, &format!("corp: issuer={url} audience=peat-mesh"));

    let anna = logins.principal(&first.sign(&keycloak(&url)), &rig.node()).await.unwrap().unwrap();
    assert_eq!(anna.name(), Some("corp:anna"));
    assert_eq!(anna.rights().to_string(), "read=* write=orders");
    assert_eq!(anna.roles().collect::<Vec<_>>(), ["dispatch", "driver", "offline_access"]);
    // Dex puts groups into its ID tokens.
    let mut dex = keycloak(&url);
    (dex["aud"], dex["groups"], dex["realm_access"]) = (json!("peat-mesh"), json!(["/ops"]), Value::Null);
    assert!(logins.principal(&first.sign(&dex), &rig.node()).await.unwrap().unwrap().rights().is_admin);

    let version = logins.version();
    *keys.lock().unwrap() = json!({ "keys": [second.public()] });
    logins.principal(&second.sign(&keycloak(&url)), &rig.node()).await.unwrap().unwrap();
    assert!(logins.version() > version, "tokens that were checked with the old key are checked again");
    assert!(logins.principal(&first.sign(&keycloak(&url)), &rig.node()).await.unwrap().is_err());
}

#[tokio::test]
async fn wrong_tokens_are_refused_with_the_reason() {
    let (rig, signer) = (Rig::new(), Signer::new("a"));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({ "keys": [signer.public()] }).to_string()).unwrap();
    let url = "https://login.example";
    let issuers = format!("corp: issuer={url} audience=peat-mesh keys={}", file.path().display());
    let logins = logins(&rig, &issuers);
    let refused =
        async |token: &str| logins.principal(token, &rig.node()).await.unwrap().unwrap_err().to_string();
    let with = |member: &str, value: Value| {
        let mut claims = keycloak(url);
        claims[member] = value;
        claims
    };
    logins.principal(&signer.sign(&keycloak(url)), &rig.node()).await.unwrap().unwrap();
    for (claims, reason) in [
        (with("exp", json!(now_ms() / 1_000 - 1)), "expired"),
        (with("exp", Value::Null), "expired"),
        (with("nbf", json!(now_ms() / 1_000 + 600)), "clocks"),
        (with("aud", json!("account")), "audience"),
        (with("preferred_username", json!("anna\nsmith")), "preferred_username"),
        (with("preferred_username", json!("a".repeat(300))), "preferred_username"),
    ] {
        let error = refused(&signer.sign(&claims)).await;
        assert!(error.contains(reason), "{claims}: {error}");
    }
    let forged = Signer::new("a").sign(&keycloak(url));
    assert!(refused(&forged).await.contains("signature"), "another key with the same id");
    let unsigned = URL_SAFE_NO_PAD.encode(r#"{"alg":"none","kid":"a"}"#);
    let (_, rest) = forged.split_once('.').unwrap();
    assert!(refused(&format!("{unsigned}.{rest}")).await.contains("signature"));
    assert!(refused(&Signer::new("b").sign(&keycloak(url))).await.contains("no such key"));
    // These are for the formation itself to judge.
    let other = with("iss", json!("https://other.example"));
    assert!(logins.principal(&signer.sign(&other), &rig.node()).await.is_none());
    assert!(logins.principal("x.y.z", &rig.node()).await.is_none());
}

#[tokio::test]
async fn unreachable_provider_is_named_in_the_error() {
    let rig = Rig::new();
    let url = "http://127.0.0.1:9/realms/main";
    let logins = logins(&rig, &format!("corp: issuer={url} audience=a"));
    let error = logins
        .principal(&Signer::new("a").sign(&keycloak(url)), &rig.node())
        .await
        .unwrap()
        .unwrap_err()
        .to_string();
    assert!(error.contains("corp") && error.contains(url), "{error}");
}

#[tokio::test]
async fn provider_that_hangs_delays_only_its_own_users() {
    let (rig, signer) = (Rig::new(), Signer::new("a"));
    // Connections are established, but no request gets an answer.
    let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hanging = format!("http://{}", hanging.local_addr().unwrap());
    let url = provider(Arc::new(Mutex::new(json!({ "keys": [signer.public()] })))).await;
    let issuers = format!("slow: issuer={hanging} audience=peat-mesh; corp: issuer={url} audience=peat-mesh");
    let logins = logins(&rig, &issuers);
    let token = signer.sign(&keycloak(&hanging));
    let node = rig.node();
    let mut waiting: Vec<_> =
        (0..WAITS_COUNT_MAX).map(|_| Box::pin(logins.principal(&token, &node))).collect();
    for login in &mut waiting {
        assert!(login.as_mut().now_or_never().is_none());
    }
    let error = logins.principal(&token, &rig.node()).now_or_never().expect("no more requests wait");
    assert!(error.unwrap().unwrap_err().to_string().contains("too many requests are waiting"));
    logins.principal(&signer.sign(&keycloak(&url)), &rig.node()).await.unwrap().unwrap();
}

#[test]
fn invalid_settings_are_explained() {
    for (text, reason) in [
        ("corp", "colon"),
        ("corp: issuer=https://a audience=a offline=week", "30d"),
        ("corp: issuer=https://a audience=a resource=mesh", "URI"),
        ("corp: issuer=https://a audience=a client=", "id of a client"),
        ("corp: issuer=https://a audience=a consent=never", "true or false"),
        ("corp: issuer=https://a audience=a trust_email=1", "trust_email= must be true or false"),
        ("corp: issuer=https://a audience=a secret_file=s", "client= is missing"),
        ("corp: issuer=https://a audience=a client=a secret=s", "into a file"),
        ("corp: issuer=https://a audience=a client=a param.client_secret=s", "into a file"),
        ("corp: issuer=https://a audience=a param.state=s", "the node sets"),
        ("corp: issuer=https://a audience=a param.hd=", "a name and a value"),
        ("corp: issuer=x audience=a", "URL"),
        ("corp: issuer=https://a", "audience="),
        ("corp: audience=a", "issuer="),
        ("corp: issuer=https://a audience=a color=red", "color=red"),
        ("a: issuer=https://a audience=a; a: issuer=https://b audience=a", "twice"),
    ] {
        assert!(text.parse::<Issuers>().unwrap_err().contains(reason), "{text}");
    }
    for (text, reason) in [
        ("ops", "colon"),
        ("ops: fly", "fly"),
        ("ops:", "missing"),
        ("dispatch: read=* write=orders, ops: admin", "semicolon"),
        ("dispatch: read=* ops: admin", "semicolon"),
        (r#""ops":admin, "dispatch": read=*"#, "semicolon"),
    ] {
        assert!(text.parse::<RoleRights>().unwrap_err().contains(reason), "{text}");
    }
    assert_eq!("".parse(), Ok(Issuers::default()));
    assert!("urn:x:ops: admin;".parse::<RoleRights>().is_ok());
}

#[test]
fn quotes_in_settings_are_no_part_of_a_name() {
    let plain: Issuers = "corp: issuer=https://a audience=a,b roles=groups".parse().unwrap();
    assert_eq!(r#"corp: issuer='https://a', audience="a","b" roles="groups""#.parse(), Ok(plain));
    let roles: RoleRights =
        r#""dispatch": admin; cn=ops,dc=org: admin; app:admin: admin; 'it: admin staff': admin"#.parse().unwrap();
    for role in ["dispatch", "cn=ops,dc=org", "app:admin", "it: admin staff"] {
        assert!(roles.of(&[role.to_owned()]).is_admin, "{role}");
    }
}

#[tokio::test]
async fn block_follows_the_person_and_not_the_name() {
    let (rig, signer) = (Rig::new(), Signer::new("a"));
    let url = provider(Arc::new(Mutex::new(json!({ "keys": [signer.public()] })))).await;
    let issuers = format!("corp: issuer={url} audience=peat-mesh").parse().unwrap();
    let access = crate::HttpAccess::with_tokens(Default::default())
        .logins(issuers, "dispatch: admin".parse().unwrap());
    let node = rig.node();
    let auth = crate::auth::Auth::new(access, &node);
    let has_access = async |sub: &str, name: &str| {
        let mut claims = keycloak(&url);
        (claims["sub"], claims["preferred_username"]) = (json!(sub), json!(name));
        let login = auth.principal(&node, &signer.sign(&claims)).await.unwrap();
        // A request does not wait for a slow disk.
        assert!(node.record_login(&login).await.unwrap());
        let caller = node.on_behalf_of(login);
        assert_eq!(caller.check_admin().is_ok(), caller.until_access_ends().now_or_never().is_none());
        caller.check_admin().is_ok()
    };
    assert!(has_access("auth0|1", "anna").await);
    node.block("corp:anna").await.unwrap();
    assert!(!has_access("auth0|1", "anna").await && !has_access("auth0|1", "anne").await);
    assert!(has_access("2", "anna").await, "another person has the name now");

    assert!(has_access("3", "ben").await && has_access("3", "benno").await);
    node.block("corp:ben").await.unwrap();
    assert!(!has_access("3", "benno").await, "the name changed before the block");

    // These persons have never logged in.
    node.block("corp:carl").await.unwrap();
    assert!(!has_access("4", "carl").await && !has_access("4", "karl").await);
    node.block("corp=5").await.unwrap();
    assert!(!has_access("5", "dora").await);
    node.block("corp=auth0|6").await.unwrap();
    assert!(!has_access("auth0|6", "emil").await);

    for name in ["auth0|7", "o'brien@example.org", "Jörg Müller", "CORP\\fay"] {
        let (sub, unseen) = (format!("of {name}"), format!("{name}2"));
        assert!(has_access(&sub, name).await);
        for blocked in [name, &unseen] {
            node.block(&format!("corp:{blocked}")).await.unwrap();
        }
        assert!(
            !has_access(&sub, "renamed").await && !has_access(&format!("{sub}2"), &unseen).await,
            "{name}"
        );
    }
}
