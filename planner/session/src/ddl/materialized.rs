//! Plain materialized views. Each is a table with the view's name, and a hidden view with its query. A refresh replaces
//! all rows in one transaction, so readers see the old rows until it commits.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::relation_names::with_column_names;
use meridian_planner_syntax::statement::{CreateObject, CreateTableAs, NewObject, QueryStatement};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::{MaterializedStorage, ObjectKind, SchemaObject, View, ViewOptions};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use crate::results::done;
use crate::transaction::pending_ddl::path;
use meridian_planner_write::executors::WriteContext;

const CREATE: &str = "CREATE MATERIALIZED VIEW";
const REFRESH: &str = "REFRESH MATERIALIZED VIEW";

impl DdlExecutor<'_> {
    pub(super) async fn create_materialized(
        &mut self,
        create: &CreateTableAs,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write(CREATE)?;
        let catalog = self.session.catalog_now(cancel).await?;
        let namespace = catalog.namespace_for_new(&create.table)?;
        if let Err(taken) = catalog.check_free(&namespace, &create.table.name) {
            return self.session.skip_if(create.if_not_exists, taken).map(|()| done(CREATE));
        }
        // A dump shows only the query, so the query must give the names of the columns.
        let query = match create.columns.as_slice() {
            [] => Arc::clone(&create.query),
            names => Arc::new(with_column_names(&create.query, names)?),
        };
        let kind = NewObject::View { query, columns: Vec::new(), options: ViewOptions::default() };
        let view = CreateObject { name: create.table.clone(), kind, replaces: false, if_not_exists: false };
        let mut query = self.new_object(&view, &catalog).await?;
        if pending_ddl_of(&query.namespace).is_some() {
            return Err(SqlError::unsupported("materialized views must not use temporary tables or views"));
        }
        // A query that a refresh would reject fails now.
        let mut scope = self.session.restrict_to(catalog.actor.role, &catalog.view)?;
        let filled = scope.ddl().create_table_as(create, &[], cancel).await?;
        drop(scope);

        let name = QualifiedName { schema: Some(namespace), name: create.table.name.clone() };
        let table = self.session.describing_catalog(false).await?.target(&name)?.id;
        let materialized = MaterializedStorage { table, is_populated: create.has_rows };
        (view_in(&mut query)?.materialized, query.name) = (Some(materialized), materialized.object_name());
        self.queue_new_object(query, &catalog).await?;
        Ok(if create.has_rows { filled } else { done(CREATE) })
    }

    pub(super) async fn refresh_materialized(
        &mut self,
        name: &QualifiedName,
        has_rows: bool,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write(REFRESH)?;
        let catalog = self.session.catalog_now(cancel).await?;
        let table = plain_materialized(name, &catalog)?.ok_or_else(|| cannot_refresh(name, &catalog))?;
        self.session.lock_definition(&table, LockMode::Exclusive, &catalog, cancel).await?;
        self.session.lock_table(table.id, None, cancel).await?;
        if self.session.keeps_snapshot() {
            self.session.check_no_newer_rows(&path(&table), cancel).await?;
        }
        self.empty_tables(std::slice::from_ref(&table), cancel).await?;
        let mut query = SchemaObject::clone(catalog.query_of(table.id).ok_or_else(|| name.not_found())?);
        if has_rows {
            let mut scope = self.session.restrict_to(catalog.view.access(query.oid).owner, &catalog.view)?;
            scope.ddl().store_result(&table, view_in(&mut query)?, cancel).await?;
        }
        if catalog.is_populated(table.id) != has_rows {
            view_in(&mut query)?.materialized = Some(MaterializedStorage { table: table.id, is_populated: has_rows });
            self.session.queue_ddl(MetaCommand::AlterObject(query))?;
            // A new version of the table ends the plans that are cached for it.
            let (table, _) = self.session.definition(table.id).await?;
            self.session.queue_table(table)?;
        }
        Ok(done(REFRESH))
    }

    async fn store_result(
        &mut self,
        table: &Arc<Table>,
        view: &View,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (snapshot, query) = (self.session.statement_snapshot(cancel).await?, parse_query_text(&view.query)?);
        let catalog = self.session.statement_catalog(&snapshot);
        let catalog = StatementCatalog { search_path: vec![PUBLIC.to_owned()], is_in_view: true, ..catalog };
        let context = WriteContext::new(&catalog, &[], cancel);
        self.session.dml().fill_table(table, &QueryStatement::of_tree(query), &context, snapshot).await.map(drop)
    }
}

/// The plain materialized view of this name, which the statement's role must own; `None` for all other names.
pub(super) fn plain_materialized(
    name: &QualifiedName,
    catalog: &StatementCatalog,
) -> Result<Option<Arc<Table>>, SqlError> {
    let table = catalog.resolve(name).filter(|table| catalog.query_of(table.id).is_some());
    table.map(|table| catalog.check_table_owner(&table).map(|()| table)).transpose()
}

fn view_in(object: &mut SchemaObject) -> Result<&mut View, SqlError> {
    match &mut object.kind {
        ObjectKind::View(view) => Ok(view),
        _ => Err(SqlError::new(INTERNAL_ERROR, "a materialized view has no query")),
    }
}

fn cannot_refresh(name: &QualifiedName, catalog: &StatementCatalog) -> SqlError {
    if catalog.aggregate(name).is_some() {
        return SqlError::unsupported("operation not supported on continuous aggregate")
            .with_hint("Use CALL refresh_continuous_aggregate(...), or a refresh policy.");
    }
    let other = || SqlError::unsupported(format!("\"{}\" is not a materialized view", name.name));
    catalog.namespace_of(name).map_or_else(|| name.not_found(), |_| other())
}
