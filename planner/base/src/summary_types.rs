//! The types of the toolkit's summaries. Their values are held, stored and sent as `bytea`, and the catalogs describe
//! each type as a base type with its functions.

use arrow::datatypes::Field;
use meridian_proto::modifier::{DOMAIN_KEY, TypeModifier};

/// Columns store the OIDs, so a new name goes to the end.
const NAMES: [&str; 27] = [
    "countersummary",
    "gaugesummary",
    "timeweightsummary",
    "statssummary1d",
    "statssummary2d",
    "uddsketch",
    "tdigest",
    "hyperloglog",
    "candlestick",
    "stateagg",
    "timevector_tstz_f64",
    "heartbeatagg",
    "minfloats",
    "minints",
    "mintimes",
    "maxfloats",
    "maxints",
    "maxtimes",
    "minbyfloats",
    "minbyints",
    "minbytimes",
    "maxbyfloats",
    "maxbyints",
    "maxbytimes",
    "spacesavingaggregate",
    "spacesavingbigintaggregate",
    "spacesavingtextaggregate",
];
const FIRST_OID: u32 = 15_701;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SummaryType(u8);

impl SummaryType {
    pub fn all() -> impl Iterator<Item = Self> {
        (0..NAMES.len() as u8).map(Self)
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::all().find(|summary| summary.name() == name)
    }

    /// Finds a type also in `public`, where TimescaleDB has it. A user's type of the name must be looked for first.
    #[must_use]
    pub fn find(schema: Option<&str>, name: &str) -> Option<Self> {
        Self::parse(name).filter(|_| matches!(schema, None | Some("pg_catalog" | "public")))
    }

    #[must_use]
    pub fn of_oid(oid: u32) -> Option<Self> {
        Self::all().nth(oid.checked_sub(FIRST_OID)? as usize)
    }

    #[must_use]
    pub fn of_field(field: &Field) -> Option<Self> {
        Self::of_oid(field.metadata().get(DOMAIN_KEY)?.parse().ok()?)
    }

    /// The reverse of [`Self::path`].
    #[must_use]
    pub fn of_path(path: &str) -> Option<Self> {
        Self::parse(path.strip_prefix("pg_catalog.")?)
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        NAMES[usize::from(self.0)]
    }

    /// The name by which a stored definition finds the type, whatever types users create.
    #[must_use]
    pub fn path(self) -> String {
        format!("pg_catalog.{}", self.name())
    }

    #[must_use]
    pub fn oid(self) -> u32 {
        FIRST_OID + u32::from(self.0)
    }

    /// The marker of a `bytea` column that has this type.
    #[must_use]
    pub fn modifier(self) -> TypeModifier {
        TypeModifier::of_domain(self.oid(), None)
    }
}
