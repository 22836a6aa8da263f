//! ALTER MATERIALIZED VIEW, and the statements about tables that may name an aggregate or its materialization.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::print::{ColumnChange, ColumnNaming};
use meridian_planner_catalog::continuous::{ResolvedAggregate, time_column};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::bucketed::BucketedQuery;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{AlterCompression, CompressionOptions, ObjectChange};
use meridian_planner_syntax::statements::alter_table::TableAction;
use meridian_planner_syntax::statements::constraints::WrittenConstraint;
use meridian_planner_syntax::statements::continuous::AggregateChange;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::continuous::RefreshState;
use meridian_proto::object::{ObjectKind, SchemaObject};
use tokio_util::sync::CancellationToken;

use crate::ddl::{DdlExecutor, no_column};

impl DdlExecutor<'_> {
    pub(super) async fn alter_aggregate(
        &mut self,
        aggregate: &ResolvedAggregate,
        change: &AggregateChange,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (is_real_time, compression) = match change {
            AggregateChange::Actions(actions) => {
                return self.change_aggregate(aggregate, actions, catalog, cancel).await;
            }
            AggregateChange::Options { is_real_time, compression } => (*is_real_time, compression),
        };
        let mut object = SchemaObject::clone(&aggregate.object);
        if let Some((continuous, is_real_time)) = object.continuous_mut().zip(is_real_time) {
            continuous.is_real_time = is_real_time;
            self.session.queue_ddl(MetaCommand::AlterObject(object))?;
        }
        if let Some(options) = compression {
            let Table { namespace, name, .. } = &*aggregate.materialization;
            let table = QualifiedName { schema: Some(namespace.clone()), name: name.clone() };
            let options = by_groups(options.clone(), aggregate)?;
            self.set_compression(&AlterCompression { table, if_exists: false, options }, cancel).await?;
        }
        Ok(())
    }

    pub(in crate::ddl) async fn change_aggregate(
        &mut self,
        aggregate: &ResolvedAggregate,
        actions: &[TableAction],
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let object = &aggregate.object;
        catalog.check_owner(object.oid, "view", &object.name)?;
        match actions {
            [] => Ok(()),
            [TableAction::RenameTable { to, .. }] => self.move_object(object, &object.namespace, to, catalog).await,
            [TableAction::SetSchema { to }] if !to.starts_with("pg_") => {
                let namespace =
                    catalog.namespace_for_new(&QualifiedName { schema: Some(to.clone()), name: String::new() })?;
                self.move_object(object, &namespace, &object.name, catalog).await
            }
            [TableAction::Own { owner }] => {
                self.change_object(object, &ObjectChange::Own(owner.clone()), catalog).await
            }
            [TableAction::RenameColumn { from, to }] => {
                Box::pin(self.rename_in_aggregate(aggregate, from, to, catalog)).await?;
                self.session.store_columns(aggregate.materialization.id, cancel).await
            }
            [TableAction::AddColumn(new)] => Box::pin(self.add_to_aggregate(aggregate, new, catalog, cancel)).await,
            [index] if is_plain_index(index) => {
                Box::pin(self.change_one(aggregate.materialization.id, index, cancel)).await
            }
            _ => Err(SqlError::unsupported("operation not supported on continuous aggregate")),
        }
    }

    /// Renames a column of the view and of its materialization.
    async fn rename_in_aggregate(
        &mut self,
        aggregate: &ResolvedAggregate,
        from: &str,
        to: &str,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let mut renamed = SchemaObject::clone(&aggregate.object);
        let name = QualifiedName { schema: Some(renamed.namespace.clone()), name: renamed.name.clone() };
        let ObjectKind::View(view) = &mut renamed.kind else { return Ok(()) };
        to.clone_into(view.columns.iter_mut().find(|name| *name == from).ok_or_else(|| no_column(from, &name.name))?);
        let (readers, columns) = (self.readers(&name, catalog), view.columns.clone());
        let policies = self.policy_readers(&name, catalog);
        let naming = ColumnNaming { relation: &name, change: ColumnChange::Rename { from, to } };
        self.session.queue_ddl(MetaCommand::AlterObject(renamed))?;
        self.rename_column(Table::clone(&aggregate.materialization), from, to, catalog).await?;
        self.keep_meanings(readers, &columns, naming).await?;
        self.follow_column(policies, naming).await
    }

    /// Makes all buckets stale in the aggregates whose materializations were truncated.
    pub(in crate::ddl) fn reset_aggregates(
        &mut self,
        emptied: &[Arc<Table>],
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        for aggregate in emptied.iter().filter_map(|table| catalog.aggregate_in(table.id)) {
            let refresh_state =
                RefreshState { revision: aggregate.continuous.refresh_state.revision + 1, ..RefreshState::default() };
            self.session.queue_ddl(MetaCommand::SetRefreshState {
                view: aggregate.object.oid,
                refresh_state,
                read_chunks: Vec::new(),
            })?;
        }
        Ok(())
    }
}

fn is_plain_index(action: &TableAction) -> bool {
    matches!(action, TableAction::AddIndex { index: WrittenConstraint::Index { is_unique: false, .. }, .. })
}

/// Without options of its own, an aggregate is segmented by the keys of its groups and ordered by its bucket.
fn by_groups(options: CompressionOptions, aggregate: &ResolvedAggregate) -> Result<CompressionOptions, SqlError> {
    if options.compress != Some(true) || options.segment_by.is_some() || options.order_by.is_some() {
        return Ok(options);
    }
    let (table, query) = (&aggregate.materialization, parse_query_text(&aggregate.query)?);
    let (bucket, keys) = (time_column(table)?, BucketedQuery::try_new(&query)?.key_positions());
    let columns =
        table.schema.columns.iter().enumerate().filter(|(at, column)| keys.contains(at) && column.id != bucket.id);
    let names: Vec<_> = columns.map(|(_, column)| quote_identifier(&column.name)).collect();
    Ok(CompressionOptions {
        segment_by: Some(names.join(", ")),
        order_by: Some(quote_identifier(&bucket.name)),
        ..options
    })
}

/// A refresh relies on the columns of a materialization, and checks no constraints.
pub(crate) fn check_materialization_kept(
    catalog: &StatementCatalog,
    table: &Table,
    actions: &[TableAction],
) -> Result<(), SqlError> {
    if catalog.aggregate_in(table.id).is_none() || actions.iter().all(is_plain_index) {
        return Ok(());
    }
    Err(SqlError::unsupported("operation not supported on materialization tables"))
}
