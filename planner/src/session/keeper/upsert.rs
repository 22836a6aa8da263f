//! ON CONFLICT: the changes to an existing row that has the key of a new one.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::{DFSchema, TableReference};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{EmptyRelation, Expr, LogicalPlan, LogicalPlanBuilder};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;

use crate::error::SqlError;
use crate::session::constraints::{ids, keys_of};
use crate::session::query::types_of;
use crate::session::rows::{RowMaker, assign, check_updatable, positions, read_by};
use crate::session::write::learn;
use crate::sql::change::is_default;
use crate::sql::plan::{Planning, bind, check_row_condition};
use crate::sql::statement::{ConflictTarget, ConflictUpdate, OnConflict};
use crate::sql::syntax::parse_expression;

/// A compiled ON CONFLICT clause.
pub(in crate::session) struct Upsert {
    /// Names of the keys whose conflicts the clause handles.
    pub arbiters: Vec<String>,
    update: Option<Update>,
}

struct Update {
    /// Positions of the changed columns, with their new values. These are computed from the existing row and the new
    /// one.
    values: Vec<(usize, Arc<dyn PhysicalExpr>)>,
    condition: Option<Arc<dyn PhysicalExpr>>,
    schema: SchemaRef,
    maker: RowMaker,
}

impl Upsert {
    pub(in crate::session) fn new(
        conflict: &OnConflict,
        table: &Arc<Table>,
        planning: &Planning,
        state: &SessionState,
        parameters: &[ScalarValue],
    ) -> Result<Self, SqlError> {
        let arbiters = arbiters(table, &conflict.target)?;
        let Some(update) = &conflict.update else { return Ok(Self { arbiters, update: None }) };
        let (columns, schema) = columns(table, &conflict.shown)?;
        let names: Vec<String> = update.values.iter().map(|(name, _)| name.clone()).collect();
        let given = positions(table, &names)?;
        check_updatable(table, &update.values)?;
        let plan = plan_of(update, table, &given, &columns, planning, &types_of(parameters))?;
        let exprs = planning.analyze(bind(plan, parameters)?)?.expressions();
        let mut compiled = Vec::with_capacity(exprs.len());
        for expr in exprs {
            check_row_condition(&expr, "ON CONFLICT clause")?;
            compiled.push(
                state.create_physical_expr(planning.simplify_over(expr.unalias(), Arc::clone(&columns))?, &columns)?,
            );
        }
        let condition = update.condition.as_ref().and_then(|_| compiled.pop());
        let maker = RowMaker::new(Arc::clone(table), (0..table.schema.columns.len()).collect(), planning, state)?;
        let update = Update { values: given.into_iter().zip(compiled).collect(), condition, schema, maker };
        Ok(Self { arbiters, update: Some(update) })
    }

    pub(in crate::session) fn changes_rows(&self) -> bool {
        self.update.is_some()
    }

    /// Which existing rows change, those rows, and their new versions. `offered` has the new row for each row of `old`.
    pub(super) fn apply(
        &self,
        old: &RecordBatch,
        offered: &RecordBatch,
    ) -> Result<(BooleanArray, RecordBatch, RecordBatch), SqlError> {
        let Some(update) = &self.update else {
            return Ok((vec![false; old.num_rows()].into(), old.slice(0, 0), old.slice(0, 0)));
        };
        let rows = old.num_rows();
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let both: Vec<ArrayRef> = old.columns().iter().chain(offered.columns()).cloned().collect();
        let both = RecordBatch::try_new_with_options(Arc::clone(&update.schema), both, &options)?;
        let chosen = match &update.condition {
            None => BooleanArray::from(vec![true; rows]),
            Some(condition) => {
                let holds = condition.evaluate(&both)?.into_array(rows)?;
                let holds = holds.as_boolean();
                (0..rows).map(|row| Some(holds.is_valid(row) && holds.value(row))).collect()
            }
        };
        let (both, gone) = (filter_record_batch(&both, &chosen)?, filter_record_batch(old, &chosen)?);
        let mut new = gone.columns().to_vec();
        for (position, value) in &update.values {
            new[*position] = value.evaluate(&both)?.into_array(both.num_rows())?;
        }
        let changed = update.maker.complete(&new, gone.num_rows())?;
        Ok((chosen, gone, changed))
    }
}

/// Adds the types of parameters in a DO UPDATE to the known ones.
pub(in crate::session) fn learn_types(
    conflict: &OnConflict,
    table: &Arc<Table>,
    planning: &Planning,
    known: &mut Vec<Option<SqlType>>,
) -> Result<(), SqlError> {
    let Some(update) = &conflict.update else { return Ok(()) };
    let names: Vec<String> = update.values.iter().map(|(name, _)| name.clone()).collect();
    let (columns, _) = columns(table, &conflict.shown)?;
    let plan = plan_of(update, table, &positions(table, &names)?, &columns, planning, known)?;
    for (name, field) in plan.get_parameter_fields()? {
        let number = name.strip_prefix('$').and_then(|digits| digits.parse().ok()).filter(|number| *number > 0);
        if let (Some(number), Some(sql_type)) = (number, field.and_then(|field| SqlType::of_field(&field))) {
            learn(known, number, &sql_type);
        }
    }
    Ok(())
}

fn arbiters(table: &Table, target: &ConflictTarget) -> Result<Vec<String>, SqlError> {
    match target {
        ConflictTarget::Any => Ok(keys_of(table).map(|(constraint, _)| constraint.name.clone()).collect()),
        ConflictTarget::Constraint(name) => {
            let found = keys_of(table).find(|(constraint, key)| constraint.name == *name && !key.is_index);
            let missing = || {
                let message = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
                SqlError::new("42704", message)
            };
            Ok(vec![found.ok_or_else(missing)?.0.name.clone()])
        }
        ConflictTarget::Columns(names) => {
            let columns = ids(table, names)
                .map_err(|error| SqlError::new(&error.sqlstate, error.message.replace(" named in key", "")))?;
            let found: Vec<String> =
                keys_of(table).filter(|(key, _)| key.is_key_of(&columns)).map(|(key, _)| key.name.clone()).collect();
            if found.is_empty() {
                let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
                return Err(SqlError::new("42P10", message));
            }
            Ok(found)
        }
    }
}

/// The columns for DO UPDATE: those of the existing row under the table's name, and those of the new row as `excluded`.
fn columns(table: &Table, shown: &str) -> Result<(Arc<DFSchema>, SchemaRef), SqlError> {
    let schema = table.schema.arrow();
    let old = DFSchema::try_from_qualified_schema(TableReference::bare(shown), &schema)?;
    let offered = DFSchema::try_from_qualified_schema(TableReference::bare("excluded"), &schema)?;
    let fields: Vec<_> = schema.fields().iter().chain(schema.fields()).cloned().collect();
    Ok((Arc::new(old.join(&offered)?), Arc::new(Schema::new(fields))))
}

/// Plans the values and the condition as one projection, in this order.
fn plan_of(
    update: &ConflictUpdate,
    table: &Table,
    given: &[usize],
    columns: &Arc<DFSchema>,
    planning: &Planning,
    types: &[Option<SqlType>],
) -> Result<LogicalPlan, SqlError> {
    let mut exprs: Vec<Expr> = Vec::new();
    for ((_, value), position) in update.values.iter().zip(given) {
        let column = &table.schema.columns[*position];
        let expr = match default_of(value, column.default.as_deref())? {
            Some(default) => planning.expression(&default, columns, types)?,
            None => typed_parameter(planning.expression(value, columns, types)?, &column.sql_type),
        };
        let format = &planning.environment().format;
        exprs.push(assign(read_by(expr, column), columns, &column.name, &column.sql_type, format)?);
    }
    if let Some(condition) = &update.condition {
        exprs.push(planning.expression(condition, columns, types)?);
    }
    let rows = EmptyRelation { produce_one_row: false, schema: Arc::clone(columns) };
    let named = exprs.into_iter().enumerate().map(|(index, expr)| expr.alias(format!("c{index}")));
    Ok(LogicalPlanBuilder::from(LogicalPlan::EmptyRelation(rows)).project(named)?.build()?)
}

/// Gives a parameter that is a column's whole new value the column's type.
fn typed_parameter(expr: Expr, sql_type: &SqlType) -> Expr {
    match expr {
        Expr::Placeholder(mut placeholder) if placeholder.field.is_none() => {
            placeholder.field = Some(Arc::new(sql_type.field(&placeholder.id, true)));
            Expr::Placeholder(placeholder)
        }
        expr => expr,
    }
}

/// The expression behind the keyword DEFAULT; `None` if `value` is something else.
fn default_of(value: &ast::Expr, default: Option<&str>) -> Result<Option<ast::Expr>, SqlError> {
    is_default(value).then(|| parse_expression(default.unwrap_or("NULL"))).transpose()
}

pub(super) fn twice() -> SqlError {
    SqlError::new("21000", "ON CONFLICT DO UPDATE command cannot affect row a second time").with_hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
    )
}
