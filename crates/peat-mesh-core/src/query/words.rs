//! Text search: words without case and accents.

use std::borrow::Cow;
use std::collections::BTreeSet;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_segmentation::UnicodeSegmentation;

use super::datum::{Datum, Number};
use super::limit::{Limit, STEP_BYTES};
use crate::limits::{INDEX_KEYS_COUNT_MAX, INDEX_TEXT_BYTES_MAX};

/// Most words of a search that are looked up in an index.
const LONGEST_COUNT: usize = 8;

/// Returns the words of a text, without case and accents.
fn words(text: &str) -> impl Iterator<Item = String> {
    text.unicode_words().map(fold_word)
}

/// Returns the rest of a word after each sign in it, such as `station_7` and `7` of `pump_station_7`. Unicode keeps such a word
/// whole, but people search for its parts.
fn inner_starts(word: &str) -> impl Iterator<Item = &str> {
    let signs = word.match_indices(|character: char| !character.is_alphanumeric());
    signs.map(|(at, sign)| &word[at + sign.len()..]).filter(|rest| rest.starts_with(char::is_alphanumeric))
}

/// Returns what a search reads of a value: a text, or the digits of an integer.
fn searched_text(value: Datum<'_>) -> Option<Cow<'_, str>> {
    match value {
        Datum::Text(text) => Some(text.into()),
        Datum::Number(Number::Int(number)) => Some(number.to_string().into()),
        _ => None,
    }
}

/// Adds the keys of a value in a text index, until there are [`INDEX_KEYS_COUNT_MAX`].
pub(super) fn add_keys(value: Datum<'_>, keys: &mut BTreeSet<Vec<u8>>) {
    for word in words(&searched_text(value).unwrap_or_default()) {
        for start in [word.as_str()].into_iter().chain(inner_starts(&word)) {
            if keys.len() == INDEX_KEYS_COUNT_MAX {
                return;
            }
            keys.insert(start.as_bytes()[..start.len().min(INDEX_TEXT_BYTES_MAX)].to_vec());
        }
    }
}

/// Returns a text without case and accents. Indexes store the result.
pub(super) fn fold(text: &str) -> String {
    // Other marks are letters to their readers, such as the vowels of Hindi and Thai. Without them, different names would be equal.
    let folded = without_marks(text, |mark| matches!(mark, '\u{300}'..='\u{36f}'));
    if folded.is_ascii() { folded } else { folded.nfc().collect() }
}

/// Returns a word for a search, which would rather find too much.
fn fold_word(word: &str) -> String {
    without_marks(word, is_combining_mark)
}

fn without_marks(word: &str, is_dropped: impl Fn(char) -> bool) -> String {
    if word.is_ascii() {
        return word.to_ascii_lowercase();
    }
    let mut folded = String::with_capacity(word.len());
    for letter in word.nfkd().filter(|character| !is_dropped(*character)).flat_map(char::to_lowercase) {
        match typed_as(letter) {
            Some(letters) => folded.push_str(letters),
            None => folded.push(letter),
        }
    }
    folded
}

/// Returns what people type for a lower-case letter that Unicode does not split into a base and an accent.
fn typed_as(letter: char) -> Option<&'static str> {
    Some(match letter {
        'ß' => "ss",
        'æ' => "ae",
        'œ' => "oe",
        'þ' => "th",
        'ɓ' => "b",
        'đ' | 'ð' | 'ɖ' | 'ɗ' => "d",
        'ə' | 'ǝ' | 'ɛ' => "e",
        'ƒ' => "f",
        'ǥ' => "g",
        'ħ' => "h",
        'ı' | 'ɨ' => "i",
        'ƙ' => "k",
        'ł' => "l",
        'ŋ' | 'ɲ' => "n",
        'ø' | 'ɔ' => "o",
        'ŧ' => "t",
        'ʉ' => "u",
        'ƴ' => "y",
        'ƶ' => "z",
        'ς' => "σ",
        '’' | '‘' | 'ʼ' | 'ʻ' => "'",
        // The Catalan dot in l·l, the soft hyphen, joiners and marks of direction.
        '·' | '\u{ad}' | '\u{200c}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => "",
        _ => return None,
    })
}

/// What a search looks for: all of these words, each as the beginning of a word.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Search {
    words: Vec<String>,
    /// Whether lists, integers and the parts of words count. They do not in rules, where stored rules would disclose more than
    /// their authors meant.
    pub(super) is_wide: bool,
}

impl Search {
    /// Returns `None` if the text has no words.
    pub(super) fn new(text: &str, is_wide: bool) -> Option<Self> {
        let words: Vec<_> = words(text).collect();
        (!words.is_empty()).then_some(Self { words, is_wide })
    }

    /// Returns whether the texts together have all words.
    pub(super) fn matches<'a>(&self, mut texts: impl Iterator<Item = &'a str>, limit: &Limit<'_>) -> bool {
        let mut missing = self.missing(limit);
        texts.any(|text| missing.read(text, limit))
    }

    /// Begins a search in texts that arrive one by one.
    pub(super) fn missing(&self, limit: &Limit<'_>) -> MissingWords<'_> {
        limit.spend(self.words.len());
        MissingWords { words: self.words.iter().map(String::as_str).collect(), is_wide: self.is_wide }
    }

    /// Returns up to [`LONGEST_COUNT`] words, the longest first. Few documents have a long word.
    pub(super) fn longest(&self) -> Vec<&str> {
        let mut words: Vec<_> = self.words.iter().map(String::as_str).collect();
        words.sort_by_key(|word| std::cmp::Reverse(word.len()));
        words.truncate(LONGEST_COUNT);
        words
    }
}

/// The words of a search that no text has had yet.
pub(super) struct MissingWords<'a> {
    words: Vec<&'a str>,
    is_wide: bool,
}

impl MissingWords<'_> {
    /// Looks for the words in a further value, which is no list. Returns whether all of them are found.
    pub(super) fn read_value(&mut self, value: Datum<'_>, limit: &Limit<'_>) -> bool {
        (self.is_wide || matches!(value, Datum::Text(_)))
            && searched_text(value).is_some_and(|text| self.read(&text, limit))
    }

    fn read(&mut self, text: &str, limit: &Limit<'_>) -> bool {
        // Also a text without words is read.
        if self.words.is_empty() || !limit.spend(text.len() / 4) {
            return self.words.is_empty();
        }
        for word in text.unicode_words() {
            // Most words need no copy.
            let word = if word.is_ascii() { Cow::Borrowed(word) } else { fold_word(word).into() };
            // Each word is compared with all that are missing.
            if !limit.spend(word.len() + self.words.len()) {
                return false;
            }
            self.remove_starts_of(&word);
            for rest in inner_starts(if self.is_wide { &word } else { "" }) {
                let bytes: usize = self.words.iter().map(|wanted| wanted.len().min(rest.len())).sum();
                if !limit.spend(bytes / STEP_BYTES) {
                    return false;
                }
                self.remove_starts_of(rest);
            }
            if self.words.is_empty() {
                return true;
            }
        }
        false
    }

    fn remove_starts_of(&mut self, word: &str) {
        self.words
            .retain(|wanted| !word.get(..wanted.len()).is_some_and(|own| own.eq_ignore_ascii_case(wanted)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_equal_what_people_type_for_them() {
        for (written, typed) in [
            ("Straße GROẞ", "STRASSE gross"),
            ("Łódź Tromsø Đakovo Ħamrun", "Lodz tromso dakovo hamrun"),
            ("İzmir Diyarbakır", "izmir DIYARBAKIR"),
            ("Ærø Œuvre Þórshöfn", "aero oeuvre thorshofn"),
            ("Ρόδος", "ΡΟΔΟΣ"),
            ("O’Hare Flug\u{ad}hafen", "o'hare flughafen"),
        ] {
            assert_eq!(words(written).collect::<Vec<_>>(), words(typed).collect::<Vec<_>>());
        }
    }

    #[test]
    fn all_words_must_begin_a_word() {
        let found = |search: &str, texts: &[&str]| {
            let limit = Limit::new(&|| true);
            Search::new(search, true).unwrap().matches(texts.iter().copied(), &limit)
        };
        assert!(found("zurich INTER", &["Flughafen Zürich", "International"]));
        assert!(found("σόφια", &["ΣΟΦΙΑ"]));
        assert!(!found("zurich berlin", &["Zürich"]));
        assert!(!found("rich", &["Zürich"]));
        assert_eq!(Search::new(" ,. ", true), None);
    }
}
