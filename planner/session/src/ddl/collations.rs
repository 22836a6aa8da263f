//! The locales of new collations and databases, and the columns that follow a collation to its new name.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::collations::locale_error;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::CollationSource;
use meridian_planner_syntax::statements::databases::LocaleOptions;
use meridian_proto::collation::{Collation, Locale, LocaleError};
use meridian_proto::database::Database;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{INVALID_OBJECT_DEFINITION, WARNING};

use super::DdlExecutor;

impl DdlExecutor<'_> {
    /// The collation of a new database. Released versions accept any locale with a warning, so this does too.
    pub(super) fn collation_of_database(
        &mut self,
        options: &LocaleOptions,
        template: &Database,
        catalog: &StatementCatalog,
    ) -> Result<Option<Arc<Collation>>, SqlError> {
        let inherited = template.locale();
        let locale = locale_of_database(options, &inherited);
        let reason = match Collation::of_database(locale) {
            Ok(collation) if *collation.locale() == Locale::default() => return Ok(None),
            Ok(collation) if catalog.view.cluster_version() >= ClusterVersion::THIRD => {
                return Ok(Some(Arc::new(collation)));
            }
            Ok(collation) if collation.order().is_none() => return Ok(None),
            Ok(_) => "the cluster's upgrade is not finalized".to_owned(),
            Err(error @ LocaleError::Unknown(_)) => error.to_string(),
            Err(error) => return Err(locale_error(&error)),
        };
        self.session.notice(
            "WARNING",
            WARNING,
            format!("strings are ordered bytewise, as with locale \"C\": {reason}"),
        );
        Ok(None)
    }

    /// Gives the columns of tables, types and views the new name of their collation.
    pub(super) async fn follow_collation(&mut self, old: &SchemaObject, new: &SchemaObject) -> Result<(), SqlError> {
        let is_old = |collation: &Option<Arc<Collation>>| collation.as_ref().is_some_and(|own| old.defines(own));
        let follow = |collation: &mut Option<Arc<Collation>>| {
            if is_old(collation) {
                *collation = new.collation();
            }
        };

        for stored in self.session.current_catalog().tables() {
            if stored.schema.columns.iter().any(|column| is_old(&column.collation)) {
                let (mut table, _) = self.session.definition(stored.id).await?;
                table.schema.columns.iter_mut().for_each(|column| follow(&mut column.collation));
                self.session.queue_table(table)?;
            }
        }

        for stored in self.session.current_catalog().objects() {
            let mut object = SchemaObject::clone(&stored);
            match &mut object.kind {
                ObjectKind::Domain(domain) => follow(&mut domain.value.collation),
                ObjectKind::Composite(parts) => parts.iter_mut().for_each(|part| follow(&mut part.collation)),
                ObjectKind::View(view) => view.collations.iter_mut().for_each(follow),
                _ => {}
            }
            if object != *stored {
                self.queue_altered(object)?;
            }
        }
        Ok(())
    }
}

/// The locale of CREATE COLLATION.
pub(super) fn new_locale(source: &CollationSource, catalog: &StatementCatalog) -> Result<Locale, SqlError> {
    catalog.view.cluster_version().require(ClusterVersion::THIRD, "CREATE COLLATION")?;
    match source {
        CollationSource::Locale(locale) => {
            Collation::of_database(locale.clone()).map_err(|error| locale_error(&error))?;
            Ok(locale.clone())
        }
        CollationSource::Copy(name) => match catalog.find_collation(name)? {
            other if other.is_default() => {
                Err(SqlError::new(INVALID_OBJECT_DEFINITION, "collation \"default\" cannot be copied"))
            }
            other => Ok(other.locale().clone()),
        },
    }
}

fn locale_of_database(options: &LocaleOptions, template: &Locale) -> Locale {
    let chosen = |own: &Option<String>| own.clone().or_else(|| options.locale.clone());
    let is_icu = options.is_icu.unwrap_or(options.icu.is_some() || template.icu.is_some());
    let collate = chosen(&options.collate).unwrap_or_else(|| template.collate.clone());
    let ctype = chosen(&options.ctype).unwrap_or_else(|| template.ctype.clone());
    let icu = is_icu.then(|| chosen(&options.icu).or_else(|| template.icu.clone()).unwrap_or_default());
    Locale { collate, ctype, icu }
}
