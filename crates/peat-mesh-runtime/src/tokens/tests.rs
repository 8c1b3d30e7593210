use super::*;
use crate::FormationSecret;

fn key(byte: u8) -> TokenKey {
    FormationSecret::parse(&base64::engine::general_purpose::STANDARD.encode([byte; 32])).unwrap().token_key()
}

fn token() -> Token {
    let rights = "read=tracks,orders write=notes".parse().unwrap();
    Token::new("dashboard", rights).unwrap().with_roles(vec!["dispatch".to_owned()]).unwrap()
}

#[test]
fn token_survives_conversion_to_text() {
    let token = token().expires_in(Duration::from_secs(60));
    let text = key(1).sign(&token);
    assert_eq!(key(1).check(&text), Ok(token.clone()));
    let principal = token.principal();
    assert_eq!(
        (principal.name(), principal.roles().collect::<Vec<_>>()),
        (Some("dashboard"), vec!["dispatch"])
    );
    assert_eq!(key(2).check(&text), Err(TokenError::Signature), "another formation");
}

#[test]
fn expired_token_is_refused() {
    let text = key(1).sign(&token().expires_in(Duration::ZERO));
    assert_eq!(key(1).check(&text), Err(TokenError::Expired { name: "dashboard".to_owned() }));
}

#[test]
fn forged_tokens_are_refused() {
    let text = key(1).sign(&token());
    let parts: Vec<&str> = text.split('.').collect();
    let encode = |json: &str| URL_SAFE_NO_PAD.encode(json);
    let none = encode(r#"{"alg":"none","typ":"JWT","kid":""}"#);
    let claims = encode(r#"{"iss":"peat-mesh","sub":"x","iat":0,"rights":"admin"}"#);
    for forged in [
        format!("{none}.{claims}."),
        format!("{}.{claims}.{}", parts[0], parts[2]),
        format!("{}.{}.", parts[0], parts[1]),
        format!("{none}.{}.{}", parts[1], parts[2]),
        text.replace('.', ""),
        String::new(),
        "x".repeat(100_000),
    ] {
        assert!(key(1).check(&forged).is_err(), "{forged}");
    }
}

#[test]
fn invalid_names_and_rights_are_refused() {
    let rights = || Rights::from_str("read=*").unwrap();
    for name in ["", ".", "a b", "a:b", "ä", &"x".repeat(65)] {
        assert!(matches!(Token::new(name, rights()), Err(TokenError::Name(_))), "{name}");
    }
    assert_eq!(Token::new("x", Rights::default()), Err(TokenError::Useless));
    assert_eq!(Token::new("x", rights()).unwrap().with_roles(vec![String::new()]), Err(TokenError::Roles));
}
