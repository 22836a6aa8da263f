//! CREATE and DROP EXTENSION. The functions of all extensions are built in, so these only change a database's list.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::missing_extension;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_catalog::system::{EXTENSION, is_optional_extension};
use meridian_planner_syntax::type_names::types_in;
use meridian_proto::SqlType;
use meridian_proto::command::MetaCommand;
use meridian_proto::database::DatabaseChange;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::packed::citext;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::Privileges;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DEPENDENT_OBJECTS_STILL_EXIST, DUPLICATE_OBJECT, UNDEFINED_OBJECT};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use crate::results::done;

/// The extensions that every database has.
const ALWAYS: [&str; 3] = [EXTENSION, "timescaledb_toolkit", "plpgsql"];

impl DdlExecutor<'_> {
    pub(super) async fn create_extension(
        &mut self,
        name: &str,
        if_not_exists: bool,
        schema: Option<&str>,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let tag = "CREATE EXTENSION";
        let exists = SqlError::new(DUPLICATE_OBJECT, format!("extension \"{name}\" already exists"));
        // Scripts for a new database leave out IF NOT EXISTS.
        if ALWAYS.contains(&name) {
            return self.session.skip_if(true, exists).map(|()| done(tag));
        }
        if !is_optional_extension(name) {
            return Err(missing_extension(name));
        }
        self.session.check_may_write(tag)?;
        let catalog = self.session.catalog_now(cancel).await?;
        if has_extension(&catalog, name) {
            return self.session.skip_if(if_not_exists, exists).map(|()| done(tag));
        }
        if schema.is_some_and(|schema| schema != PUBLIC && schema != "pg_catalog") {
            return Err(SqlError::unsupported(format!("extension \"{name}\" must be installed in schema public")));
        }
        catalog.check_database(Privileges::CREATE)?;
        if name == "tablefunc" {
            catalog.view.cluster_version().require(ClusterVersion::THIRD, "extension \"tablefunc\"")?;
        }
        if name == citext::NAME {
            catalog.check_takes_citext()?;
        }
        self.list_extension(name, true, cancel).await.map(|()| done(tag))
    }

    pub(super) async fn drop_extensions(
        &mut self,
        names: &[String],
        if_exists: bool,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let tag = "DROP EXTENSION";
        self.session.check_may_write(tag)?;
        let (catalog, mut dropped) = (self.session.catalog_now(cancel).await?, Vec::new());
        for name in names {
            if ALWAYS.contains(&name.as_str()) {
                return Err(SqlError::unsupported(format!("extension \"{name}\" is built in, and cannot be dropped")));
            } else if has_extension(&catalog, name) {
                catalog.check_database(Privileges::CREATE)?;
                if name == citext::NAME {
                    check_citext_unused(&catalog)?;
                }
                dropped.push(name);
            } else {
                self.session.skip_if(
                    if_exists,
                    SqlError::new(UNDEFINED_OBJECT, format!("extension \"{name}\" does not exist")),
                )?;
            }
        }
        for name in dropped {
            self.list_extension(name, false, cancel).await?;
        }
        Ok(done(tag))
    }

    async fn list_extension(
        &mut self,
        name: &str,
        is_listed: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        if self.session.current_catalog().view.cluster_version() >= ClusterVersion::SECOND {
            let change = if is_listed { DatabaseChange::CreateExtension } else { DatabaseChange::DropExtension };
            return self.session.queue_ddl(MetaCommand::ChangeDatabase(change(name.to_owned())));
        }
        // Until an upgrade is finalized, the change is no part of the transaction.
        self.alter_database(self.session.database_id(), cancel, |database| {
            database.extensions.retain(|known| known != name);
            database.extensions.extend(is_listed.then(|| name.to_owned()));
        })
        .await
    }
}

/// Routines keep working without the extension, since their signatures have the type with its schema.
fn check_citext_unused(catalog: &StatementCatalog) -> Result<(), SqlError> {
    let has_citext = |columns: &[Column]| columns.iter().any(|column| column.sql_type.has_citext());
    let uses_citext = |object: &SchemaObject| match &object.kind {
        ObjectKind::View(view) => {
            view.types.iter().any(SqlType::has_citext)
                || types_in(&view.query).iter().any(|name| name.name == citext::NAME && catalog.object(name).is_none())
        }
        _ => has_citext(object.parts()),
    };

    let table = catalog.tables().into_iter().find(|table| has_citext(&table.schema.columns));
    let object = catalog.objects().into_iter().find(|object| uses_citext(object));
    let Some(user) = table.map(|table| table.name.clone()).or(object.map(|object| object.name.clone())) else {
        return Ok(());
    };
    let message = "cannot drop extension citext because other objects depend on it";
    Err(SqlError::new(DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_detail(format!("\"{user}\" depends on type citext."))
        .with_hint("Drop or change these objects first. CASCADE does not drop them."))
}

fn has_extension(catalog: &StatementCatalog, name: &str) -> bool {
    catalog.database_now().extensions.iter().any(|known| known == name)
}
