//! COMMENT ON.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_syntax::statement::{CommentTarget, SchemaObjectKind};
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::{ObjectComment, ObjectKind, SchemaObject};
use meridian_proto::role::PUBLIC_SCHEMA_OID;
use meridian_proto::sqlstate::INVALID_CATALOG_NAME;
use tokio_util::sync::CancellationToken;

use super::constraints::find_index;
use super::objects::{no_object, owned_object};
use super::policies::find_policy;
use super::{DdlExecutor, named_column, no_column, no_constraint};
use crate::results::done;

impl DdlExecutor<'_> {
    pub(super) async fn comment(
        &mut self,
        on: &CommentTarget,
        text: &str,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write("COMMENT")?;
        let (object, column) = match commented(on, &self.session.catalog_now(cancel).await?) {
            // A dump may be restored into a database of another name.
            Err(missing) if missing.sqlstate == INVALID_CATALOG_NAME => {
                self.session.notice("WARNING", INVALID_CATALOG_NAME, missing.message);
                return Ok(done("COMMENT"));
            }
            found => found?,
        };
        self.session.queue_ddl(MetaCommand::SetComment(ObjectComment { object, column, text: text.to_owned() }))?;
        Ok(done("COMMENT"))
    }
}

/// The OID and the column that a comment is for. The role must own the object.
fn commented(on: &CommentTarget, catalog: &StatementCatalog) -> Result<(u32, ColumnId), SqlError> {
    let owned = |table: Arc<Table>| catalog.check_table_owner(&table).map(|()| table);
    let oid = match on {
        CommentTarget::Table(name) => owned(catalog.target(name)?)?.id.0,
        CommentTarget::Materialized(name) => {
            match catalog.resolve(name).filter(|table| catalog.query_of(table.id).is_some()) {
                Some(table) => owned(table)?.id.0,
                None => return commented(&CommentTarget::Object(SchemaObjectKind::View, name.clone()), catalog),
            }
        }
        CommentTarget::Database(name) => {
            let oid = catalog.view.database_by_name(name)?.id.0;
            catalog.check_owner(oid, "database", name).map(|()| oid)?
        }
        CommentTarget::Column(name, column) => {
            if let Some(SchemaObject { oid, kind: ObjectKind::Composite(attributes), .. }) =
                catalog.object(name).as_deref()
            {
                catalog.check_owner(*oid, "type", &name.name)?;
                let attribute = attributes.iter().find(|attribute| attribute.name == *column);
                return Ok((*oid, attribute.ok_or_else(|| no_column(column, &name.name))?.id));
            }
            if let Some(SchemaObject { oid, kind: ObjectKind::View(view), .. }) = catalog.object(name).as_deref() {
                catalog.check_owner(*oid, "view", &name.name)?;
                let position = view
                    .columns
                    .iter()
                    .position(|other| other == column)
                    .ok_or_else(|| no_column(column, &name.name))?;
                return Ok((*oid, ColumnId(position as u16 + 1)));
            }
            let table = owned(catalog.resolve(name).map_or_else(|| catalog.target(name), Ok)?)?;
            return Ok((table.id.0, named_column(&table, column)?.id));
        }
        CommentTarget::Policy(table, name) => find_policy(&*owned(catalog.target(table)?)?, name)?.oid,
        CommentTarget::Constraint(table, name) => {
            let table = owned(catalog.target(table)?)?;
            table
                .constraints
                .iter()
                .find(|constraint| constraint.name == *name)
                .ok_or_else(|| no_constraint(name, &table.name))?
                .oid
        }
        CommentTarget::Object(SchemaObjectKind::Index, name) => {
            let (table, place) = find_index(catalog, name).ok_or_else(|| name.not_found())?;
            owned(table)?.constraints[place].oid
        }
        CommentTarget::Object(SchemaObjectKind::Schema, name) if name.name == PUBLIC && catalog.has_schema(PUBLIC) => {
            catalog.check_owner(PUBLIC_SCHEMA_OID, "schema", PUBLIC).map(|()| PUBLIC_SCHEMA_OID)?
        }
        CommentTarget::Object(kind, name) => {
            owned_object(catalog, *kind, name)?.ok_or_else(|| no_object(*kind, name))?.oid
        }
    };
    Ok((oid, ColumnId(0)))
}
