//! The authorization code flow, and renewals with a provider that binds tokens to a resource and rotates refresh tokens.

use std::collections::HashMap;

use axum::Json;
use axum::http::StatusCode;
use axum::routing::post;
use reqwest::Url;
use sha2::{Digest, Sha256};
use tokio::sync::Notify;

use super::exchange::call;
use super::*;
use crate::HttpAccess;
use crate::auth::guard::Sites;
use crate::server::router::router;
use crate::state::AppState;

const RESOURCE: &str = "https://mesh.example/";
const CONSOLE: &str = "https://mesh.example/console/";

#[derive(Default)]
struct Account {
    /// The number of the valid refresh token.
    valid: u32,
    /// The query of the last login.
    login: HashMap<String, String>,
    /// The resource of each request for tokens.
    requested: Vec<String>,
    /// The error for each resource, of a provider that binds its tokens without one.
    resource_error: Option<&'static str>,
    /// Replaces members of the next answer.
    fault: Value,
}

struct Provider {
    url: String,
    signer: Signer,
    account: Mutex<Account>,
    decided: Notify,
    /// Answers wait while a test holds this.
    gate: tokio::sync::Mutex<()>,
}

fn parameters(url: &str) -> HashMap<String, String> {
    Url::parse(url).unwrap().query_pairs().into_owned().collect()
}

impl Provider {
    async fn start() -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, signer) = (format!("http://{}", listener.local_addr().unwrap()), Signer::new("a"));
        let keys = json!({ "keys": [signer.public()] });
        let configuration = json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"), "token_endpoint": format!("{url}/token"),
            "authorization_endpoint": format!("{url}/auth?tenant=7"),
        });
        let (account, decided, gate) = Default::default();
        let provider = Arc::new(Self { url, signer, account, decided, gate });
        let shared = Arc::clone(&provider);
        let routes = Router::new()
            .route("/.well-known/openid-configuration", get(Json(configuration)))
            .route("/keys", get(Json(keys)))
            .route("/token", post(move |form: String| Arc::clone(&shared).answer(form)));
        tokio::spawn(async { axum::serve(listener, routes).await });
        provider
    }

    async fn answer(self: Arc<Self>, form: String) -> (StatusCode, Json<Value>) {
        let decision = self.decide(&parameters(&format!("http://form.example/?{form}")));
        self.decided.notify_one();
        drop(self.gate.lock().await);
        match decision {
            Ok(tokens) => (StatusCode::OK, Json(tokens)),
            Err(error) => (StatusCode::BAD_REQUEST, Json(json!({ "error": error }))),
        }
    }

    fn decide(&self, form: &HashMap<String, String>) -> Result<Value, &'static str> {
        let mut account = self.account.lock().unwrap();
        let resource = form.get("resource").cloned().unwrap_or_default();
        account.requested.push(resource.clone());
        if !resource.is_empty() && (resource != RESOURCE || account.resource_error.is_some()) {
            return Err(account.resource_error.unwrap_or("invalid_target"));
        }
        let is_valid = match form.get("code_verifier") {
            Some(verifier) => {
                account.login["code_challenge"] == URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))
                    && account.login["redirect_uri"] == form["redirect_uri"]
                    && form["code"] == "a+b"
            }
            None => form["refresh_token"] == account.valid.to_string(),
        };
        if !is_valid || form["client_id"] != "app" {
            return Err("invalid_grant");
        }
        account.valid += 1;
        let is_bound = resource == RESOURCE || account.resource_error.is_some();
        let mut tokens = json!({
            "access_token": if is_bound { self.access_token() } else { "opaque".to_owned() },
            "id_token": self.sign(json!({"aud": "app", "nonce": account.login.get("nonce")})),
            "refresh_token": account.valid.to_string(),
        });
        for (name, value) in account.fault.take().as_object().into_iter().flatten() {
            tokens[name] = value.clone();
        }
        Ok(tokens)
    }

    fn sign(&self, mut claims: Value) -> String {
        (claims["iss"], claims["sub"]) = (json!(self.url), json!("anna"));
        claims["exp"] = json!(now_ms() / 1_000 + 300);
        self.signer.sign(&claims)
    }

    fn access_token(&self) -> String {
        self.sign(json!({"aud": RESOURCE, "client_id": "app", "roles": ["ops"]}))
    }

    fn node(&self, rig: &Rig, settings: &str) -> Router {
        let issuers = format!("corp: issuer={} {settings}", self.url).parse().unwrap();
        let access =
            HttpAccess::with_tokens(Default::default()).logins(issuers, "ops: admin".parse().unwrap());
        router(AppState::new(rig.node(), &Sites::default(), access))
    }

    /// Begins a login. Returns its attempt, and the address of the provider's answer without a code.
    async fn visit(&self, node: &Router, renewable: bool) -> (Value, String) {
        let request = json!({"provider": "corp", "redirect_uri": CONSOLE, "renewable": renewable});
        let started = call(node, "POST login/start", "", request).await;
        let login = parameters(started["url"].as_str().unwrap());
        let answer = format!("{CONSOLE}?state={}", login["state"]);
        self.account.lock().unwrap().login = login;
        (started["attempt"].clone(), answer)
    }
}

async fn finish(node: &Router, attempt: &Value, url: String) -> Value {
    call(node, "POST login/finish", "", json!({"attempt": attempt, "url": url})).await
}

async fn renew(node: &Router, last: &Value) -> Value {
    call(node, "POST login/renew", "", json!({"renewal": last["renewal"]})).await
}

/// Returns a provider, a node with two audiences, and an exchanged login.
async fn exchanged(rig: &Rig) -> (Arc<Provider>, Router, Value) {
    let provider = Provider::start().await;
    let node = provider.node(rig, &format!("audience=https://other.example/,{RESOURCE}"));
    let login =
        call(&node, "POST login/exchange", &provider.access_token(), json!({"refresh_token": "0"})).await;
    (provider, node, login)
}

#[tokio::test]
async fn login_that_one_node_starts_ends_at_another_with_the_accepted_token() {
    let (rig, provider) = (Rig::new(), Provider::start().await);
    let listed = call(&provider.node(&rig, "audience=app"), "GET login/providers", "", json!({})).await;
    assert_eq!(listed["providers"], json!([]), "without a client");
    for (settings, renewable, scope, is_admin) in [
        ("audience=https://mesh.example/ client=app", true, "offline_access openid profile", true),
        ("audience=app client=app scope=groups,openid", false, "groups openid", false),
    ] {
        let (first, second) = (provider.node(&rig, settings), provider.node(&rig, settings));
        assert_eq!(
            call(&first, "GET login/providers", "", json!({})).await["providers"],
            json!([{"name": "corp"}])
        );
        let (attempt, answer) = provider.visit(&first, renewable).await;
        let query = provider.account.lock().unwrap().login.clone();
        assert_eq!([query["scope"].as_str(), query["tenant"].as_str()], [scope, "7"]);
        assert_eq!(query.contains_key("prompt"), renewable);
        let login = finish(&second, &attempt, format!("{answer}&code=a%2Bb")).await;
        let who = call(&first, "GET login", login["token"].as_str().unwrap(), json!({})).await;
        assert_eq!(who["name"], "corp=anna");
        assert_eq!(who["rights"] == "admin", is_admin);
    }
}

#[tokio::test]
async fn answer_to_another_login_is_refused() {
    let (rig, provider) = (Rig::new(), Provider::start().await);
    let node = provider.node(&rig, "audience=app client=app");
    let (_, earlier) = provider.visit(&node, false).await;
    let (attempt, answer) = provider.visit(&node, false).await;
    let id_token = |claims: Value| json!({ "id_token": provider.sign(claims) });
    for (url, fault, cause) in [
        (format!("{earlier}&code=a%2Bb"), Value::Null, "different state"),
        (format!("{answer}&code=a%2Bb&iss=https://other.example"), Value::Null, "different issuer"),
        (
            format!("{answer}&error=access_denied&error_description=no"),
            Value::Null,
            r#""access_denied" ("no")"#,
        ),
        (format!("{answer}&code=wrong"), Value::Null, "invalid_grant"),
        (format!("{answer}&code=a%2Bb"), id_token(json!({"aud": "app", "nonce": "x"})), "different nonce"),
        (format!("{answer}&code=a%2Bb"), id_token(json!({"aud": "mail"})), "different client"),
        (format!("{answer}&code=a%2Bb"), json!({"id_token": null}), "no ID token"),
    ] {
        provider.account.lock().unwrap().fault = fault;
        let reply = finish(&node, &attempt, url).await;
        assert!(reply["status"] == 401 && reply["error"].as_str().unwrap().contains(cause), "{reply}");
    }
    assert_eq!(finish(&node, &json!("x"), answer).await["status"], 400);
    for (name, redirect_uri) in [("other", CONSOLE), ("corp", "/console/"), ("corp", "https://a.example/#b")]
    {
        let request = json!({"provider": name, "redirect_uri": redirect_uri});
        assert_eq!(call(&node, "POST login/start", "", request).await["status"], 400);
    }
}

#[tokio::test]
async fn renewal_names_the_resource_of_its_login() {
    let rig = Rig::new();
    let (provider, node, login) = exchanged(&rig).await;
    assert_eq!(renew(&node, &renew(&node, &login).await).await["status"], 200);
    assert_eq!(provider.account.lock().unwrap().requested, [RESOURCE, RESOURCE]);
}

#[tokio::test]
async fn renewal_of_an_old_ticket_finds_its_resource() {
    for has_scope in [true, false] {
        let rig = Rig::new();
        let (provider, node, _) = exchanged(&rig).await;
        let ticket = json!({
            "issuer": provider.url, "client": "app", "refresh_token": "0", "has_scope": has_scope, "expires_secs": null,
        });
        let old = json!({ "renewal": URL_SAFE_NO_PAD.encode(ticket.to_string()) });
        assert_eq!(renew(&node, &renew(&node, &old).await).await["status"], 200);
        assert_eq!(
            provider.account.lock().unwrap().requested,
            ["https://other.example/", RESOURCE, RESOURCE]
        );
    }
}

#[tokio::test]
async fn provider_that_refuses_the_resource_is_asked_without_it_from_then_on() {
    for error in ["invalid_target", "invalid_request"] {
        let rig = Rig::new();
        let (provider, node, login) = exchanged(&rig).await;
        provider.account.lock().unwrap().resource_error = Some(error);
        assert_eq!(renew(&node, &renew(&node, &login).await).await["status"], 200);
        assert_eq!(provider.account.lock().unwrap().requested, [RESOURCE, "", ""]);
    }
}

#[tokio::test]
async fn error_after_a_rotation_has_the_new_renewal() {
    let rig = Rig::new();
    let (provider, _, mut last) = exchanged(&rig).await;
    for access_token in [json!("opaque"), Value::Null, json!(provider.sign(json!({"aud": "mail"})))] {
        // A new node remembers nothing.
        let node = provider.node(&rig, &format!("audience={RESOURCE}"));
        provider.account.lock().unwrap().fault = json!({"access_token": access_token, "id_token": null});
        last = renew(&node, &last).await;
        assert_eq!(last["status"], 401);
    }
    assert_eq!(renew(&provider.node(&rig, &format!("audience={RESOURCE}")), &last).await["status"], 200);
}

#[tokio::test]
async fn client_that_leaves_before_the_answer_loses_no_refresh_token() {
    let rig = Rig::new();
    let (provider, node, login) = exchanged(&rig).await;
    let gate = provider.gate.lock().await;
    tokio::select! {
        reply = renew(&node, &login) => panic!("{reply}"),
        () = provider.decided.notified() => drop(gate),
    }
    assert_eq!(renew(&node, &login).await["status"], 200);
    let (one, other) = tokio::join!(renew(&node, &login), renew(&node, &login));
    assert_eq!(one["renewal"], other["renewal"], "concurrent repeats get the same answer");
    assert_eq!(renew(&node, &one).await["status"], 200);
    assert_eq!(renew(&node, &login).await["status"], 401, "the provider sees a reuse after the successor");
}
