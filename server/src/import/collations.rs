//! The source's collations, and their counterparts in the target.

use meridian_proto::collation::{BuiltInCollation, Collation, Locale, built_in_collations};
use serde::Serialize;
use tokio_postgres::{Client, Error, Row};

use super::connection::{first_row, literal};

/// The collations that users have created or that strings have, unless they change equality or have custom rules.
/// The names of some columns differ between versions. OID 100 stands for the database's collation.
const COLLATIONS: &str = "
    SELECT oid, collname::text, collnamespace = 'pg_catalog'::regnamespace AS is_built_in,
           collprovider::text AS provider, coalesce(collcollate::text, '') AS lc_collate,
           coalesce(collctype::text, '') AS lc_ctype,
           coalesce(facts->>'colllocale', facts->>'colliculocale', collcollate::text, '') AS locale
    FROM pg_collation c, to_jsonb(c) facts
    WHERE collisdeterministic AND facts->>'collicurules' IS NULL
      AND (collnamespace <> 'pg_catalog'::regnamespace
           OR oid IN (SELECT attcollation FROM pg_attribute UNION SELECT typcollation FROM pg_type))
    ORDER BY oid";
const SOURCE_LOCALE: &str = "
    SELECT coalesce(facts->>'datlocprovider', 'c') AS provider, datcollate::text AS lc_collate, datctype::text AS lc_ctype,
           coalesce(facts->>'datlocale', facts->>'daticulocale', '') AS locale,
           facts->>'daticurules' IS NOT NULL AS has_rules
    FROM pg_database d, to_jsonb(d) facts WHERE datname = current_database()";
const TARGET_LOCALE: &str = "
    SELECT datlocprovider::text AS provider, datcollate::text AS lc_collate, datctype::text AS lc_ctype,
           coalesce(daticulocale::text, '') AS locale
    FROM pg_database WHERE datname = current_database()";
/// The encodings whose bytes have the order of UTF-8.
const ORDERED_ENCODINGS: [&str; 3] = ["UTF8", "SQL_ASCII", "LATIN1"];

/// A collation of the source that the target has or can create.
#[derive(Serialize)]
pub struct KeptCollation {
    oid: u32,
    /// The name of its counterpart in `pg_catalog`; `None` for a collation of a user.
    built_in: Option<String>,
    /// The options of CREATE COLLATION.
    options: String,
    /// Whether the source sorts by the rules of libc, which the target replaces with those of ICU.
    is_approximate: bool,
}

pub async fn read_kept_collations(source: &Client) -> Result<Vec<KeptCollation>, Error> {
    Ok(source.query(COLLATIONS, &[]).await?.iter().filter_map(keep).collect())
}

pub async fn read_target_locale(target: &Client) -> Result<Locale, Error> {
    Ok(locale_of(&target.query_one(TARGET_LOCALE, &[]).await?))
}

/// The note for a source whose strings without a collation sort otherwise in a database with the locale `target`.
pub async fn note_database_order(source: &Client, target: &Locale) -> Result<Option<String>, Error> {
    let row = source.query_one(SOURCE_LOCALE, &[]).await?;
    let has_rules: bool = row.get("has_rules");
    let locale = locale_of(&row);
    let encoding = first_row(source, "SHOW server_encoding").await?.concat();

    let name = locale.icu.as_ref().unwrap_or(&locale.collate);
    let difference = format!(
        "the database sorts strings by the locale {name}, and the target does not, so ORDER BY, <, min and max of \
         strings can give other answers"
    );
    let collation = match Collation::of_database(locale.clone()) {
        Ok(collation) if !has_rules => collation,
        _ => return Ok(Some(difference)),
    };

    let is_alike = Collation::of_database(target.clone()).is_ok_and(|target| target.order() == collation.order());
    Ok(if !is_alike {
        let provider = if locale.icu.is_some() { "LOCALE_PROVIDER icu ICU_LOCALE" } else { "LOCALE" };
        Some(format!("{difference}; import into a database that is created with {provider} {}", literal(name)))
    } else if is_approximate(&collation) {
        Some(format!("the locale {name} gets the order of ICU, which differs for spaces and punctuation"))
    } else if collation.order().is_none() && !ORDERED_ENCODINGS.contains(&encoding.as_str()) {
        Some(format!(
            "the database sorts strings by their bytes in {encoding}, and Meridian in UTF-8, which can give another order"
        ))
    } else {
        None
    })
}

fn keep(row: &Row) -> Option<KeptCollation> {
    let locale = locale_of(row);
    let collation = Collation::of_database(locale.clone()).ok()?;
    let built_in = if row.get("is_built_in") { Some(find_built_in(row.get("collname"), &locale)?) } else { None };
    let options = match &locale.icu {
        Some(name) => format!("provider = icu, locale = {}", literal(name)),
        None => format!("lc_collate = {}, lc_ctype = {}", literal(&locale.collate), literal(&locale.ctype)),
    };
    Some(KeptCollation { oid: row.get("oid"), built_in, options, is_approximate: is_approximate(&collation) })
}

/// Newer versions of PostgreSQL have further names for known locales, such as `unicode`.
fn find_built_in(name: &str, locale: &Locale) -> Option<String> {
    let by_locale = || built_in_collations().find(|known| known.collation.locale() == locale);
    BuiltInCollation::find(name).or_else(by_locale).map(|known| known.collation.name.clone())
}

fn locale_of(row: &Row) -> Locale {
    match (row.get::<_, &str>("provider"), row.get::<_, &str>("locale")) {
        ("i", name) => Locale::of_icu(name),
        // All locales of the provider `builtin` sort by bytes.
        ("b", "C") => Locale::of_libc("C"),
        ("b", _) => Locale::of_libc("C.utf8"),
        _ => Locale { collate: row.get("lc_collate"), ctype: row.get("lc_ctype"), icu: None },
    }
}

fn is_approximate(collation: &Collation) -> bool {
    collation.locale().icu.is_none() && collation.order().is_some()
}
