//! Text search: words without case and accents.

use std::borrow::Cow;

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_segmentation::UnicodeSegmentation;

use super::limit::Limit;

/// Changes whenever [`words`] returns other words, so that stored indexes of words are built again.
pub(super) const FOLDING_VERSION: u32 = 1;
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
pub(crate) struct Search(Vec<String>);

impl Search {
    /// Returns `None` if the text has no words.
    pub(super) fn new(text: &str) -> Option<Self> {
        let words: Vec<_> = words(text).collect();
        (!words.is_empty()).then_some(Self(words))
    }

    /// Returns whether the texts together have all words.
    pub(super) fn matches<'a>(&self, texts: impl Iterator<Item = &'a str>, limit: &Limit<'_>) -> bool {
        let mut missing: Vec<&str> = self.0.iter().map(String::as_str).collect();
        for text in texts {
            for word in text.unicode_words() {
                // Most words need no copy.
                let word = if word.is_ascii() { Cow::Borrowed(word) } else { fold(word).into() };
                let begins_with =
                    |start: &str| word.get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start));
                // Each word is compared with all that are missing.
                if !limit.spend(word.len() + missing.len()) {
                    return false;
                }
                missing.retain(|wanted| !begins_with(wanted));
                if missing.is_empty() {
                    return true;
                }
            }
        }
        false
    }

    /// Returns up to [`LONGEST_COUNT`] words, the longest first. Few documents have a long word.
    pub(super) fn longest(&self) -> Vec<&str> {
        let mut words: Vec<_> = self.0.iter().map(String::as_str).collect();
        words.sort_by_key(|word| std::cmp::Reverse(word.len()));
        words.truncate(LONGEST_COUNT);
        words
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
            Search::new(search).unwrap().matches(texts.iter().copied(), &limit)
        };
        assert!(found("zurich INTER", &["Flughafen Zürich", "International"]));
        assert!(found("σόφια", &["ΣΟΦΙΑ"]));
        assert!(!found("zurich berlin", &["Zürich"]));
        assert!(!found("rich", &["Zürich"]));
        assert_eq!(Search::new(" ,. "), None);
    }
}
