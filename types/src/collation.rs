//! Collations (<https://www.postgresql.org/docs/15/collation.html>). A collation decides the order of strings, and
//! which characters are letters. All are deterministic: only equal bytes are equal strings. So nothing that is stored,
//! hashed or compared for equality depends on one.
//!
//! Modules in order; each uses only those above it.

mod letters;
mod locale;
mod sort_keys;
mod built_in;

use std::sync::Arc;

use arrow::datatypes::Field;

pub use self::built_in::{BuiltInCollation, DEFAULT_COLLATION_OID, built_in_collations};
pub use self::letters::Letters;
pub use self::locale::{Locale, LocaleError};
pub use self::sort_keys::{SortKeyWriter, text_of_sort_key};

/// Key of the Arrow field metadata that holds a column's collation.
const COLLATION_KEY: &str = "meridian.collation";
/// Stands between the parts of a stored collation. No name and no string of SQL has this character.
const SEPARATOR: &str = "\0";
const PG_CATALOG: &str = "pg_catalog";
const DEFAULT: &str = "default";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Collation {
    pub namespace: String,
    pub name: String,
    locale: Locale,
    /// The BCP 47 tag of the order; `None` for the order of bytes.
    order: Option<String>,
    letters: Letters,
}

impl Collation {
    pub fn try_new(namespace: &str, name: &str, locale: Locale) -> Result<Self, LocaleError> {
        let order = locale.order()?;
        let letters = locale.letters()?;
        Ok(Self { namespace: namespace.to_owned(), name: name.to_owned(), locale, order, letters })
    }

    /// The collation that `"default"` stands for in a database with this locale.
    pub fn of_database(locale: Locale) -> Result<Self, LocaleError> {
        Self::try_new(PG_CATALOG, DEFAULT, locale)
    }

    #[must_use]
    pub fn locale(&self) -> &Locale {
        &self.locale
    }

    /// The tag for a [`SortKeyWriter`]; `None` if strings sort by their bytes.
    #[must_use]
    pub fn order(&self) -> Option<&str> {
        self.order.as_deref()
    }

    #[must_use]
    pub fn letters(&self) -> Letters {
        self.letters
    }

    #[must_use]
    pub fn is_built_in(&self) -> bool {
        self.namespace == PG_CATALOG
    }

    /// Whether this is `"default"`, which means the collation of the database.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.is_built_in() && self.name == DEFAULT
    }

    /// The text in which the catalog stores the collation. It has the whole definition, so it needs no lookup.
    #[must_use]
    pub fn stored(&self) -> String {
        let Locale { collate, ctype, icu } = &self.locale;
        let parts = [&self.namespace, &self.name, collate, ctype].into_iter().chain(icu);
        parts.map(String::as_str).collect::<Vec<_>>().join(SEPARATOR)
    }

    #[must_use]
    pub fn parse_stored(text: &str) -> Option<Arc<Self>> {
        let mut parts = text.split(SEPARATOR);
        let namespace = parts.next()?;
        let name = parts.next()?;

        let mut parts = parts.map(str::to_owned);
        let locale = Locale { collate: parts.next()?, ctype: parts.next()?, icu: parts.next() };
        Self::try_new(namespace, name, locale).ok().map(Arc::new)
    }

    /// The field with this collation in its metadata.
    #[must_use]
    pub fn mark(&self, field: Field) -> Field {
        let metadata = field.metadata().clone().with(COLLATION_KEY, self.stored());
        field.with_metadata(metadata)
    }

    #[must_use]
    pub fn of_field(field: &Field) -> Option<Arc<Self>> {
        Self::parse_stored(field.metadata().get(COLLATION_KEY)?)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn every_built_in_collation_is_stored_and_has_an_order() {
        for BuiltInCollation { oid, collation } in built_in_collations() {
            assert!(*oid < crate::FIRST_OID, "{collation:?}");
            assert_eq!(Collation::parse_stored(&collation.stored()).as_ref(), Some(collation));
            assert!(collation.order().is_none_or(|tag| SortKeyWriter::try_new(tag).is_ok()), "{collation:?}");
        }
    }

    #[test]
    fn locales_are_read_in_all_their_spellings() {
        let check = |locale: Locale, tag: Option<&str>| assert_eq!(locale.order().unwrap().as_deref(), tag);
        check(Locale::of_libc("C.UTF-8"), None);
        check(Locale::of_libc("en_US.UTF-8"), Some("en-US"));
        check(Locale::of_libc("de_DE@euro"), Some("de-DE"));
        check(Locale::of_icu(""), Some("und"));
        check(Locale::of_icu("sv_SE"), Some("sv-SE"));
        check(Locale::of_icu("de@collation=phonebook;colNumeric=yes"), Some("de-u-co-phonebk-kn"));
        assert_matches!(Locale::of_libc("xx_YY").order(), Err(LocaleError::Unknown(_)));
        assert_matches!(Locale::of_icu("en-u-kr-grek").order(), Err(LocaleError::Unsupported(_)));
    }
}
