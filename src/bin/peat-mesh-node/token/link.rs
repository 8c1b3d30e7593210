//! A link that logs a browser in, and its QR code for the terminal.

use std::fmt::Display;
use std::io::{IsTerminal, stdout};

use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};
use reqwest::Url;

/// Parses the address of the page that a link opens.
pub(crate) fn parse_page(text: &str) -> Result<Url, String> {
    let is_page = |url: &Url| matches!(url.scheme(), "http" | "https") && url.fragment().is_none();
    let expected = "expected an address without #, such as https://vehicle-7.example.org:8081/";
    Url::parse(text).ok().filter(is_page).ok_or_else(|| expected.to_owned())
}

/// Returns the link for a page. The token is in the fragment, which browsers send to no server.
pub(crate) fn login_link(page: impl Display, token: &str) -> String {
    format!("{page}#token={token}")
}

/// Returns the link on the first line, and then its QR code.
pub(super) fn with_code(page: &Url, token: &str) -> String {
    let link = login_link(page, token);
    // A screen has no stains, and a smaller code is easier to scan.
    let Ok(code) = QrCode::with_error_correction_level(&link, EcLevel::L) else {
        return format!(
            "{link}\nThe link is too long for a QR code. Give the token fewer collections or roles."
        );
    };
    // Cameras need black on white, whatever colors the terminal has.
    let (colors, reset) = if stdout().is_terminal() { ("\x1b[30;107m", "\x1b[0m") } else { ("", "") };
    code.render::<Dense1x2>().build().lines().fold(link, |text, line| text + "\n" + colors + line + reset)
}
