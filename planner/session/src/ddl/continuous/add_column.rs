//! ADD COLUMN ... GENERATED ALWAYS AS (aggregate) STORED. Stored buckets have NULL there until they are refreshed.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_catalog::continuous::ResolvedAggregate;
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::bucketed::{BucketedQuery, not_immutable};
use meridian_planner_syntax::statements::alter_table::TableAction;
use meridian_planner_syntax::statements::columns::{ColumnValue, NewColumn};
use meridian_planner_syntax::trees::{generated_expression, parse_query_text};
use meridian_planner_syntax::walk::visit_expressions_mut;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::View;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::schema::Column;
use meridian_proto::table_lock::LockMode;
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use crate::ddl::DdlExecutor;

impl DdlExecutor<'_> {
    pub(super) async fn add_to_aggregate(
        &mut self,
        aggregate: &ResolvedAggregate,
        new: &NewColumn,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (table, mut object) = (&aggregate.materialization, SchemaObject::clone(&aggregate.object));
        let ObjectKind::View(view) = &mut object.kind else { return Ok(()) };
        if view.columns.len() != table.schema.columns.len() {
            return Err(SqlError::unsupported("cannot add a column to a continuous aggregate that hides its bucket"));
        }
        let (query, computed) = self.extended_query(aggregate, new, catalog)?;
        view.query = query;
        let column = Column { collation: catalog.storable_collation(computed.collation), ..new.column.clone() };
        self.session.lock_definition(table, LockMode::AccessExclusive, catalog, cancel).await?;
        let stored = TableAction::AddColumn(Box::new(NewColumn { column: column.clone(), value: None, ..new.clone() }));
        Box::pin(self.change_one(table.id, &stored, cancel)).await?;
        // IF NOT EXISTS has skipped the column.
        if view.columns.contains(&new.column.name) {
            return Ok(());
        }
        view.collations.resize(view.columns.len(), None);
        view.collations = View::trimmed_collations(view.collations.drain(..).chain([column.collation]));
        view.columns.push(new.column.name.clone());
        view.types.push(new.column.sql_type.clone());
        self.session.queue_ddl(MetaCommand::AlterObject(object))?;
        self.session.store_columns(table.id, cancel).await
    }

    /// The query with the new column, and that column.
    fn extended_query(
        &self,
        aggregate: &ResolvedAggregate,
        new: &NewColumn,
        catalog: &StatementCatalog,
    ) -> Result<(String, OutputColumn), SqlError> {
        let mut query = Arc::unwrap_or_clone(parse_query_text(&aggregate.query)?);
        if let ast::SetExpr::Select(select) = query.body.as_mut() {
            let alias = ast::Ident::with_quote('"', &new.column.name);
            select.projection.push(ast::SelectItem::ExprWithAlias { expr: typed_value(new)?, alias });
        }
        BucketedQuery::try_new(&query)?;
        let planning = self.session.planning(catalog);
        if planning.bind(&query)?.volatility >= Volatility::Volatile {
            return Err(not_immutable());
        }
        let computed = planning.query(&query)?.columns.pop().expect("the query has the new column");
        Ok((DefinitionPrinter::new(&planning, catalog).query(&query)?, computed))
    }
}

/// The column's expression, cast to its type.
fn typed_value(new: &NewColumn) -> Result<ast::Expr, SqlError> {
    let has_plain_type =
        new.user_type.is_none() && new.collation.is_none() && new.column.modifier.is_none() && new.sequence.is_none();
    let is_plain = has_plain_type && new.constraints.is_empty() && !new.column.not_null;
    let Some(ColumnValue::Generated(value)) = new.value.as_ref().filter(|_| is_plain) else {
        return Err(SqlError::unsupported("operation not supported on continuous aggregate").with_hint(
            "A new column needs a built-in type, GENERATED ALWAYS AS (aggregate) STORED, and no constraint.",
        ));
    };
    let mut cast = generated_expression(&format!("CAST(NULL AS {})", new.column.sql_type))?;
    let _ = visit_expressions_mut(&mut cast, |part| {
        if matches!(part, ast::Expr::Value(_)) {
            part.clone_from(value);
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(cast)
}
