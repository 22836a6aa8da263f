//! Sort keys: byte strings that sort as their texts do in a collation. Keys are never stored, so a newer ICU may
//! change them.
//!
//! A key is ICU's key, a zero, and the text. ICU's key has no zero. As in PostgreSQL, the bytes thus order the texts
//! that ICU finds equal.

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_locale_core::Locale as IcuLocale;

use super::locale::{LocaleError, option_of};

pub struct SortKeyWriter(CollatorBorrowed<'static>);

impl SortKeyWriter {
    /// `tag` is that of [`super::Collation::order`].
    pub fn try_new(tag: &str) -> Result<Self, LocaleError> {
        let unknown = || LocaleError::Unknown(tag.to_owned());
        let locale = IcuLocale::try_from_str(tag).map_err(|_| unknown())?;
        let collator = CollatorBorrowed::try_new(CollatorPreferences::from(&locale), options_of(&locale));
        collator.map(Self).map_err(|_| unknown())
    }

    /// Appends the key of a text.
    pub fn write(&self, text: &str, key: &mut Vec<u8>) {
        let Ok(()) = self.0.write_sort_key_to(text, key);
        key.push(0);
        key.extend_from_slice(text.as_bytes());
    }
}

/// The text that a key was made of; `None` for other bytes.
#[must_use]
pub fn text_of_sort_key(key: &[u8]) -> Option<&str> {
    let end = key.iter().position(|byte| *byte == 0)?;
    std::str::from_utf8(&key[end + 1..]).ok()
}

/// The options that the collator does not read from a locale by itself.
fn options_of(locale: &IcuLocale) -> CollatorOptions {
    let mut options = CollatorOptions::default();
    options.strength = match option_of(locale, "ks").as_deref() {
        Some("level1") => Some(Strength::Primary),
        Some("level2") => Some(Strength::Secondary),
        Some("level3") => Some(Strength::Tertiary),
        Some("level4") => Some(Strength::Quaternary),
        Some("identic") => Some(Strength::Identical),
        _ => None,
    };
    options.alternate_handling = match option_of(locale, "ka").as_deref() {
        Some("shifted") => Some(AlternateHandling::Shifted),
        Some("noignore") => Some(AlternateHandling::NonIgnorable),
        _ => None,
    };
    options.max_variable = match option_of(locale, "kv").as_deref() {
        Some("space") => Some(MaxVariable::Space),
        Some("punct") => Some(MaxVariable::Punctuation),
        Some("symbol") => Some(MaxVariable::Symbol),
        Some("currency") => Some(MaxVariable::Currency),
        _ => None,
    };
    options.case_level = match option_of(locale, "kc").as_deref() {
        Some("false") => Some(CaseLevel::Off),
        Some(_) => Some(CaseLevel::On),
        None => None,
    };
    options
}
