//! Which characters are letters, and how their case changes. `upper`, `lower`, `initcap`, ILIKE and regular expressions
//! all ask here. The rules are those that PostgreSQL has for each kind of locale (`formatting.c`, `regc_pg_locale.c`).

use std::borrow::Cow;
use std::fmt;

use icu_casemap::CaseMapper;
use icu_casemap::options::TitlecaseOptions;
use icu_locale_core::LanguageIdentifier;
use icu_locale_core::subtags::Language;
use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup, WordBreak};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Letters {
    /// Only those of ASCII, as in the locale C.
    Ascii,
    /// Those of glibc's locales. A change of case maps one character to one.
    #[default]
    Unicode,
    /// Like [`Self::Unicode`], with a dotted and a dotless `i`.
    Turkic,
    /// Those of ICU. A change of case depends on the language and the neighbours, and may change the length.
    Icu(Language),
}

impl Letters {
    /// The reverse of `to_string`.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "ascii" => Some(Self::Ascii),
            "unicode" => Some(Self::Unicode),
            "turkic" => Some(Self::Turkic),
            _ => Language::try_from_str(name.strip_prefix("icu ")?).ok().map(Self::Icu),
        }
    }

    /// Whether the other case of each ASCII letter is one too.
    #[must_use]
    pub fn keeps_ascii(self) -> bool {
        match self {
            Self::Ascii | Self::Unicode => true,
            Self::Turkic => false,
            Self::Icu(language) => !matches!(language.as_str(), "tr" | "az"),
        }
    }

    #[must_use]
    pub fn lower_character(self, character: char) -> char {
        match self {
            Self::Turkic if character == 'I' => 'ı',
            _ if self == Self::Ascii || character.is_ascii() => character.to_ascii_lowercase(),
            _ => CaseMapper::new().simple_lowercase(character),
        }
    }

    #[must_use]
    pub fn upper_character(self, character: char) -> char {
        match self {
            Self::Turkic if character == 'i' => 'İ',
            _ if self == Self::Ascii || character.is_ascii() => character.to_ascii_uppercase(),
            _ => CaseMapper::new().simple_uppercase(character),
        }
    }

    pub fn write_lower(self, text: &str, out: &mut String) {
        match self {
            Self::Icu(language) => out.push_str(&CaseMapper::new().lowercase_to_string(text, &language.into())),
            _ => out.extend(text.chars().map(|character| self.lower_character(character))),
        }
    }

    pub fn write_upper(self, text: &str, out: &mut String) {
        match self {
            Self::Icu(language) => out.push_str(&CaseMapper::new().uppercase_to_string(text, &language.into())),
            _ => out.extend(text.chars().map(|character| self.upper_character(character))),
        }
    }

    /// Writes each word with a capital first letter.
    pub fn write_capitalized(self, text: &str, out: &mut String) {
        if let Self::Icu(language) = self {
            return out.extend(words_of(text).map(|word| capitalized(word, &language.into())));
        }

        let mut is_in_word = false;
        for character in text.chars() {
            out.push(if is_in_word { self.lower_character(character) } else { self.upper_character(character) });
            is_in_word = character.is_ascii_alphanumeric()
                || (self != Self::Ascii && (character.is_alphabetic() || is_digit(character)));
        }
    }

    /// The members of a class such as `alpha`, for the inside of brackets in the syntax of the `regex` crate.
    #[must_use]
    pub fn class(self, name: &str) -> Option<&'static str> {
        let [ascii, glibc, icu] = match name {
            "alnum" => ["[:alnum:]", r"\p{Alphabetic}\p{Nd}", r"\p{L}\p{Nd}"],
            "alpha" => ["[:alpha:]", r"[\p{Alphabetic}\p{Nd}--0-9]", r"\p{L}"],
            "ascii" => ["[:ascii:]"; 3],
            "blank" => ["[:blank:]"; 3],
            "cntrl" => [r"\p{Cc}"; 3],
            "digit" => ["0-9", "0-9", r"\p{Nd}"],
            "graph" => ["[:graph:]", r"[^\p{Cc}\p{Cn}\p{Z}]\xA0\x{2007}\x{202F}", r"[^\p{Cc}\p{Cf}\p{Cn}\p{Z}]"],
            "lower" => ["a-z", r"\p{Lowercase}\x{1C5}\x{1C8}\x{1CB}\x{1F2}", r"\p{Ll}"],
            "print" => ["[:print:]", r"[^\p{Cc}\p{Cn}\p{Zl}\p{Zp}]", r"\P{C}"],
            "punct" => ["[:punct:]", r"[^\p{Cc}\p{Cn}\p{Z}\p{Alphabetic}\p{Nd}]\xA0\x{2007}\x{202F}", r"\p{P}"],
            "space" => ["[:space:]", r"[\p{White_Space}--\x85\xA0\x{2007}\x{202F}]", r"\p{White_Space}\x1C-\x1F"],
            "upper" => ["A-Z", r"\p{Uppercase}\p{Lt}", r"\p{Lu}"],
            "word" => ["[:word:]", r"\p{Alphabetic}\p{Nd}_", r"\p{L}\p{Nd}_"],
            "xdigit" => ["[:xdigit:]"; 3],
            _ => return None,
        };
        Some(match self {
            Self::Ascii => ascii,
            Self::Unicode | Self::Turkic => glibc,
            Self::Icu(_) => icu,
        })
    }
}

impl fmt::Display for Letters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ascii => f.write_str("ascii"),
            Self::Unicode => f.write_str("unicode"),
            Self::Turkic => f.write_str("turkic"),
            Self::Icu(language) => write!(f, "icu {language}"),
        }
    }
}

fn is_digit(character: char) -> bool {
    let category = CodePointMapData::<GeneralCategory>::new().get(character);
    GeneralCategoryGroup::DecimalNumber.contains(category)
}

fn capitalized<'a>(word: &'a str, language: &LanguageIdentifier) -> Cow<'a, str> {
    // Underscores belong to a word, and leave the capital to its first letter.
    let start = word.len() - word.trim_start_matches('_').len();
    if word[start..].starts_with(char::is_numeric) {
        return CaseMapper::new().lowercase_to_string(word, language);
    }

    let options = TitlecaseOptions::default();
    let rest = CaseMapper::new().titlecase_segment_with_only_case_data_to_string(&word[start..], language, options);
    if start == 0 { rest } else { Cow::Owned(format!("{}{rest}", &word[..start])) }
}

/// The words of a text, and each character between them, by rules WB4 to WB13b of <https://unicode.org/reports/tr29>.
fn words_of(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (word, rest) = text.split_at(first_word_length(text)?);
        text = rest;
        Some(word)
    })
}

fn first_word_length(text: &str) -> Option<usize> {
    let kind_of = |character: char| match CodePointMapData::<WordBreak>::new().get(character) {
        // ICU lets a colon end a word.
        _ if character == ':' => WordBreak::Other,
        WordBreak::HebrewLetter => WordBreak::ALetter,
        WordBreak::SingleQuote => WordBreak::MidNumLet,
        WordBreak::Format | WordBreak::ZWJ => WordBreak::Extend,
        other => other,
    };
    let is_part = |kind| matches!(kind, WordBreak::ALetter | WordBreak::Numeric | WordBreak::ExtendNumLet);

    let kinds = text.char_indices().map(|(at, character)| (at, kind_of(character)));
    let mut kinds = kinds.filter(|(at, kind)| *at == 0 || *kind != WordBreak::Extend).peekable();
    let (_, mut last) = kinds.next()?;
    while let Some((at, kind)) = kinds.next() {
        let is_inner = match (last, kind) {
            (WordBreak::ALetter, WordBreak::MidLetter | WordBreak::MidNumLet)
            | (WordBreak::Numeric, WordBreak::MidNum | WordBreak::MidNumLet) => {
                kinds.peek().is_some_and(|(_, next)| *next == last)
            }
            _ => false,
        };
        if is_part(last) && is_part(kind) {
            last = kind;
        } else if !is_inner {
            return Some(at);
        }
    }
    Some(text.len())
}
