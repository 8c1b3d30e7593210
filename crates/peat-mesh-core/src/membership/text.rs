//! Reads and prints the lines of a secret file.
//!
//! People save and paste them with quotes, comments, the name of the variable, and line breaks in the middle. So the text is read
//! as words. A word continues the entry before it, unless that entry is complete or the word has a prefix. A secret has no checksum,
//! so its pieces must look wrapped.

use std::iter::Peekable;

use data_encoding::{BASE64, BASE64_NOPAD, BASE64URL, BASE64URL_NOPAD};
use zeroize::Zeroizing;

use super::invitation::PREFIX;
use super::keyring::KeyLine;
use super::{
    EnrollmentLine, Invitation, Keyring, MemberRecord, RootSecret, Succession, derived_name, enrollment,
    succession,
};
use crate::limits::{SECRET_BYTES_MAX, SECRET_BYTES_MIN, SECRETS_COUNT_MAX};

const PREVIOUS: &str = "previous:";
const REVOKED: &str = "revoked:";
const VARIABLE: &str = "PEAT_FORMATION_SECRET";
/// No editor wraps a line after fewer characters. So a sentence is not read as a wrapped secret.
const WRAP_CHARS_MIN: usize = 16;
/// Length of a generated secret, in characters.
const GENERATED_CHARS: usize = 44;
/// No further word is added to an entry of this length, in characters.
const ENTRY_CHARS_MAX: usize = 2 * enrollment::LINE_BYTES_MAX;

/// Why a string is not a valid secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecretError {
    /// The text has no secret and no invitation.
    #[error("the secret is empty")]
    Empty,
    /// The string is not base64.
    #[error("the secret is not base64")]
    NotBase64,
    /// The secret is too short.
    #[error("the secret has {bytes} bytes after base64 decoding; at least {SECRET_BYTES_MIN} are needed")]
    TooShort {
        /// The size after base64 decoding.
        bytes: usize,
    },
    /// The secret is too long.
    #[error("the secret has {bytes} bytes after base64 decoding; at most {SECRET_BYTES_MAX} are allowed")]
    TooLong {
        /// The size after base64 decoding.
        bytes: usize,
    },
    /// An invitation is not valid.
    #[error("the invitation is incomplete or was changed; copy the whole line that begins with {PREFIX}")]
    Invitation,
    /// A revocation is not valid.
    #[error("a line that begins with {REVOKED} is incomplete or was changed")]
    Revocation,
    /// An enrollment line is not valid, or is not the only line with a key.
    #[error(
        "the enrollment line is incomplete, was changed, or is not alone; copy only the whole line that begins with {}",
        enrollment::PREFIX
    )]
    Enrollment,
    /// The line of a retired secret is not valid.
    #[error("a line that begins with {} is incomplete or was changed", succession::PREFIX)]
    Retired,
    /// More text precedes or follows a secret.
    #[error(
        "more text precedes or follows the secret; write it alone on one line; the line of an older secret must begin with {PREVIOUS}"
    )]
    Unmarked,
    /// The lines belong to too many secrets.
    #[error("the lines belong to more than {SECRETS_COUNT_MAX} secrets; remove the oldest")]
    TooMany,
}

impl Keyring {
    /// Parses secrets, invitations and revocations.
    ///
    /// # Errors
    /// When an entry is not valid. The error has nothing of the text.
    pub fn parse(text: &str) -> Result<Self, SecretError> {
        let (mut lines, mut older, mut revoked) = (Vec::<KeyLine>::new(), Vec::new(), Vec::new());
        let (mut successions, mut enrolling) = (Vec::new(), None);
        let mut words = words(text).peekable();
        while let Some(word) = words.next() {
            let (word, is_older) = match word.strip_prefix(PREVIOUS) {
                // A template leaves the prefix of an empty value.
                Some("") => match words.next_if(|next| !next.contains(':') || next.starts_with(PREFIX)) {
                    Some(next) => (next, true),
                    None => continue,
                },
                Some(rest) => (rest, true),
                None => (word, false),
            };
            let line = if word.starts_with(REVOKED) {
                revoked.push(complete(word, &mut words, MemberRecord::parse).ok_or(SecretError::Revocation)?);
                continue;
            } else if let Some(start) = word.strip_prefix(succession::PREFIX) {
                successions.push(complete(start, &mut words, Succession::parse).ok_or(SecretError::Retired)?);
                continue;
            } else if let Some(start) = word.strip_prefix(enrollment::PREFIX) {
                let line =
                    complete(start, &mut words, EnrollmentLine::parse).ok_or(SecretError::Enrollment)?;
                let name = derived_name(line.enrollment.key);
                let grant = line.grant(line.enrollment.key, &name, line.group.rights(&name));
                let (root, invitation) =
                    (RootSecret::new(line.key.as_bytes()), grant.with_key(line.key.clone()));
                enrolling = Some(Box::new(line));
                KeyLine { root, invitation: Some(invitation) }
            } else if let Some(start) = word.strip_prefix(PREFIX) {
                let invitation =
                    complete(start, &mut words, Invitation::parse).ok_or(SecretError::Invitation)?;
                KeyLine { root: RootSecret::new(invitation.key.as_bytes()), invitation: Some(invitation) }
            } else if !is_older && lines.iter().any(|line| line.invitation.is_none()) {
                return Err(SecretError::Unmarked);
            } else {
                KeyLine { root: secret(word, &mut words)?, invitation: None }
            };
            if is_older { older.push(line) } else { lines.push(line) }
        }
        lines.append(&mut older);
        if enrolling.is_some() && lines.len() > 1 {
            return Err(SecretError::Enrollment);
        }
        let mut keyring = Self::new(lines, revoked);
        (keyring.successions, keyring.enrollment) = (successions, enrolling);
        // The revocations of a secret that was removed can stay in the file.
        let is_forged = |record: &MemberRecord| {
            keyring.trusted().iter().any(|keys| keys.id() == record.signer() && !record.is_signed_by(keys))
        };
        match keyring.trusted().len().max(keyring.secrets().count()) {
            0 => Err(SecretError::Empty),
            count if count > SECRETS_COUNT_MAX => Err(SecretError::TooMany),
            _ if keyring.revoked.iter().any(is_forged) => Err(SecretError::Revocation),
            _ => Ok(keyring),
        }
    }

    /// Returns the text that [`Keyring::parse`] reads.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut pieces = Zeroizing::new(Vec::new());
        for line in &self.lines {
            if !pieces.is_empty() {
                pieces.push(format!("\n{PREVIOUS}"));
            }
            let enrolling = self.enrollment.as_ref().map(|line| line.to_text());
            let invitation = enrolling
                .or_else(|| line.invitation.as_ref().map(Invitation::to_text))
                .map(|it| it.to_string());
            pieces.push(invitation.unwrap_or_else(|| BASE64.encode(&line.root.bytes)));
        }
        pieces.extend(self.revoked.iter().map(|record| format!("\n{record}")));
        pieces.extend(self.successions.iter().map(|succession| format!("\n{succession}")));
        Zeroizing::new(pieces.concat())
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_gap = |c: char| c.is_whitespace() || "\"'`“”„‘’,;\u{feff}\u{200b}".contains(c);
    text.split(['\n', '\r']).flat_map(move |line| {
        let is_comment = |at: &usize| line[..*at].chars().next_back().is_none_or(is_gap);
        let line = &line[..line.find('#').filter(is_comment).unwrap_or(line.len())];
        let value =
            line.split_once(VARIABLE).and_then(|(_, rest)| rest.trim_start().strip_prefix(['=', ':']));
        value.unwrap_or(line).split(is_gap).filter(|word| !word.is_empty())
    })
}

/// Returns a buffer with enough capacity, so that the text does not move and leaves no copy in memory.
fn entry(start: &str) -> Zeroizing<String> {
    Zeroizing::new(String::with_capacity(ENTRY_CHARS_MAX) + start)
}

/// Adds words to the start of an entry until it can be parsed.
fn complete<'a, T>(
    start: &str,
    words: &mut impl Iterator<Item = &'a str>,
    parse: fn(&str) -> Option<T>,
) -> Option<T> {
    let mut text = entry(start);
    while text.len() < ENTRY_CHARS_MAX {
        match parse(&text) {
            None => text.push_str(words.next()?),
            parsed => return parsed,
        }
    }
    None
}

fn secret<'a>(
    start: &str,
    words: &mut Peekable<impl Iterator<Item = &'a str>>,
) -> Result<RootSecret, SecretError> {
    let (mut text, mut lengths) = (entry(start), vec![start.len()]);
    while let Some(word) = words.next_if(|word| *word == "=" || !word.contains(':') && !text.ends_with('=')) {
        if start.len() < WRAP_CHARS_MIN {
            return Err(SecretError::NotBase64);
        }
        text.push_str(word);
        lengths.push(word.len());
    }
    if lengths.len() > 1 && !is_wrapped(&text, &lengths) {
        return Err(SecretError::Unmarked);
    }
    let alphabets = [BASE64, BASE64_NOPAD, BASE64URL, BASE64URL_NOPAD];
    let decoded = alphabets.iter().find_map(|alphabet| alphabet.decode(text.as_bytes()).ok());
    let decoded = Zeroizing::new(decoded.ok_or(SecretError::NotBase64)?);
    match decoded.len() {
        // The decoder accepts two secrets without a gap.
        _ if text.trim_end_matches('=').contains('=') => Err(SecretError::Unmarked),
        bytes if bytes < SECRET_BYTES_MIN => Err(SecretError::TooShort { bytes }),
        bytes if bytes > SECRET_BYTES_MAX => Err(SecretError::TooLong { bytes }),
        _ => Ok(RootSecret::new(&decoded)),
    }
}

/// Returns whether a text that was joined from pieces of these lengths is one secret, as an editor or `base64` wraps it.
fn is_wrapped(text: &str, lengths: &[usize]) -> bool {
    let has_one_width = match lengths {
        // The second piece can be a secret of its own.
        [_, last] if *last >= GENERATED_CHARS => false,
        [first, middle @ .., last] => last <= first && middle.iter().all(|length| length == first),
        _ => false,
    };
    // Only the padding proves that the last piece is no other word. A label, such as `formation-secret`, has a hyphen.
    text.ends_with('=') && !text.contains(['-', '_']) && (has_one_width || text.len() == GENERATED_CHARS)
}
