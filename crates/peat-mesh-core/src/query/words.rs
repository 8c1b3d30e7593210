//! Text search: words without case and accents.

use std::borrow::Cow;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_segmentation::UnicodeSegmentation;

use super::limit::Limit;

/// Most words of a search that are looked up in an index.
const LONGEST_COUNT: usize = 8;

/// Returns the words of a text, without case and accents.
pub(crate) fn words(text: &str) -> impl Iterator<Item = String> {
    text.unicode_words().map(fold)
}

fn fold(word: &str) -> String {
    if word.is_ascii() {
        return word.to_ascii_lowercase();
    }
    let mut folded = String::with_capacity(word.len());
    for letter in word.nfkd().filter(|character| !is_combining_mark(*character)).flat_map(char::to_lowercase)
    {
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
    /// Whether the texts in lists count. They do not in rules, where stored rules would disclose more than their authors meant.
    pub(super) looks_into_lists: bool,
}

impl Search {
    /// Returns `None` if the text has no words.
    pub(super) fn new(text: &str, looks_into_lists: bool) -> Option<Self> {
        let words: Vec<_> = words(text).collect();
        (!words.is_empty()).then_some(Self { words, looks_into_lists })
    }

    /// Returns whether the texts together have all words.
    pub(super) fn matches<'a>(&self, mut texts: impl Iterator<Item = &'a str>, limit: &Limit<'_>) -> bool {
        let mut missing = self.missing(limit);
        texts.any(|text| missing.read(text, limit))
    }

    /// Begins a search in texts that arrive one by one.
    pub(super) fn missing(&self, limit: &Limit<'_>) -> MissingWords<'_> {
        limit.spend(self.words.len());
        MissingWords(self.words.iter().map(String::as_str).collect())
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
pub(super) struct MissingWords<'a>(Vec<&'a str>);

impl MissingWords<'_> {
    /// Looks for the words in a further text. Returns whether all of them are found.
    pub(super) fn read(&mut self, text: &str, limit: &Limit<'_>) -> bool {
        // Also a text without words is read.
        if self.0.is_empty() || !limit.spend(text.len() / 4) {
            return self.0.is_empty();
        }
        for word in text.unicode_words() {
            // Most words need no copy.
            let word = if word.is_ascii() { Cow::Borrowed(word) } else { fold(word).into() };
            let begins_with =
                |start: &str| word.get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start));
            // Each word is compared with all that are missing.
            if !limit.spend(word.len() + self.0.len()) {
                return false;
            }
            self.0.retain(|wanted| !begins_with(wanted));
            if self.0.is_empty() {
                return true;
            }
        }
        false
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
