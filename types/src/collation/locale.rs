//! The names of locales, in the spellings of libc and of ICU. Both get ICU's order.

use icu_locale_core::extensions::unicode::Key;
use icu_locale_core::{LanguageIdentifier, Locale as IcuLocale};

use super::letters::Letters;

/// The locales that have built-in collations, as BCP 47 tags.
pub(super) const LOCALES: &str = include_str!("locales.txt");

/// ICU's older spellings of the options after `@`, and of their values.
const LEGACY_WORDS: [(&str, &str); 22] = [
    ("colalternate", "ka"),
    ("colbackwards", "kb"),
    ("colcasefirst", "kf"),
    ("colcaselevel", "kc"),
    ("collation", "co"),
    ("colnormalization", "kk"),
    ("colnumeric", "kn"),
    ("colreorder", "kr"),
    ("colstrength", "ks"),
    ("maxvariable", "kv"),
    ("dictionary", "dict"),
    ("phonebook", "phonebk"),
    ("traditional", "trad"),
    ("non-ignorable", "noignore"),
    ("primary", "level1"),
    ("secondary", "level2"),
    ("tertiary", "level3"),
    ("quaternary", "level4"),
    ("identical", "identic"),
    ("yes", "true"),
    ("no", "false"),
    ("off", "false"),
];

/// The options that the collator cannot set.
const UNSUPPORTED_OPTIONS: [&str; 2] = ["kb", "kr"];

/// The locale of a collation or a database, as it was written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Locale {
    /// LC_COLLATE
    pub collate: String,
    /// LC_CTYPE
    pub ctype: String,
    /// The locale of the provider ICU, which takes the place of the other two.
    pub icu: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocaleError {
    #[error("invalid locale name: \"{0}\"")]
    Unknown(String),
    #[error("option \"{0}\" of an ICU locale is not supported")]
    Unsupported(String),
}

/// The locale of a database that has named none: the order of bytes, and the letters of Unicode.
impl Default for Locale {
    fn default() -> Self {
        Self { collate: "C".to_owned(), ctype: "C.UTF-8".to_owned(), icu: None }
    }
}

impl Locale {
    #[must_use]
    pub fn of_libc(name: &str) -> Self {
        Self { collate: name.to_owned(), ctype: name.to_owned(), icu: None }
    }

    #[must_use]
    pub fn of_icu(name: &str) -> Self {
        Self { collate: String::new(), ctype: String::new(), icu: Some(name.to_owned()) }
    }

    pub(super) fn order(&self) -> Result<Option<String>, LocaleError> {
        match &self.icu {
            Some(name) => Ok(Some(parse_icu(name)?.to_string())),
            None => Ok(parse_libc(&self.collate)?.as_ref().map(LanguageIdentifier::to_string)),
        }
    }

    pub(super) fn letters(&self) -> Result<Letters, LocaleError> {
        if let Some(name) = &self.icu {
            return Ok(Letters::Icu(parse_icu(name)?.id.language));
        }
        Ok(match parse_libc(&self.ctype)? {
            None if matches!(self.ctype.as_str(), "C" | "POSIX") => Letters::Ascii,
            Some(id) if matches!(id.language.as_str(), "tr" | "az") => Letters::Turkic,
            _ => Letters::Unicode,
        })
    }
}

/// Reads `language[_TERRITORY][.encoding][@modifier]`; `None` for the locales that sort by bytes.
fn parse_libc(name: &str) -> Result<Option<LanguageIdentifier>, LocaleError> {
    let stem = name.split(['.', '@']).next().unwrap_or_default();
    if matches!(stem, "" | "C" | "POSIX") {
        return Ok(None);
    }
    match LanguageIdentifier::try_from_str(&stem.replace('_', "-")) {
        Ok(id) if LOCALES.split_ascii_whitespace().any(|tag| tag == id.language.as_str()) => Ok(Some(id)),
        _ => Err(LocaleError::Unknown(name.to_owned())),
    }
}

/// Reads a BCP 47 tag, or `language[_TERRITORY][@option=value;...]`. An unknown language has the root order, as in ICU.
fn parse_icu(name: &str) -> Result<IcuLocale, LocaleError> {
    let lowered = name.to_ascii_lowercase();
    let (stem, options) = lowered.split_once('@').unwrap_or((&lowered, ""));
    let stem = stem.split('.').next().unwrap_or_default();
    let mut tag = if matches!(stem, "" | "root") { "und".to_owned() } else { stem.replace('_', "-") };

    if !options.is_empty() {
        tag.push_str("-u");
        for word in options.split([';', '=']) {
            tag.push('-');
            tag.push_str(LEGACY_WORDS.iter().find(|(legacy, _)| *legacy == word).map_or(word, |(_, short)| short));
        }
    }

    let locale = IcuLocale::try_from_str(&tag).map_err(|_| LocaleError::Unknown(name.to_owned()))?;
    match UNSUPPORTED_OPTIONS.into_iter().find(|key| option_of(&locale, key).is_some()) {
        Some(key) => Err(LocaleError::Unsupported(key.to_owned())),
        None => Ok(locale),
    }
}

/// The value of an option such as `ks`. It is empty for `true`.
pub(super) fn option_of(locale: &IcuLocale, key: &str) -> Option<String> {
    let key = Key::try_from_str(key).ok()?;
    locale.extensions.unicode.keywords.get(&key).map(ToString::to_string)
}
