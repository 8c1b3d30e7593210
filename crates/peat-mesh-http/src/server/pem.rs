//! Reads certificates and keys as people save them: PEM in any Unicode encoding, indented or on one line, in base64, or DER.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use peat_mesh_runtime::decode_text;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;

const DASHES: &str = "-----";
const OTHER_FORMS: &str = "convert a .pfx or .p12 file with `openssl pkcs12 -nodes`";

/// Returns the PEM in a file with each marker and each content on a line of its own.
fn tidied(file: &[u8]) -> String {
    // Comments between the sections can have any encoding.
    let text = decode_text(file).unwrap_or_else(|_| String::from_utf8_lossy(file));
    let joined =
        |text: &str| text.replace("\\r", "").replace("\\n", "").split_whitespace().collect::<String>();
    // Kubernetes shows the files of a Secret in base64.
    let unwrapped =
        BASE64_STANDARD.decode(joined(&text)).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let line = |part: &str| match part.starts_with("BEGIN ") || part.starts_with("END ") {
        true => format!("{DASHES}{part}{DASHES}\n"),
        false => joined(part) + "\n",
    };
    unwrapped.as_deref().unwrap_or(&text).split(DASHES).map(line).collect()
}

/// Returns the certificates of a file. The error continues a sentence that begins with the name of the file.
pub(crate) fn certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let binary = CertificateDer::from(file);
    if ParsedCertificate::try_from(&binary).is_ok() {
        return Ok(vec![binary.into_owned()]);
    }
    match CertificateDer::pem_slice_iter(tidied(file).as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(chain) if chain.is_empty() => Err(format!("has no certificate in PEM or DER; {OTHER_FORMS}")),
        chain => chain.map_err(|error| format!("has invalid PEM: {error}")),
    }
}

/// Returns the private key of a file. The error continues a sentence that begins with the name of the file.
pub(crate) fn private_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let pem = tidied(file);
    let key =
        PrivateKeyDer::from_pem_slice(pem.as_bytes()).or_else(|_| PrivateKeyDer::try_from(file.to_vec()));
    key.map_err(|_| match pem.contains("ENCRYPTED") {
        true => "has a key with a password; remove the password with `openssl pkey`".to_owned(),
        false => format!("has no private key in PEM or DER; {OTHER_FORMS}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_forms_give_the_same_certificate_and_key() {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.der().clone(), made.signing_key.serialize_der());
        let pem = made.cert.pem() + &made.signing_key.serialize_pem();
        let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts = [
            windows,
            pem.replace('\n', "\n  "),
            pem.replace('\n', " "),
            format!("{pem:?}"),
            BASE64_STANDARD.encode(&pem),
        ];
        for file in texts.map(String::into_bytes).into_iter().chain([utf_16]) {
            assert_eq!(certificates(&file).unwrap(), std::slice::from_ref(&certificate));
            assert_eq!(private_key(&file).unwrap().secret_der(), key);
        }
        assert_eq!(certificates(&certificate).unwrap()[0], certificate);
        assert_eq!(private_key(&key).unwrap().secret_der(), key);
        let locked = pem.replace("PRIVATE", "ENCRYPTED PRIVATE");
        assert!(private_key(locked.as_bytes()).unwrap_err().contains("password"));
    }
}
