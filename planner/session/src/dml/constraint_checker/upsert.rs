//! ON CONFLICT: the changes to an existing row that has the key of a new one.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, RecordBatchOptions};
use arrow::compute::{concat_batches, filter_record_batch, sort_to_indices, take_record_batch};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef};
use datafusion::common::{DFSchema, TableReference};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::Clause;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_catalog::system::Spelling;
use meridian_planner_logical::plan::{Assignment, Planning};
use meridian_planner_physical::rules::distribute;
use meridian_planner_syntax::statement::{ConflictTarget, ConflictUpdate, OnConflict};
use meridian_planner_syntax::statements::conflict::{EXISTING, OFFERED};
use meridian_planner_syntax::statements::constraints::{conjuncts, normalized};
use meridian_planner_syntax::statements::update_delete::ROW_NUMBER;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, Key};
use meridian_proto::sqlstate::{CARDINALITY_VIOLATION, INVALID_COLUMN_REFERENCE, UNDEFINED_COLUMN, UNDEFINED_OBJECT};
use sqlparser::ast;

use super::ConstraintChecker;
use crate::ddl::constraints::keys_of;
use crate::dml::returning::relation_of;
use crate::dml::rows::with_domain_defaults;
use crate::dml::rows::{RowMaker, check_updatable, columns_at, positions};
use crate::dml::update_delete::valued;
use crate::query::{learn_of, types_of};
use crate::routines::qualify_calls;
use crate::session::Session;
use crate::stream::{cancellable, start};

/// A compiled ON CONFLICT clause.
pub(crate) struct Upsert {
    /// Names of the keys whose conflicts the clause handles.
    pub arbiters: Vec<String>,
    update: Option<Update>,
}

struct Update {
    /// Positions of the changed columns.
    given: Vec<usize>,
    values: NewValues,
    has_condition: bool,
    maker: RowMaker,
}

enum NewValues {
    Compiled(Compiled),
    /// For a clause with subqueries.
    Queried(Box<Queried>),
}

/// Expressions over the columns of the existing row, followed by those of the offered one.
struct Compiled {
    values: Vec<Arc<dyn PhysicalExpr>>,
    condition: Option<Arc<dyn PhysicalExpr>>,
    schema: SchemaRef,
}

struct Queried {
    query: ast::Query,
    /// The statement's catalog, with its snapshot and its role.
    catalog: StatementCatalog,
    parameters: Vec<ScalarValue>,
}

/// Which rows satisfy the condition, and the new values of those rows.
type Chosen = (BooleanArray, Vec<ArrayRef>);

impl Upsert {
    pub(crate) fn new(
        conflict: &OnConflict,
        table: &Arc<Table>,
        session: &Session,
        catalog: &StatementCatalog,
        parameters: &[ScalarValue],
    ) -> Result<Self, SqlError> {
        let arbiters = arbiters(table, &conflict.target, &session.planning(catalog), catalog)?;
        let Some(update) = &conflict.update else { return Ok(Self { arbiters, update: None }) };
        check_updatable(table, &update.values)?;
        let (given, update) = (
            changed_positions(update, table)?,
            update.resolved(&with_domain_defaults(table, &session.planning(catalog)), &conflict.shown)?,
        );
        let planning = session.planning(catalog).with_parameters(parameters);
        let values = if update.has_query() {
            // Errors of the query must not wait for the first conflict.
            learn_types(conflict, table, session, catalog, &mut types_of(parameters))?;
            NewValues::Queried(Box::new(Queried {
                query: update.query(table)?,
                catalog: catalog.clone(),
                parameters: parameters.to_vec(),
            }))
        } else {
            let (columns, schema) = columns(table, &conflict.shown)?;
            let values = values_of(&update, table, &given, &columns, &planning)?.into_iter();
            let mut values = values.map(|value| planning.compile(value, &columns)).collect::<Result<Vec<_>, _>>()?;
            let condition = values.pop_if(|_| update.condition.is_some());
            NewValues::Compiled(Compiled { values, condition, schema })
        };
        let maker = RowMaker::new(Arc::clone(table), (0..table.schema.columns.len()).collect(), &planning)?;
        Ok(Self { arbiters, update: Some(Update { given, values, has_condition: update.condition.is_some(), maker }) })
    }

    pub(crate) fn changes_rows(&self) -> bool {
        self.update.is_some()
    }

    pub(super) fn has_condition(&self) -> bool {
        self.update.as_ref().is_some_and(|update| update.has_condition)
    }

    /// Which existing rows change, those rows, and their new versions. `offered` has the new row for each row of `old`.
    pub(super) async fn apply(
        &self,
        checker: &ConstraintChecker,
        old: &RecordBatch,
        offered: &RecordBatch,
    ) -> Result<(BooleanArray, RecordBatch, RecordBatch), SqlError> {
        let Some(update) = &self.update else {
            return Ok((vec![false; old.num_rows()].into(), old.slice(0, 0), old.slice(0, 0)));
        };
        let (chosen, values) = match &update.values {
            NewValues::Compiled(compiled) => compiled.evaluate(old, offered)?,
            NewValues::Queried(queried) => Box::pin(queried.evaluate(update, checker, old, offered)).await?,
        };
        let gone = filter_record_batch(old, &chosen)?;
        let mut new = gone.columns().to_vec();
        update.given.iter().zip(values).for_each(|(position, values)| new[*position] = values);
        let changed = update.maker.complete(&new, gone.num_rows())?;
        Ok((chosen, gone, changed))
    }
}

impl Compiled {
    fn evaluate(&self, old: &RecordBatch, offered: &RecordBatch) -> Result<Chosen, SqlError> {
        let rows = old.num_rows();
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let both: Vec<ArrayRef> = old.columns().iter().chain(offered.columns()).cloned().collect();
        let both = RecordBatch::try_new_with_options(Arc::clone(&self.schema), both, &options)?;
        let chosen = match &self.condition {
            None => BooleanArray::from(vec![true; rows]),
            Some(condition) => {
                let holds = condition.evaluate(&both)?.into_array(rows)?;
                let holds = holds.as_boolean();
                (0..rows).map(|row| Some(holds.is_valid(row) && holds.value(row))).collect()
            }
        };
        let both = filter_record_batch(&both, &chosen)?;
        let values = self.values.iter().map(|value| value.evaluate(&both)?.into_array(both.num_rows()));
        Ok((chosen, values.collect::<Result<_, _>>()?))
    }
}

impl Queried {
    async fn evaluate(
        &self,
        update: &Update,
        checker: &ConstraintChecker,
        old: &RecordBatch,
        offered: &RecordBatch,
    ) -> Result<Chosen, SqlError> {
        let (base, catalog) = (&checker.gateway.base, with_pairs(&self.catalog, old, offered)?);
        let plan = {
            let planning =
                Planning::new(base, Arc::clone(&checker.environment), &catalog).with_parameters(&self.parameters);
            planning.optimize(valued(&planning, &self.query, &update.maker.table, 1, &update.given)?)?
        };
        let plan = cancellable(&checker.cancel, base.query_planner().create_physical_plan(&plan, &**base)).await?;
        let schema = plan.schema();
        let batches: Vec<RecordBatch> =
            start(distribute(plan, catalog.leaves)?, &checker.gateway, &checker.cancel)?.try_collect().await?;
        let rows = concat_batches(&schema, &batches)?;
        let rows = take_record_batch(&rows, &sort_to_indices(rows.column(0), None, None)?)?;
        let mut chosen = vec![false; old.num_rows()];
        rows.column(0).as_primitive::<Int64Type>().values().iter().for_each(|row| chosen[*row as usize] = true);
        Ok((chosen.into(), rows.columns()[1..].to_vec()))
    }
}

/// The catalog in which the query of a DO UPDATE finds its rows.
fn with_pairs(
    catalog: &StatementCatalog,
    old: &RecordBatch,
    offered: &RecordBatch,
) -> Result<StatementCatalog, SqlError> {
    let numbered = |rows: &RecordBatch| {
        let (mut fields, mut columns) = (rows.schema_ref().fields().to_vec(), rows.columns().to_vec());
        fields.push(Arc::new(Field::new(ROW_NUMBER, DataType::Int64, false)));
        columns.push(Arc::new(Int64Array::from_iter_values(0..rows.num_rows() as i64)));
        relation_of(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
    };
    Ok(catalog.with_result(EXISTING, numbered(old)?).with_result(OFFERED, numbered(offered)?))
}

fn changed_positions(update: &ConflictUpdate, table: &Table) -> Result<Vec<usize>, SqlError> {
    positions(table, &update.values.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>())
}

/// Adds the types of parameters in a DO UPDATE to the known ones.
pub(crate) fn learn_types(
    conflict: &OnConflict,
    table: &Arc<Table>,
    session: &Session,
    catalog: &StatementCatalog,
    known: &mut Vec<Option<SqlType>>,
) -> Result<(), SqlError> {
    let Some(update) = &conflict.update else { return Ok(()) };
    let (given, update) = (
        changed_positions(update, table)?,
        update.resolved(&with_domain_defaults(table, &session.planning(catalog)), &conflict.shown)?,
    );
    let none = RecordBatch::new_empty(table.schema.arrow());
    let catalog = with_pairs(catalog, &none, &none)?;
    let planning = session.planning(&catalog).with_types(known);
    if update.has_query() {
        valued(&planning, &update.query(table)?, table, 1, &given)?;
    } else {
        values_of(&update, table, &given, &columns(table, &conflict.shown)?.0, &planning)?;
    }
    learn_of(&planning, known);
    Ok(())
}

fn arbiters(
    table: &Table,
    target: &ConflictTarget,
    planning: &Planning,
    catalog: &StatementCatalog,
) -> Result<Vec<String>, SqlError> {
    match target {
        ConflictTarget::Any => Ok(keys_of(table).map(|(constraint, _)| constraint.name.clone()).collect()),
        ConflictTarget::Constraint(name) => {
            let found = keys_of(table).find(|(constraint, key)| constraint.name == *name && !key.is_index);
            let missing = || {
                let message = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
                SqlError::new(UNDEFINED_OBJECT, message)
            };
            Ok(vec![found.ok_or_else(missing)?.0.name.clone()])
        }
        ConflictTarget::Parts(parts, condition) => {
            inferred(table, parts, condition.as_deref(), &normalized).or_else(|missing| {
                // A key is stored with its times, types and functions as its own session has read them.
                let to = Assignment::to(Clause::Argument, &[]);
                let fixed = |text: &String| {
                    let mut text = catalog.with_type_paths(&parse_expression(text)?.to_string());
                    qualify_calls(catalog, &mut text);
                    planning.value_with_fixed_times(&text, table, to).map_err(|_| missing.clone())
                };
                let parts = parts.iter().map(fixed).collect::<Result<Vec<_>, _>>()?;
                // A dump spells a key with all its casts.
                let (condition, spelling) =
                    (condition.as_ref().map(fixed).transpose()?, Spelling::of_table(catalog, table, false));
                inferred(table, &parts, condition.as_deref(), &|text| normalized(&spelling.value(text)))
            })
        }
    }
}

type Normalizer<'a> = &'a dyn Fn(&str) -> Result<ast::Expr, SqlError>;

/// The keys that have exactly these parts, and whose conditions are contained in this one.
fn inferred(
    table: &Table,
    parts: &[String],
    condition: Option<&str>,
    normalized: Normalizer<'_>,
) -> Result<Vec<String>, SqlError> {
    let terms = |text: Option<&str>| text.map_or(Ok(Vec::new()), |text| normalized(text).map(conjuncts));
    let contains = |all: &[ast::Expr], some: &[ast::Expr]| some.iter().all(|one| all.contains(one));
    let (wanted, known) =
        (parts.iter().map(|part| normalized(part)).collect::<Result<Vec<_>, _>>()?, terms(condition)?);
    for part in &wanted {
        if let ast::Expr::Identifier(name) = part
            && table.schema.position(&name.value).is_none()
        {
            return Err(SqlError::new(UNDEFINED_COLUMN, format!("column \"{}\" does not exist", name.value)));
        }
    }
    let mut found = Vec::new();
    for (constraint, key) in keys_of(table) {
        let own = parts_of(table, constraint, key, normalized)?;
        if contains(&own, &wanted) && contains(&wanted, &own) && contains(&known, &terms(key.condition.as_deref())?) {
            found.push(constraint.name.clone());
        }
    }
    if found.is_empty() {
        let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
        return Err(SqlError::new(INVALID_COLUMN_REFERENCE, message));
    }
    Ok(found)
}

fn parts_of(
    table: &Table,
    constraint: &Constraint,
    key: &Key,
    normalized: Normalizer<'_>,
) -> Result<Vec<ast::Expr>, SqlError> {
    let columns = constraint.columns.iter().filter_map(|id| table.schema.column(*id));
    let columns = columns.map(|column| Ok(ast::Expr::Identifier(ast::Ident::new(&column.name))));
    columns.chain(key.parts.iter().map(|part| normalized(part))).collect()
}

/// The columns for DO UPDATE: those of the existing row under the table's name, and those of the new row as `excluded`.
fn columns(table: &Table, shown: &str) -> Result<(Arc<DFSchema>, SchemaRef), SqlError> {
    let schema = table.schema.arrow();
    let old = DFSchema::try_from_qualified_schema(TableReference::bare(shown), &schema)?;
    let offered = DFSchema::try_from_qualified_schema(TableReference::bare("excluded"), &schema)?;
    let fields: Vec<_> = schema.fields().iter().chain(schema.fields()).cloned().collect();
    Ok((Arc::new(old.join(&offered)?), Arc::new(Schema::new(fields))))
}

/// Plans the values and the condition, in this order.
fn values_of(
    update: &ConflictUpdate,
    table: &Table,
    given: &[usize],
    columns: &DFSchema,
    planning: &Planning,
) -> Result<Vec<Expr>, SqlError> {
    let mut exprs = Vec::new();
    for ((_, value), column) in update.values.iter().zip(columns_at(table, given)) {
        exprs.push(planning.value(value, columns, Assignment::to(Clause::Update, &[column]))?.expr);
    }
    if let Some(condition) = &update.condition {
        exprs.push(planning.value(condition, columns, Assignment::to(Clause::ConflictCondition, &[]))?.expr);
    }
    Ok(exprs)
}

pub(super) fn twice() -> SqlError {
    SqlError::new(CARDINALITY_VIOLATION, "ON CONFLICT DO UPDATE command cannot affect row a second time").with_hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
    )
}
