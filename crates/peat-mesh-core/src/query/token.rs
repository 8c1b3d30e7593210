//! Splits the text of an expression into tokens.

use serde_json::Number;

use super::ExpressionError;
use crate::limits::EXPRESSION_BYTES_MAX;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Lexeme {
    Name(String),
    Number(Number),
    Text(String),
    Symbol(&'static str),
    End,
}

/// A token and its first byte in the text.
pub(super) type Placed = (usize, Lexeme);

/// Longer symbols come first.
const SYMBOLS: [&str; 24] = [
    "&&", "||", "==", "!=", "<=", ">=", "<", ">", "!", "(", ")", "[", "]", "{", "}", ",", ".", "+", "-", "*",
    "/", "%", "?", ":",
];

/// Returns the tokens; the last one is [`Lexeme::End`].
pub(super) fn split(text: &str, is_space: fn(char) -> bool) -> Result<Vec<Placed>, ExpressionError> {
    if text.len() > EXPRESSION_BYTES_MAX {
        return Err(ExpressionError::TooLong { bytes: text.len(), bytes_max: EXPRESSION_BYTES_MAX });
    }
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        if is_space(first) {
            at += first.len_utf8();
            continue;
        }
        let (bytes, token) = if first.is_ascii_digit() {
            number(rest).map_err(|reason| ExpressionError::at(text, at, reason))?
        } else if first.is_ascii_alphabetic() || first == '_' {
            let end =
                rest.find(|next: char| !next.is_ascii_alphanumeric() && next != '_').unwrap_or(rest.len());
            match &rest[..end] {
                "r" if rest[end..].starts_with(['\'', '"']) => {
                    let (bytes, token) =
                        quoted(&rest[1..], true).map_err(|reason| ExpressionError::at(text, at, reason))?;
                    (bytes + 1, token)
                }
                name => (end, Lexeme::Name(name.to_owned())),
            }
        } else if matches!(first, '\'' | '"') {
            quoted(rest, false).map_err(|reason| ExpressionError::at(text, at, reason))?
        } else if let Some(symbol) = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
            (symbol.len(), Lexeme::Symbol(symbol))
        } else {
            let reason = match first {
                '=' => "= is not an operator; use == to compare, as in doc.country == 'DE'".to_owned(),
                '&' | '|' => format!("{first} is not an operator; use {first}{first}"),
                '‘' | '’' | '‚' | '“' | '”' | '„' | '`' => {
                    format!("{first} is not a straight quote; use ' or \"")
                }
                _ if first.is_whitespace() || matches!(first, '\u{200b}' | '\u{feff}') => {
                    format!("{first:?} is an invisible character, as in copied text; use a plain space")
                }
                _ if first.is_alphabetic() => {
                    format!("unexpected character {first:?}; write such a field as doc['größe']")
                }
                _ => format!("unexpected character {first:?}"),
            };
            return Err(ExpressionError::at(text, at, reason));
        };
        tokens.push((at, token));
        at += bytes;
    }
    tokens.push((text.len(), Lexeme::End));
    Ok(tokens)
}

fn number(rest: &str) -> Result<(usize, Lexeme), String> {
    let bytes = rest.as_bytes();
    let digits = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut end = digits(0);
    let mut is_float = false;
    if bytes.get(end) == Some(&b'.') && digits(end + 1) > 0 {
        is_float = true;
        end += 1 + digits(end + 1);
    }
    if matches!(bytes.get(end), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-')));
        let exponent = digits((end + 1 + sign).min(bytes.len()));
        if exponent > 0 {
            is_float = true;
            end += 1 + sign + exponent;
        }
    }
    let text = &rest[..end];
    let number = match is_float {
        true => text.parse().ok().and_then(Number::from_f64),
        false => text.parse::<u64>().ok().map(Number::from),
    };
    let number = number.ok_or_else(|| format!("the number {text} does not fit 64 bits"))?;
    // CEL marks unsigned numbers. Here, all numbers compare by value.
    let is_marked = !is_float && matches!(bytes.get(end), Some(b'u' | b'U'));
    let end = end + usize::from(is_marked);
    match bytes.get(end) {
        Some(next) if next.is_ascii_alphanumeric() || *next == b'_' => {
            Err(format!("a number ends before {:?}; put strings in quotes", char::from(*next)))
        }
        _ => Ok((end, Lexeme::Number(number))),
    }
}

/// Reads a text in quotes. In a raw text, a backslash is an ordinary character.
fn quoted(rest: &str, is_raw: bool) -> Result<(usize, Lexeme), String> {
    let mut characters = rest.char_indices();
    let quote = characters.next().map(|(_, quote)| quote);
    let mut text = String::new();
    while let Some((at, character)) = characters.next() {
        if Some(character) == quote {
            return Ok((at + 1, Lexeme::Text(text)));
        }
        if character != '\\' || is_raw {
            text.push(character);
            continue;
        }
        let escape = characters.next().map(|(_, escape)| escape);
        let single = match escape {
            Some('a') => Some('\u{7}'),
            Some('b') => Some('\u{8}'),
            Some('t') => Some('\t'),
            Some('n') => Some('\n'),
            Some('v') => Some('\u{b}'),
            Some('f') => Some('\u{c}'),
            Some('r') => Some('\r'),
            same @ Some('\\' | '\'' | '"' | '`' | '?') => same,
            _ => None,
        };
        if let Some(character) = single {
            text.push(character);
            continue;
        }
        let digits = match escape {
            Some('x') => 2,
            Some('u') => 4,
            Some('U') => 8,
            _ => return Err("unknown escape; write a backslash as \\\\".to_owned()),
        };
        let code: String = characters.by_ref().take(digits).map(|(_, digit)| digit).collect();
        let is_complete = code.len() == digits && code.bytes().all(|digit| digit.is_ascii_hexdigit());
        let character = u32::from_str_radix(&code, 16).ok().filter(|_| is_complete).and_then(char::from_u32);
        text.push(
            character.ok_or_else(|| format!("{code:?} is not a character code of {digits} hex digits"))?,
        );
    }
    Err("this string has no closing quote".to_owned())
}
