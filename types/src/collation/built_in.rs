//! The collations of `pg_catalog`. Each locale has its name of ICU, and each language with a territory has the three
//! names under which Linux, macOS and BSD have it.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, LazyLock};

use super::locale::{LOCALES, Locale};
use super::{Collation, DEFAULT, PG_CATALOG};

pub const DEFAULT_COLLATION_OID: u32 = 100;
/// OID of the first collation of a language. Nothing stores these OIDs, so the list of locales may change.
const FIRST_LANGUAGE_OID: u32 = 14_000;

#[derive(Debug)]
pub struct BuiltInCollation {
    pub oid: u32,
    pub collation: Arc<Collation>,
}

/// The collations that sort by bytes, and `"default"`. Most statements name no other, and are spared the long list.
static PLAIN: LazyLock<Vec<BuiltInCollation>> = LazyLock::new(|| {
    vec![
        built_in(DEFAULT_COLLATION_OID, DEFAULT, Locale::default()),
        built_in(950, "C", Locale::of_libc("C")),
        built_in(951, "POSIX", Locale::of_libc("POSIX")),
        built_in(12_340, "ucs_basic", Locale::of_libc("C")),
        built_in(12_341, "C.utf8", Locale::of_libc("C.utf8")),
        built_in(12_342, "C.UTF-8", Locale::of_libc("C.UTF-8")),
    ]
});

static OF_LANGUAGES: LazyLock<Vec<BuiltInCollation>> = LazyLock::new(|| {
    let tags = LOCALES.split_ascii_whitespace();
    let mut all: Vec<_> = tags.clone().map(|tag| (format!("{tag}-x-icu"), Locale::of_icu(tag))).collect();
    for stem in tags.filter_map(libc_stem).collect::<BTreeSet<_>>() {
        let short = format!("{stem}.utf8");
        let long = format!("{stem}.UTF-8");
        all.push((stem, Locale::of_libc(&short)));
        all.extend([short, long].map(|name| (name.clone(), Locale::of_libc(&name))));
    }
    (FIRST_LANGUAGE_OID..).zip(all).map(|(oid, (name, locale))| built_in(oid, &name, locale)).collect()
});

pub fn built_in_collations() -> impl Iterator<Item = &'static BuiltInCollation> {
    PLAIN.iter().chain(OF_LANGUAGES.iter())
}

impl BuiltInCollation {
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        static BY_NAME: LazyLock<HashMap<&str, &BuiltInCollation>> =
            LazyLock::new(|| OF_LANGUAGES.iter().map(|known| (known.collation.name.as_str(), known)).collect());
        PLAIN.iter().find(|known| known.collation.name == name).or_else(|| BY_NAME.get(name).copied())
    }
}

impl Collation {
    /// `"C"`, which the type `name` has.
    #[must_use]
    pub fn of_names() -> Arc<Self> {
        Arc::clone(&PLAIN[1].collation)
    }
}

fn built_in(oid: u32, name: &str, locale: Locale) -> BuiltInCollation {
    let collation = Collation::try_new(PG_CATALOG, name, locale).expect("the built-in locales are valid");
    BuiltInCollation { oid, collation: Arc::new(collation) }
}

/// `zh_CN` for `zh-Hans-CN`; `None` for a tag without a country.
fn libc_stem(tag: &str) -> Option<String> {
    let (language, _) = tag.split_once('-')?;
    let (_, territory) = tag.rsplit_once('-')?;
    (territory.len() == 2).then(|| format!("{language}_{territory}"))
}
