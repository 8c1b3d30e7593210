//! Names, audiences and roles, where each provider has them.

use super::*;

#[tokio::test]
async fn each_provider_gives_name_and_roles() {
    let (rig, signer) = (Rig::new(), Signer::new("a"));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({ "keys": [signer.public()] }).to_string()).unwrap();
    let check = async |settings: &str, header: &Value, mut claims: Value| {
        let keys = file.path().display();
        let logins =
            logins(&rig, &format!("corp: issuer=https://a.example audience=app,job keys={keys} {settings}"));
        (claims["iss"], claims["exp"]) = (json!("https://a.example"), json!(now_ms() / 1_000 + 300));
        match logins.principal(&signer.sign_with(header, &claims), &rig.node()).await.unwrap() {
            Ok(login) => format!("{} {}", login.name().unwrap(), login.roles().collect::<Vec<_>>().join("+")),
            Err(error) => error.to_string(),
        }
    };
    let header = json!({"alg": "ES256", "typ": "application/at+jwt"});
    for (settings, claims, wanted) in [
        // Auth0: a person, and a machine.
        (
            "name=sub roles=https://example.org/roles",
            json!({"aud": "app", "sub": "auth0|5f", "https://example.org/roles": ["a"], "roles": ["b"]}),
            "corp:auth0|5f a",
        ),
        (
            "name=email roles=permissions",
            json!({"aud": "app", "sub": "x7@clients", "permissions": ["a"]}),
            "corp=x7@clients a",
        ),
        // Cognito: a person, and a machine.
        ("", json!({"client_id": "app", "username": "müller", "cognito:groups": ["a"]}), "corp:müller a"),
        ("roles=scope", json!({"client_id": "job", "sub": "job", "scope": "x/a x/b"}), "corp=job x/a+x/b"),
        // Keycloak.
        (
            "roles=resource_access.my.app.roles,groups",
            json!({"azp": "app", "sub": "1", "resource_access": {"my.app": {"roles": ["a"]}}, "groups": ["b"]}),
            "corp=1 a+b",
        ),
        // AD FS.
        (
            "",
            json!({"aud": "app", "upn": "o'brien@x.org", "roles": "Field Team"}),
            "corp:o'brien@x.org Field Team",
        ),
    ] {
        assert_eq!(check(settings, &header, claims).await, wanted);
    }
    for claims in [json!({"aud": "mail", "azp": "app"}), json!({"client_id": "mail"}), json!({"sub": "1"})] {
        assert!(check("", &header, claims).await.contains("for another program"));
    }
    let critical = json!({"alg": "ES256", "crit": ["b64"], "b64": true});
    assert!(check("", &critical, json!({"aud": "app", "sub": "1"})).await.ends_with(r#"crit=["b64"]"#));
}

#[tokio::test]
async fn unverified_address_is_no_name_unless_the_issuer_is_trusted() {
    let (rig, signer) = (Rig::new(), Signer::new("a"));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), json!({ "keys": [signer.public()] }).to_string()).unwrap();
    let email = |verified: Value| json!({"email": "anna@x.org", "email_verified": verified});
    let user = |name: &str| json!({"username": name, "email": "anna@x.org", "email_verified": false});
    for (settings, mut claims, wanted) in [
        ("name=email", email(json!(true)), "corp:anna@x.org"),
        ("name=email", email(json!("true")), "corp:anna@x.org"),
        ("name=email", json!({"email": "anna@x.org"}), "corp:anna@x.org"),
        ("name=email", email(json!(false)), "corp=id@x.org"),
        ("name=email", email(json!("false")), "corp=id@x.org"),
        ("name=email", email(json!("False")), "corp=id@x.org"),
        ("name=email trust_email=true", email(json!(false)), "corp:anna@x.org"),
        ("name=email,username", user("bob"), "corp:bob"),
        ("", user("bob@x.org"), "corp:bob@x.org"),
        ("", user("Anna@x.org"), "corp=id@x.org"),
        ("", json!({"upn": "anna@x.org", "email_verified": false}), "corp=id@x.org"),
        ("name=me.email", json!({"me": email(json!(false))}), "corp=id@x.org"),
        ("name=sub", json!({"email": "id@x.org", "email_verified": false}), "corp:id@x.org"),
    ] {
        let keys = file.path().display();
        let logins =
            logins(&rig, &format!("corp: issuer=https://a.example audience=app keys={keys} {settings}"));
        (claims["iss"], claims["exp"]) = (json!("https://a.example"), json!(now_ms() / 1_000 + 300));
        (claims["aud"], claims["sub"]) = (json!("app"), json!("id@x.org"));
        let login = logins.principal(&signer.sign(&claims), &rig.node()).await.unwrap().unwrap();
        assert_eq!(login.name(), Some(wanted), "{settings}: {claims}");
    }
}
