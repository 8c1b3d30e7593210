//! Tokens of other issuers (JSON Web Tokens, RFC 7519), and the public keys that check them (RFC 7517).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Longest token, in bytes.
const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// A token whose signature is not checked yet.
#[derive(Debug)]
pub(crate) struct Jwt<'a> {
    algorithm: String,
    /// The id of the key.
    pub(crate) key: Option<String>,
    /// Extensions that a reader must understand (`crit`). This program knows none.
    pub(crate) critical: Option<Value>,
    pub(crate) claims: Map<String, Value>,
    signed: &'a str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct JwtHeader {
    alg: String,
    typ: Option<String>,
    kid: Option<String>,
    crit: Option<Value>,
}

impl<'a> Jwt<'a> {
    /// Decodes a token; `None` if the text is something else.
    pub(crate) fn decode(text: &'a str) -> Option<Self> {
        if text.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
        let header: JwtHeader = serde_json::from_slice(&decode(header)?).ok()?;
        // Issuers also sign other things with the same keys, such as the end of a session.
        let is_token = |kind: &str| {
            ["jwt", "at+jwt", "application/jwt", "application/at+jwt"]
                .iter()
                .any(|known| kind.eq_ignore_ascii_case(known))
        };
        if !header.typ.as_deref().is_none_or(is_token) {
            return None;
        }
        let claims = serde_json::from_slice(&decode(claims)?).ok()?;
        Some(Self {
            algorithm: header.alg,
            key: header.kid,
            critical: header.crit,
            claims,
            signed,
            signature: decode(signature)?,
        })
    }

    /// Returns a claim that is text.
    pub(crate) fn text(&self, claim: &str) -> Option<&str> {
        self.claims.get(claim)?.as_str()
    }

    /// Returns the program that has requested the token.
    pub(crate) fn client(&self) -> Option<&str> {
        ["client_id", "azp", "appid", "cid"].into_iter().find_map(|claim| self.text(claim))
    }

    /// Returns the programs that must accept the token. Without `aud`, this is its client.
    pub(crate) fn audiences(&self) -> Vec<&str> {
        match self.claims.get("aud") {
            Some(Value::Array(all)) if !all.is_empty() => all.iter().filter_map(Value::as_str).collect(),
            None | Some(Value::Null | Value::Array(_)) => self.client().into_iter().collect(),
            Some(one) => one.as_str().into_iter().collect(),
        }
    }

    /// Returns a claim that is a time, in milliseconds since 1970.
    pub(crate) fn time_ms(&self, claim: &str) -> Option<i64> {
        Some((self.claims.get(claim)?.as_f64()? * 1e3) as i64)
    }

    /// Returns whether this key made the signature.
    pub(crate) fn is_signed_by(&self, key: &IssuerKey) -> bool {
        if key.algorithm.as_ref().is_some_and(|algorithm| *algorithm != self.algorithm) {
            return false;
        }
        let message = self.signed.as_bytes();
        // The key decides which algorithms are possible, so a token cannot choose a weaker one.
        match &key.material {
            Material::Rsa { n, e } => {
                let algorithm = match self.algorithm.as_str() {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                RsaPublicKeyComponents { n, e }.verify(algorithm, message, &self.signature).is_ok()
            }
            Material::Curve(curve, point) => {
                let algorithm: &dyn signature::VerificationAlgorithm = match (self.algorithm.as_str(), curve)
                {
                    ("ES256", Curve::P256) => &signature::ECDSA_P256_SHA256_FIXED,
                    ("ES384", Curve::P384) => &signature::ECDSA_P384_SHA384_FIXED,
                    ("EdDSA" | "Ed25519", Curve::Ed25519) => &signature::ED25519,
                    _ => return false,
                };
                UnparsedPublicKey::new(algorithm, point).verify(message, &self.signature).is_ok()
            }
        }
    }
}

/// A public key of an issuer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IssuerKey {
    id: Option<String>,
    algorithm: Option<String>,
    material: Material,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Material {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Curve(Curve, Vec<u8>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Curve {
    P256,
    P384,
    Ed25519,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Map<String, Value>>,
}

impl IssuerKey {
    /// Reads a key set (JWKS). Leaves out keys that do not sign tokens, and kinds that this program does not know.
    ///
    /// # Errors
    /// When the text is no key set.
    pub(crate) fn read_set(json: &[u8]) -> Result<Vec<Self>, serde_json::Error> {
        let set: KeySet = serde_json::from_slice(json)?;
        Ok(set.keys.iter().filter_map(Self::read).collect())
    }

    fn read(key: &Map<String, Value>) -> Option<Self> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?).ok();
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => Material::Rsa { n: bytes("n")?, e: bytes("e")? },
            ("EC", Some("P-256")) => Material::Curve(Curve::P256, point()?),
            ("EC", Some("P-384")) => Material::Curve(Curve::P384, point()?),
            ("OKP", Some("Ed25519")) => Material::Curve(Curve::Ed25519, bytes("x")?),
            _ => return None,
        };
        Some(Self { id: text("kid").map(str::to_owned), algorithm: text("alg").map(str::to_owned), material })
    }

    /// Returns whether a token that names this key can be signed by it. A token can also name none.
    pub(crate) fn has_id(&self, id: Option<&str>) -> bool {
        id.is_none_or(|id| self.id.as_deref() == Some(id))
    }
}
