//! Marks that keep a text of a CSV file a text when a spreadsheet opens it: `'=1+1`, and `="0001"`.

use std::borrow::Cow;

/// Longest text within a formula of Excel, in bytes.
const FORMULA_TEXT_BYTES_MAX: usize = 255;

/// Returns whether a spreadsheet can run this text. Apostrophes do not count, so that a mark can be told from them.
fn is_formula(text: &str) -> bool {
    text.trim_start_matches('\'').trim_start().starts_with(['=', '+', '-', '@'])
}

/// Returns a text for a field. `is_for_excel`: also marks texts that could become numbers, dates or truth values.
pub(super) fn marked(text: &str, is_for_excel: bool) -> Cow<'_, str> {
    let can_change = || {
        is_formula(text)
            || text.trim() != text
            || super::columns::truth(text).is_some()
            || text.contains(|character: char| character.is_ascii_digit())
    };
    if is_for_excel && text.len() <= FORMULA_TEXT_BYTES_MAX && !text.contains(['\r', '\n']) && can_change() {
        return format!("=\"{}\"", text.replace('"', "\"\"")).into();
    }
    if is_formula(text) { format!("'{text}").into() } else { text.into() }
}

/// Returns the text of a field that has a mark.
pub(super) fn unmarked(field: &str) -> Option<Cow<'_, str>> {
    if let Some(text) = field.strip_prefix('\'') {
        return is_formula(text).then_some(text.into());
    }
    let quoted = field.strip_prefix("=\"")?.strip_suffix('"')?;
    quoted.split("\"\"").all(|part| !part.contains('"')).then(|| quoted.replace("\"\"", "\"").into())
}
