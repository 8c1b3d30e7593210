//! Numbers as spreadsheets write them in each country, and digits that only look like numbers.

use std::net::Ipv4Addr;

use serde_json::Number;

/// Most digits of a whole number. Longer ones are serial or card numbers, which a float would round.
const WHOLE_DIGITS_MAX: usize = 15;
/// Most digits of a whole number after `+` that is no phone number.
const SIGNED_DIGITS_MAX: usize = 6;
/// Marks between thousands, apart from the point and the comma.
const GROUP_MARKS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '’'];
pub(super) const CURRENCIES: [char; 6] = ['$', '€', '£', '¥', '₹', '₩'];

/// Returns a float as a number of JSON: 12 for 12.0.
pub(super) fn from_float(float: f64) -> Option<Number> {
    let is_whole = float.fract() == 0.0 && float.abs() < 2_f64.powi(53);
    if is_whole { Some((float as i64).into()) } else { Number::from_f64(float) }
}

/// Returns the number in a cell, unless the cell can be a code: `0001`, `+4930`, `5E10`, `601 234 567` or an IP address.
pub(super) fn guess(text: &str, decimal: char) -> Option<Number> {
    let digits = text.strip_prefix(['-', '−', '(']).unwrap_or(text);
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let whole = digits.split([decimal, 'e', 'E']).next()?;
    let is_code = whole.starts_with('0') && whole.len() > 1
        || whole.bytes().filter(u8::is_ascii_digit).count() > WHOLE_DIGITS_MAX
        || digits.contains([' ', 'e', 'E']) && !digits.contains([decimal, '+', '-'])
        || digits.ends_with(['-', ')']) && !digits.contains(['.', ','])
        || digits.ends_with(decimal)
        || digits.contains(CURRENCIES)
        || text.parse::<Ipv4Addr>().is_ok();
    if is_code { None } else { parse(text, decimal) }
}

/// Returns whether a cell is a number with a sign, as loggers write it, and too short for a phone number.
pub(super) fn is_signed(text: &str, decimal: char) -> bool {
    let whole = text.strip_prefix(['+', '-']).and_then(|digits| digits.split(decimal).next());
    whole.is_some_and(|whole| whole.len() <= SIGNED_DIGITS_MAX || text.contains(decimal))
        && parse(text, decimal).is_some()
}

/// Returns whether the number that was read from a text has all its significant digits.
pub(super) fn is_exact(text: &str, number: &Number) -> bool {
    let significant = |text: &str| {
        let mantissa = text.chars().map(narrow).take_while(|character| !matches!(character, 'e' | 'E'));
        mantissa.filter(char::is_ascii_digit).collect::<String>().trim_matches('0').to_owned()
    };
    text.len() <= WHOLE_DIGITS_MAX && !text.contains(['e', 'E'])
        || significant(text) == significant(&number.to_string())
}

/// Returns whether digits with several points can be a code: they look like a phone number, or are from a file with commas as its delimiter.
pub(super) fn can_be_code(text: &str, has_commas: bool) -> bool {
    text.bytes().all(|byte| byte == b'.' || byte.is_ascii_digit())
        && text.matches('.').count() > 1
        && (has_commas || text.split('.').map(str::len).eq([3, 3, 3]))
}

/// Parses a cell that must be a number, and ignores its currency. Accountants write -2 as `(2)` or `2-`.
pub(super) fn parse(text: &str, decimal: char) -> Option<Number> {
    if let Ok(whole) = text.parse::<i64>() {
        return Some(whole.into());
    }
    if text.contains(|character| CURRENCIES.contains(&character) || narrow(character) != character) {
        let plain: String =
            text.chars().map(narrow).filter(|character| !CURRENCIES.contains(character)).collect();
        return parse(plain.trim(), decimal);
    }
    let negated = text.strip_prefix(['-', '−']).or_else(|| text.strip_suffix('-'));
    let negated = negated.or_else(|| text.strip_prefix('(')?.strip_suffix(')'));
    let digits = negated.or_else(|| text.strip_prefix('+')).unwrap_or(text);
    let (whole, rest) = digits.split_at(digits.find([decimal, 'e', 'E']).unwrap_or(digits.len()));
    let mut plain = String::from(if negated.is_some() { "-" } else { "" });
    let groups = whole.split(|mark| matches!(mark, '.' | ',') || GROUP_MARKS.contains(&mark));
    for (index, group) in groups.enumerate() {
        let fits = match index {
            0 => group == whole || (1..=3).contains(&group.len()) && !group.starts_with('0'),
            _ => group.len() == 3,
        };
        if !fits || !group.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        plain.push_str(group);
    }
    plain.push_str(&rest.replacen(decimal, ".", 1));
    from_float(plain.parse().ok()?)
}

/// Returns the ASCII character for a full-width one, as East Asian keyboards type them.
fn narrow(character: char) -> char {
    match character {
        '！'..='～' => char::from((u32::from(character) - u32::from('！')) as u8 + b'!'),
        _ => character,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_each_country_have_their_value() {
        for (text, decimal) in [
            ("-1234.5", '.'),
            ("(1234.5)", '.'),
            ("1.234,50-", ','),
            ("-1,234.50", '.'),
            ("−1.234,5", ','),
            ("-1 234,5", ','),
            ("-1’234.5", '.'),
            ("-1,2345E+03", ','),
        ] {
            assert_eq!(guess(text, decimal), Number::from_f64(-1234.5), "{text}");
        }
        assert_eq!(
            ["(2)", "2-", "-002", "-$2", "－２ €"].map(|text| parse(text, '.').unwrap().as_i64()),
            [Some(-2); 5]
        );
    }

    #[test]
    fn codes_are_no_numbers() {
        for text in [
            "0001",
            "+4930",
            "5E10",
            "601 234 567",
            "192.168.100.200",
            "4111111111111111",
            "1.2.3",
            "NaN",
            "(2)",
            "2 €",
            "1e+999",
            "1.",
            "-",
        ] {
            assert_eq!([guess(text, '.'), guess(text, ',')], [None, None], "{text}");
        }
    }
}
